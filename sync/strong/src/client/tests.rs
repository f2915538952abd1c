use super::*;

#[test]
fn what_was_refused_is_asked_again_under_another_number() {
    let [me, leader] = [1, 2].map(|id| NodeId::from_bytes([id; 32]));
    let (now, second) = (Time::default(), Duration::from_secs(1));
    let mut client = Client::new(me, second, 0);
    client.set_nodes(now, [leader]);
    client.handle_connected(now, leader);
    let open = StrongRequest::Open { ttl: second };
    client.request(now, 1, open, Deadline::fixed(now + 5 * second));
    let asked = |client: &mut Client| match client.poll_wish() {
        Some(ClientOutput::Ask(_, id, _)) => id,
        other => panic!("it asks the leader: {other:?}"),
    };
    let first = asked(&mut client);
    client.handle_reply(now, leader, first, Reply::NotLeader(None));
    client.handle_timeout(now + TRY_NEXT);
    assert!(asked(&mut client) > first);
    // As far as the client knows, no node has accepted the request.
    client.handle_reply(now, leader, first, Reply::NotLeader(None));
    client.handle_disconnected(now, leader);
    client.handle_timeout(now + 6 * second);
    let Some(ClientOutput::Done(1, Err(error))) = client.poll_wish() else {
        panic!("it is given up");
    };
    assert_eq!(error, StrongError::Unknown, "the second sending is open");
}
