//! Leaves and limited members that forge tombstones with the dots of other writers.

use std::sync::Arc;

use meshwork_crdt::{CausalContext, Dot, Hlc, Merges, Object, Op, ReplicaId, Stamp};
use meshwork_leaf_core::{
    LeafId, Outcome, Refusal, SentChange, ToLeaf, ToMember, Upload, decode, encode,
};
use meshwork_node::internals::backup::{RestoreMode, import_states};
use meshwork_node::internals::fleet::{LeafHub, LeafSession, ReplicaQuota};
use meshwork_sync::{Grant, Item, Key, Level, Right, settled_register};

use crate::fire::scan;
use crate::{at, run, secs, start_all};

/// A leaf that writes its messages by hand.
struct BareLeaf {
    session: LeafSession,
    writer: u64,
    replica: ReplicaId,
    counter: u64,
}

impl BareLeaf {
    async fn open(hub: &Arc<LeafHub>, secret: u8, prefix: &str) -> Self {
        let id = LeafId::of_secret(&[secret; 32]);
        let grants = vec![Grant {
            right: Right::Write,
            within: prefix.parse().ok(),
        }];
        let quota = ReplicaQuota {
            client: prefix.into(),
            per_day: 9,
        };
        let session = LeafSession::open_with_grants(hub, id, grants, quota);
        Self {
            session: session.await.unwrap(),
            writer: 1,
            replica: id.replica(1),
            counter: 0,
        }
    }

    /// Returns the delta of an operation with the next dot.
    fn apply(&mut self, seen: &Object, op: &Op) -> Object {
        self.counter += 1;
        delta(seen, Dot::new(self.replica, self.counter), op)
    }

    async fn change(&mut self, key: &Key, seen: &Object, op: &Op) -> Outcome {
        let delta = self.apply(seen, op);
        self.send(key, self.counter, delta.encode()).await
    }

    /// Reports all counters so far as settled, in the register of a writer.
    async fn settle(&mut self, writer: ReplicaId) -> Outcome {
        self.send(&settled_register(writer).unwrap(), 1, Vec::new())
            .await
    }

    async fn send(&mut self, key: &Key, first: u64, delta: Vec<u8>) -> Outcome {
        let changes = vec![SentChange {
            key: key.clone(),
            delta: delta.into(),
            run: 1,
            first,
            last: self.counter,
            wall_ms: 0,
            is_held: false,
        }];
        let upload = Upload {
            // They have no run, but the last counter.
            tags: decode(&encode(&(0_u8, self.counter))),
            writer: self.writer,
            is_doubted: false,
            waiting: 1,
            changes,
        };
        Box::pin(self.session.handle_message(ToMember::Upload(upload)))
            .await
            .unwrap();
        loop {
            if let ToLeaf::Outcomes(outcomes) = self.session.poll_message().unwrap() {
                return outcomes[0];
            }
        }
    }
}

fn delta(seen: &Object, dot: Dot, op: &Op) -> Object {
    let stamp = Stamp {
        dot,
        claim_after: None,
        hlc: Hlc::default(),
    };
    seen.apply(&stamp, op, &Merges::default()).unwrap()
}

fn put() -> Op {
    Op::Put(b"1".into())
}

/// Returns a state with the first writes of a writer, which it need not have made.
fn invented(writer: ReplicaId, count: u64) -> Object {
    let mut all = Object::new();
    (1..=count).for_each(|n| all.join(&delta(&Object::new(), Dot::new(writer, n), &put())));
    all
}

/// Returns keys of the same partition for all prefixes, because each partition has its seen writes.
fn keys<const N: usize>(prefix: &str) -> [Key; N] {
    let all = (0..).map(|n| Key::parse(&format!("{prefix}{n}")).unwrap());
    let mut fitting = all.filter(|it| it.position().partition().number() == 0);
    std::array::from_fn(|_| fitting.next().unwrap())
}

#[test]
#[ignore = "long"]
fn a_forged_tombstone_of_a_leaf_hides_no_write() {
    run(1, 3, |world| async move {
        start_all(&world, secs(20)).await;
        let (mesh, store) = (world.mesh(0).unwrap(), world.mesh(1).unwrap().replica());
        let (hub, feeds) = LeafHub::new(&mesh);
        world.spawn(feeds);
        let mut eve = BareLeaf::open(&hub, 1, "a/eve/").await;
        let mut ann = BareLeaf::open(&hub, 2, "a/").await;
        let ([honest, of_leaf, of_member], [by_leaf, by_member]) = (keys("a/eve/"), keys("a/ann/"));
        let (none, future) = (Object::new(), invented(ann.replica, 9));

        assert_eq!(eve.change(&honest, &none, &put()).await, Outcome::Saved);
        let register = settled_register(ann.replica).unwrap();
        for (key, seen, outcome) in [
            (&honest, &future, Outcome::Refused(Refusal::UnknownWrite)),
            (&honest, &invented(eve.replica, 1), Outcome::Saved),
            (&by_leaf, &future, Outcome::Refused(Refusal::NotAllowed)),
            (&register, &none, Outcome::Refused(Refusal::NotAllowed)),
            // A restore may have lost these writes, so the member only drops their removal.
            (&of_leaf, &future, Outcome::Saved),
            (&of_member, &invented(store, 99), Outcome::Saved),
        ] {
            assert_eq!(eve.change(key, seen, &Op::Delete).await, outcome, "{key}");
        }
        let mut claimed = eve.apply(&none, &put());
        claimed.has_seen(&CausalContext::from_dots([Dot::new(ann.replica, 1)]));
        let outcome = eve.send(&of_leaf, eve.counter, claimed.encode()).await;
        assert_eq!(outcome, Outcome::Refused(Refusal::Invalid));
        assert_eq!(eve.settle(eve.replica).await, Outcome::Saved);
        eve.settle(ann.replica).await;

        world.sleep(secs(900)).await;
        let left = scan(&mesh, drop).await;
        let stays = [&honest, &of_leaf, &of_member].map(|key| left.iter().any(|it| it.key == *key));
        assert_eq!(stays, [false; 3], "no tombstone waits for an unused dot");

        let name = |key: &Key| String::from_utf8(key.name().into()).unwrap();
        let on = |machine, key: &Key| at(Level::All, &world, machine, "a").register(&name(key));
        assert_eq!(ann.change(&by_leaf, &none, &put()).await, Outcome::Saved);
        on(1, &by_member).put("1").await.unwrap();
        world.sleep(secs(300)).await;
        for key in [&by_leaf, &by_member] {
            assert_eq!(
                on(2, key).latest().await.unwrap(),
                Some(b"1".into()),
                "{key}"
            );
        }
    });
}

#[test]
#[ignore = "long"]
fn a_forged_tombstone_of_a_limited_member_hides_no_write_of_a_leaf() {
    run(1, 3, |world| async move {
        start_all(&world, secs(20)).await;
        let [mesh, guest] = [0, 2].map(|it| world.mesh(it).unwrap());
        let (hub, feeds) = LeafHub::new(&mesh);
        world.spawn(feeds);
        let mut ann = BareLeaf::open(&hub, 2, "a/").await;
        let grants = vec![Grant {
            right: Right::Write,
            within: "b/".parse().ok(),
        }];
        mesh.with_whole_member_lists()
            .limit_member(guest.id(), Some(grants))
            .await
            .unwrap();
        world.sleep(secs(300)).await;

        let ([forged], [later]) = (keys("b/"), keys("a/"));
        let object = Object::deleted(invented(ann.replica, 9).version().clone()).encode();
        let item = Item {
            key: forged.clone(),
            object,
        };
        import_states(&guest, vec![item], RestoreMode::Merge)
            .await
            .remove(0)
            .unwrap();
        world.sleep(secs(900)).await;
        assert!(scan(&mesh, drop).await.iter().any(|it| it.key == forged));

        assert_eq!(
            ann.change(&later, &Object::new(), &put()).await,
            Outcome::Saved
        );
        let register =
            at(Level::All, &world, 1, "a").register(str::from_utf8(later.name()).unwrap());
        assert_eq!(register.latest().await.unwrap(), Some(b"1".into()));

        // In the forged key itself, each attempt learns that the change is void. The leaf may make
        // it again only if its dot is unclaimed, and the forgery names a later one.
        let (mut ann, refused) = (
            BareLeaf::open(&hub, 2, "b/").await,
            Outcome::Refused(Refusal::Invalid),
        );
        for (last, expected) in [(8, refused), (0, refused), (1, Outcome::Forked)] {
            for _ in 0..2 {
                ann.counter = last;
                assert_eq!(ann.change(&forged, &Object::new(), &put()).await, expected);
            }
        }

        // Only a majority knows all claims.
        world.split(&[&[0], &[1, 2]]);
        world.sleep(secs(60)).await;
        assert_eq!(ann.change(&forged, &Object::new(), &put()).await, refused);
        world.heal();
        world.sleep(secs(120)).await;

        (ann.writer, ann.replica) = (2, LeafId::of_secret(&[2; 32]).replica(2));
        assert_eq!(
            ann.change(&forged, &Object::new(), &put()).await,
            Outcome::Saved
        );
        let register =
            at(Level::All, &world, 1, "b").register(str::from_utf8(forged.name()).unwrap());
        assert_eq!(register.latest().await.unwrap(), Some(b"1".into()));
    });
}

#[test]
#[ignore = "long"]
fn the_tombstone_of_an_unknown_store_is_collected_without_limited_writers() {
    run(1, 3, |world| async move {
        start_all(&world, secs(20)).await;
        let mesh = world.mesh(0).unwrap();
        let (hub, feeds) = LeafHub::new(&mesh);
        world.spawn(feeds);
        let _ann = BareLeaf::open(&hub, 2, "a/").await;
        let ([key], departed) = (keys("b/"), ReplicaId::from_bytes([7; 8]));
        let object = Object::deleted(invented(departed, 9).version().clone()).encode();
        let items = vec![Item {
            key: key.clone(),
            object,
        }];
        import_states(&mesh, items, RestoreMode::Merge)
            .await
            .remove(0)
            .unwrap();
        assert!(scan(&mesh, drop).await.iter().any(|it| it.key == key));
        world.sleep(secs(900)).await;
        assert!(scan(&mesh, drop).await.iter().all(|it| it.key != key));
    });
}

#[test]
#[ignore = "long"]
fn a_leaf_removes_no_future_write_and_waits_at_a_member_that_is_behind() {
    run(1, 3, |world| async move {
        start_all(&world, secs(20)).await;
        let (hub, feeds) = LeafHub::new(&world.mesh(0).unwrap());
        world.spawn(feeds);
        let mut leaf = BareLeaf::open(&hub, 1, "a/").await;
        let future = invented(world.mesh(1).unwrap().replica(), 99);
        let key = |name: &str| Key::new("a", name.as_bytes()).unwrap();
        let [all, most] = [Level::All, Level::Quorum].map(|it| at(it, &world, 1, "a"));
        let value = async |name: &str| all.register(name).latest().await.unwrap();
        for (name, op, kept) in [
            ("deleted", Op::Delete, None),
            ("put", put(), Some(b"1".to_vec())),
        ] {
            assert_eq!(leaf.change(&key(name), &future, &op).await, Outcome::Saved);
            assert_eq!(value(name).await, kept);
            all.register(name).put("2").await.unwrap();
            assert_eq!(value(name).await, Some(b"2".into()), "{name}");
        }

        for (name, outcome, kept) in [
            (
                "forged",
                Outcome::Refused(Refusal::UnknownWrite),
                Some(b"2".to_vec()),
            ),
            ("seen", Outcome::Saved, None),
        ] {
            world.split(&[&[0], &[1, 2]]);
            world.sleep(secs(60)).await;
            most.register(name).put("2").await.unwrap();
            let seen = most.read(name).await.unwrap().object;
            let seen = if name == "seen" { &seen } else { &future };
            let deletion = leaf.apply(seen, &Op::Delete).encode();
            let early = leaf.send(&key(name), leaf.counter, deletion.clone()).await;
            assert!(matches!(early, Outcome::Later { .. }), "{early:?}");
            world.heal();
            world.sleep(secs(120)).await;
            assert_eq!(leaf.send(&key(name), leaf.counter, deletion).await, outcome);
            assert_eq!(value(name).await, kept, "{name}");
        }
    });
}
