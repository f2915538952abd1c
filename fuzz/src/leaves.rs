//! The messages between a leaf and a member, as each side receives them.

use meshwork_crdt::{Hlc, Merges, Object, Op};
use meshwork_leaf_core::{
    DeviceClocks, Fetched, FromDevice, LeafCore, LeafId, MemorySegments, Outcome, Readings,
    Record, Refusal, Replica, ReplicaSetup, RunPositions, ToLeaf, ToMember, Update, Welcome,
    WhenFull, decode, decode_marked, encode, encode_marked, unseen_dots,
};
use meshwork_sync::{Grant, Key, Right};

fn setup() -> ReplicaSetup {
    ReplicaSetup {
        run: [0; 16],
        merges: Merges::default(),
        queue_bytes_max: usize::MAX,
        identify: LeafId::of,
    }
}

/// Returns a connected leaf with waiting changes, and their key.
fn busy_leaf() -> (LeafCore, Key) {
    let (mut core, key) = (
        LeafCore::new(Replica::open(setup(), [])),
        Key::parse("a/b").unwrap(),
    );
    let grants = vec![Grant {
        right: Right::Write,
        within: Some((&key).into()),
    }];
    let welcome = Welcome {
        grants,
        addresses: Vec::new(),
        wall_ms: 0,
        has_majority: true,
    };
    core.handle_message(0, ToLeaf::Welcome(welcome)).unwrap();
    for operation in [Op::Add(1), Op::Delete, Op::Put(vec![1])] {
        let change = core
            .replica
            .prepare(key.clone(), vec![operation], Hlc::new(1 << 40, 0));
        core.replica.apply(Record::Queued(change.unwrap()));
    }
    (core, key)
}

/// No messages of a member make a leaf panic, or leave it with a state that it cannot store.
pub fn leaf_receives(bytes: &[u8]) {
    let (mut core, key) = busy_leaf();
    for message in decode::<Vec<ToLeaf>>(bytes).unwrap_or_default() {
        if core
            .poll_message(0)
            .and_then(|_| core.handle_message(0, message))
            .is_err()
        {
            core.handle_disconnected();
        }
    }
    let stored = Replica::open(
        setup(),
        core.replica
            .snapshot()
            .map(|it| decode(&encode(&it)).unwrap()),
    );
    assert!(stored.waiting().eq(core.replica.waiting()));
    assert_eq!(
        stored.get(&key).map(Object::digest),
        core.replica.get(&key).map(Object::digest)
    );
}

/// No request of a leaf makes a member panic, and an accepted change names no other replica.
pub fn leaf_sends(bytes: &[u8]) {
    if let Some(FromDevice::Readings(batch)) = decode_marked(bytes)
        && batch.is_sound()
    {
        let mut positions = RunPositions::default();
        assert!(batch.entries_after(&positions).count() <= batch.values().count());
        positions.confirm(&batch);
        assert_eq!(batch.entries_after(&positions).count(), 0);
    }
    match decode(bytes) {
        Some(ToMember::Upload(upload)) => {
            let mut ledger = meshwork_leaf_core::internals::DotLedger::default();
            let replica = LeafId::default().replica(upload.writer);
            for change in &upload.changes {
                ledger.record(upload.writer, change);
                if let Some(tags) = &upload.tags {
                    ledger.judge(upload.writer, change, tags);
                    ledger.record_tags(upload.writer, std::slice::from_ref(change), tags);
                }
                if let Ok(delta) = change.checked(replica)
                    && unseen_dots(&delta, &Object::new(), replica) == 0
                {
                    let (dots, sums) = delta.remains();
                    assert!(dots.replicas().chain(sums).all(|it| it == replica));
                }
            }
        }
        Some(ToMember::Compare(summary)) => drop(summary.difference(&(0..20).collect())),
        Some(ToMember::Want(_) | ToMember::Resume(_)) | None => {}
    }
}

/// Returns a batch of readings.
fn readings(log: &Key) -> FromDevice {
    let budget = (1 << 20, WhenFull::Refuse);
    let mut readings = Readings::open(MemorySegments::default(), [0; 16], budget).unwrap();
    for tick in 0..3 {
        let clocks = DeviceClocks {
            now_ms: tick,
            wall_ms: 0,
        };
        readings.append(log, b"21.5", clocks).unwrap();
        readings.handle_terms(clocks, 1 << 40);
    }
    FromDevice::Readings(readings.poll_batch(3).unwrap())
}

/// Returns seeds for [`leaf_sends`] and for [`leaf_receives`].
pub fn seeds() -> [Vec<Vec<u8>>; 2] {
    let (mut core, key) = busy_leaf();
    let object = core.replica.get(&key).unwrap().clone();
    let answers = [Outcome::Forked, Outcome::Refused(Refusal::Invalid)].map(|outcome| {
        encode(&vec![
            ToLeaf::Updates(vec![Update {
                id: None,
                ..Update::new(key.clone(), &object)
            }]),
            ToLeaf::Outcomes(vec![Outcome::Held, outcome]),
            ToLeaf::Fetched(vec![Fetched::Whole(object.clone())]),
        ])
    });
    [
        vec![
            encode(&core.poll_message(0).unwrap().unwrap()),
            encode_marked(&readings(&key)),
        ],
        answers.into(),
    ]
}
