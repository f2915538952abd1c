//! Streams for the content of files.

use super::*;

/// Sends every frame back, on all streams that members open.
pub(super) fn echo(node: &Node) -> JoinHandle<()> {
    let mut requests = node.net.take_content_requests().unwrap();
    tokio::spawn(async move {
        while let Some(mut stream) = requests.recv().await {
            tokio::spawn(async move {
                while let Ok(Some(frame)) = stream.receiver.next().await {
                    drop(stream.sender.send(&frame).await);
                }
            });
        }
    })
}

#[tokio::test]
async fn content_has_streams_of_its_own_in_both_directions() {
    let (a, b) = pair().await;
    let served = [echo(&a), echo(&b)];
    for (from, to) in [(&a, &b), (&b, &a)] {
        // More than the limit of streams for a link, one after another.
        for number in 0..140_u8 {
            let opened = timeout(DEADLINE, from.net.open_content_stream(to.id));
            let mut stream = opened.await.unwrap().unwrap();
            assert_eq!(stream.peer, to.id);
            let frame = vec![number; 70_000];
            stream.sender.send(&frame).await.unwrap();
            let back = timeout(DEADLINE, stream.receiver.next()).await.unwrap();
            assert!(back.unwrap().unwrap() == frame);
        }
    }
    assert_eq!(a.net.connected(), [b.id]);
    served.iter().for_each(JoinHandle::abort);
}

#[tokio::test]
async fn too_many_streams_are_refused_and_the_link_stays() {
    let (a, mut b) = pair().await;
    let served = echo(&b);
    let mut open = Vec::new();
    let mut refused = 0;
    for _ in 0..132 {
        let stream = timeout(DEADLINE, a.net.open_content_stream(b.id)).await;
        let mut stream = stream.unwrap().unwrap();
        // The other end answers or closes the stream after the first frame.
        let sent = stream.sender.send(b"x").await;
        let back = timeout(DEADLINE, stream.receiver.next()).await.unwrap();
        refused += usize::from(sent.is_err() || !matches!(back, Ok(Some(_))));
        open.push(stream);
    }
    assert_eq!(refused, 4);
    a.net
        .send(b.id, Class::Gossip, "still there".into())
        .unwrap();
    assert_eq!(b.frame().await.2, "still there");
    served.abort();
}

#[tokio::test]
async fn a_node_without_a_link_is_asked_for_no_content() {
    let (mut a, mut b) = (Node::member(1).await, Node::member(2).await);
    a.reach(&b);
    linked(&mut a, &mut b).await;
    let stranger = timeout(DEADLINE, a.net.open_content_stream(key(9).node_id())).await;
    assert!(stranger.unwrap().is_err());
    assert_eq!(a.net.connected(), [b.id]);
}
