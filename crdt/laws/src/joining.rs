//! The adapter for the subjects of `meshwork_crdt::laws`.

use meshwork_crdt::laws::proptest::strategy::{BoxedStrategy, Strategy, ValueTree};
use meshwork_crdt::laws::proptest::test_runner::{Config, RngAlgorithm, TestRng, TestRunner};
use meshwork_crdt::laws::{By, Subject};
use meshwork_crdt::{Dot, Hlc, ReplicaId, Stamp};
use serde_json::Value;

use crate::adapter::Adapter;
use crate::picker::Picker;

/// Tests a [`Subject`] with restarts, bad clocks and up to five replicas. Its model and the laws of
/// its bytes need [`law_tests!`](meshwork_crdt::law_tests).
///
/// For a `Lawful` type `T`, the subject is `Of::<T>::new()`. Views are compared by their `Debug` text.
#[derive(Debug)]
pub struct Joining<S: Subject> {
    subject: S,
    operations: BoxedStrategy<S::Op>,
}

/// A state, with the latest time that it has seen and the number of its own writes.
type Stamped<T> = (T, u64, u64);

impl<S: Subject> Joining<S> {
    /// Wraps a subject.
    pub fn new(subject: S) -> Self {
        Self {
            operations: subject.ops(),
            subject,
        }
    }

    fn decode(&self, bytes: &[u8]) -> S::State {
        self.subject
            .decode(bytes)
            .expect("an encoded value must decode")
    }
}

impl<S: Subject> Adapter for Joining<S> {
    type Replica = Stamped<S::State>;
    type Message = Stamped<Vec<u8>>;

    fn open(&self, _: u8, saved: Option<Self::Message>) -> Self::Replica {
        saved.map_or_else(
            || (self.subject.start(), 0, 0),
            |it| (self.decode(&it.0), it.1, it.2),
        )
    }

    fn write(
        &self,
        (state, time_ms, writes): &mut Self::Replica,
        pick: &mut Picker,
    ) -> Option<Self::Message> {
        // The strategy hides its kinds of operations, so they count as one.
        pick.int(1);
        let rng = TestRng::from_seed(
            RngAlgorithm::ChaCha,
            &pick.int(1 << 16).to_le_bytes().repeat(8),
        );
        let mut runner = TestRunner::new_with_rng(Config::default(), rng);
        let operation = self.operations.new_tree(&mut runner).ok()?.current();
        pick.name(format!("{operation:?}"));
        let (replica, wall_ms) = (pick.replica(), pick.clock());
        let stamp = Stamp {
            dot: Dot::new(ReplicaId::from_bytes([replica; 8]), *writes + 1),
            claim_after: None,
            hlc: Hlc::new(wall_ms.max(*time_ms + 1), 0),
        };
        let delta = self.subject.write(
            state,
            &By {
                replica,
                stamp,
                wall_ms,
            },
            &operation,
        )?;
        (*time_ms, *writes) = (stamp.hlc.wall_ms(), stamp.dot.counter);
        Some((self.subject.encode(&delta), *time_ms, 0))
    }

    fn receive(&self, (state, time_ms, _): &mut Self::Replica, (bytes, sent_ms, _): Self::Message) {
        self.subject.join(state, &self.decode(&bytes));
        *time_ms = sent_ms.max(*time_ms);
    }

    fn read(&self, (state, ..): &Self::Replica) -> Value {
        match size_of::<S::View>() {
            0 => format!("{state:?}").into(),
            _ => format!("{:?}", self.subject.view(state)).into(),
        }
    }

    fn save(
        &self,
        (state, time_ms, writes): &mut Self::Replica,
        _: &mut Picker,
    ) -> Option<Self::Message> {
        Some((self.subject.encode(state), *time_ms, *writes))
    }

    fn sync(
        &self,
        replica: &mut Self::Replica,
        from: &mut Self::Replica,
        _: &mut Picker,
    ) -> Option<()> {
        let delta = self
            .subject
            .delta_since(&from.0, &replica.0)
            .unwrap_or_else(|| self.subject.start());
        self.receive(replica, (self.subject.encode(&delta), from.1, 0));
        Some(())
    }

    fn combine(&self, messages: Vec<Self::Message>) -> Option<Self::Message> {
        let mut all = self.open(0, None);
        messages
            .into_iter()
            .for_each(|it| self.receive(&mut all, it));
        Some((self.subject.encode(&all.0), all.1, 0))
    }
}
