//! Announcements on the local network. Loopback has no multicast, so the tests hand them to the driver.

use std::sync::Arc;

use tokio::sync::mpsc;

use super::*;
use crate::admit::TaskReport;
use crate::driver::NetDriver;
use crate::shared::NetShared;

/// Starts a node that closes unused links soon, and returns the queue of its announcements.
async fn listener(seed: u8) -> (Node, mpsc::Sender<TaskReport>) {
    let mut config = config(seed, u64::from(seed));
    config.limits.unwanted_idle = Duration::from_millis(100);
    let (id, limits) = (config.keypair.node_id(), config.limits.clone());

    let (sender, mut events) = crate::event::queue(limits.events_max, limits.events_bytes_max);
    let shared = Arc::new(NetShared::new(limits, config.credential.clone(), sender));
    let driver = NetDriver::bind(config, shared).unwrap();
    let reports = driver.reports.clone();
    let net = Net::run(driver);

    let Some(NetEvent::Listening(addr)) = timeout(DEADLINE, events.recv()).await.unwrap() else {
        panic!("the first event has the address");
    };
    let node = Node {
        net,
        events,
        id,
        addr,
    };
    (node, reports)
}

#[tokio::test]
async fn an_announcement_reopens_a_resting_link_only_if_the_member_is_wanted() {
    let (mut a, reports) = listener(1).await;
    let mut b = Node::member(2).await;
    let (peer, address) = (b.id, b.addr);
    let announce = async || {
        loop {
            let sent = reports.send(TaskReport::Nearby { peer, address }).await;
            assert!(sent.is_ok());
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };

    // Only the announcements have the right address.
    let silent = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
    a.net
        .set_addresses(peer, vec![silent.local_addr().unwrap()]);

    let steps = async {
        linked(&mut a, &mut b).await;
        assert_eq!(a.down(peer).await, DownReason::Idle);
        let reopened = timeout(Duration::from_secs(2), a.up(peer)).await;
        assert!(reopened.is_err(), "the link rests");

        a.net.want(peer);
        a.up(peer).await;
    };
    tokio::select! {
        () = steps => {}
        () = announce() => {}
    }
}
