//! A peer that has not proved membership receives at most one code, within a limited time.

use super::*;

/// Sends bytes to a node, which must answer with this refusal and nothing else.
async fn is_refused(home: &Node, said: &[u8], reason: RefuseReason) {
    let (raw, mut stream) = Raw::open(&key(3), home, GOSSIP).await;
    let raw = raw.drive();
    speak(&mut stream, said).await;
    let refusal = Reply::Refused(reason).encode();
    assert_eq!(rest_of(&mut stream).await, framed(Kind::Reply, &refusal));
    raw.abort();
}

#[tokio::test]
async fn node_of_another_mesh_is_refused_and_learns_only_that() {
    let mut home = Node::member(1).await;
    let (mesh, keypair) = (key(101), key(2));
    let mut other = config(2, 2);
    (other.credential, other.mesh) = (certify(&mesh, &keypair, None), mesh.mesh_id());
    let mut other = Node::start(other).await;
    other.reach(&home);
    assert_eq!(
        other.refused_by_peer().await,
        (home.id, RefuseReason::OtherMesh)
    );
    assert_eq!(
        home.refused_peer().await,
        (other.id, RefuseReason::OtherMesh)
    );
    assert!(home.net.connected().is_empty());
    assert_eq!(home.net.stats().refused[0].0, RefuseReason::OtherMesh);

    let hello = Hello {
        version_min: VERSION,
        version_max: VERSION,
        instance: 1,
        credential: certify(&mesh, &key(3), None),
    };
    let mut said = framed(Kind::Hello, &hello.encode());
    said.extend(framed(Kind::Payload, b"let me in anyway"));
    is_refused(&home, &said, RefuseReason::OtherMesh).await;
}

#[tokio::test]
async fn expired_or_anothers_credential_is_refused() {
    let mut home = Node::member(1).await;
    let refusals = [
        (certify(&key(100), &key(3), Some(2)), RefuseReason::Expired),
        (
            certify(&key(100), &key(4), None),
            RefuseReason::BadCredential,
        ),
    ];
    for (credential, reason) in refusals {
        let hello = Hello {
            version_min: 1,
            version_max: 9,
            instance: 1,
            credential,
        };
        is_refused(&home, &framed(Kind::Hello, &hello.encode()), reason).await;
        assert_eq!(home.refused_peer().await, (key(3).node_id(), reason));
    }
}

#[tokio::test]
async fn garbage_instead_of_a_hello_is_refused() {
    let mut home = Node::member(1).await;
    let endless = Header {
        kind: Kind::Hello,
        bytes: u32::MAX,
    };
    let newer = framed(Kind::Hello, &[200, 0, 201, 0, 1, 2, 3]);
    let frames = [
        (vec![0xff; 64], RefuseReason::Malformed),
        (framed(Kind::Payload, b"hi"), RefuseReason::Malformed),
        (
            framed(Kind::Hello, &[1, 0, 5, 0, 0xff]),
            RefuseReason::Malformed,
        ),
        (endless.encode().to_vec(), RefuseReason::Malformed),
        (newer, RefuseReason::Version),
        // Release 0.1.3 speaks the versions 1 to 4.
        (
            framed(Kind::Hello, &[1, 0, 4, 0, 0xff]),
            RefuseReason::Version,
        ),
    ];
    for (said, reason) in frames {
        is_refused(&home, &said, reason).await;
        assert_eq!(home.refused_peer().await, (key(3).node_id(), reason));
    }
}

#[tokio::test]
async fn silent_and_dribbling_strangers_are_dropped_in_time() {
    let mut slow = config(1, 1);
    slow.limits.handshake_timeout = Duration::from_millis(300);
    let mut home = Node::start(slow).await;
    let (raw, mut stream) = Raw::open(&key(3), &home, GOSSIP).await;
    let raw = raw.drive();
    let header = Header {
        kind: Kind::Hello,
        bytes: 200,
    }
    .encode();
    speak(&mut stream, &header[..2]).await;
    assert_eq!(
        home.refused_peer().await,
        (key(3).node_id(), RefuseReason::Timeout)
    );
    assert!(rest_of(&mut stream).await.is_empty());
    raw.abort();
}

#[tokio::test]
async fn oldest_stranger_makes_room_for_the_next() {
    let mut crowded = config(1, 1);
    crowded.limits.handshakes_max = 4;
    let home = Node::start(crowded).await;
    let mut strangers = Vec::new();
    for seed in 10..16 {
        let (raw, mut stream) = Raw::open(&key(seed), &home, GOSSIP).await;
        let header = Header {
            kind: Kind::Hello,
            bytes: 100,
        };
        speak(&mut stream, &header.encode()[..3]).await;
        strangers.push((raw.drive(), stream));
    }
    let mut ended = Vec::new();
    for (_, stream) in &mut strangers[..2] {
        ended.push(rest_of(stream).await);
    }
    assert!(ended.iter().all(Vec::is_empty), "{ended:?}");
    assert_eq!(home.net.stats().handshakes_dropped, 2);
    strangers.iter().for_each(|(raw, _)| raw.abort());
}

#[tokio::test]
async fn peer_that_opens_too_many_streams_is_dropped() {
    let mut home = Node::member(1).await;
    let (mut raw, first) = Raw::open(&key(3), &home, Protocol::Join).await;
    let (peer, conn) = (address::peer_id(home.id).unwrap(), raw.connection.unwrap());
    raw.kept.push(first);
    for _ in 0..2 {
        raw.swarm.behaviour_mut().open(peer, conn, Protocol::Join);
        let mut stream = raw.opened(Protocol::Join).await;
        speak(&mut stream, &[6]).await;
        raw.kept.push(stream);
    }
    let closed = async {
        loop {
            if let SwarmEvent::ConnectionClosed { .. } = raw.swarm.select_next_some().await {
                return;
            }
        }
    };
    timeout(DEADLINE, closed)
        .await
        .expect("a second stream of the join protocol is one too many");
    assert!(home.events.try_recv().is_none());
}

#[tokio::test]
async fn node_with_a_worthless_credential_does_not_start() {
    let mut expired = config(1, 1);
    expired.credential = certify(&key(100), &key(1), Some(2));
    assert!(matches!(Net::start(expired), Err(StartNet::Credential(_))));
}
