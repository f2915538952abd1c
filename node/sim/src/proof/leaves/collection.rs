//! The tombstones of a leaf's keys are collected during its absence. When it returns from an old
//! copy of its store, it revives no value, and loses no change.

use meshwork_crdt::{Object, Op};
use meshwork_leaf_core::ToMember;
use meshwork_node::Options;
use meshwork_sync::{Key, Level, stored_object};

use super::link::SimLeaf;
use super::{HONEST, LeafBook, SECOND, key};
use crate::violation::Violation;

impl LeafBook {
    pub(super) async fn check_collection(&self) -> Result<(), Violation> {
        let (world, insert) = (&self.world, |element: u8| Op::Insert(vec![element]));
        let [mut away, mut broken] = [20, 21].map(|it| self.new_device(it, HONEST).leaf);
        // A replica records seen writes for each partition, so these keys share one.
        let names = (0..).map(|number| key(format_args!("0/collected/{number}")));
        let mut names =
            names.filter(|it| it.position().partition() == key(0).position().partition());
        let [idle, repeated, edited, renewed, late, early] =
            [(); 6].map(|()| names.next().expect("they never end"));

        broken.write(world, renewed.clone(), insert(2));
        self.stay_connected(&mut broken).await?;
        for key in [&idle, &edited, &renewed] {
            away.write(world, key.clone(), insert(1));
        }
        self.stay_connected(&mut away).await?;
        away.write(world, repeated.clone(), insert(1));
        let copy = away.log.clone();
        self.stay_connected(&mut away).await?;

        self.stay_connected(&mut broken).await?;
        broken.write(world, late.clone(), insert(1));
        broken.write(world, early.clone(), insert(1));
        broken.write(world, early.clone(), Op::Delete);
        self.upload_all_but_first(&mut broken).await;
        broken.disconnect();
        (away.log, away.session) = (copy, None);
        self.delete_and_collect(&[&idle, &repeated, &edited, &renewed])
            .await?;
        self.write_on_member(&renewed, insert(3)).await;

        away.crash();
        away.write(world, edited.clone(), insert(4));
        away.write(world, renewed.clone(), Op::Remove(vec![2]));
        away.write(world, renewed.clone(), insert(4));
        self.stay_connected(&mut broken).await?;
        self.stay_connected(&mut away).await?;
        let expected: [(Key, &[u8]); 6] = [
            (idle, &[]),
            (repeated, &[]),
            (edited, &[4]),
            (renewed, &[3, 4]),
            (late, &[1]),
            (early, &[]),
        ];
        for (key, elements) in expected {
            let found =
                [self.read(&key).await.as_ref(), away.core.replica.get(&key)].map(elements_of);
            if found != [elements; 2] {
                return Err(Violation::Client(format!(
                    "after a tombstone collection, the mesh and a leaf have {found:?} under {key}, and not {elements:?}"
                )));
            }
        }
        Ok(())
    }

    /// Syncs a leaf until it has been idle for long enough to report its settled writes.
    pub(super) async fn stay_connected(&self, leaf: &mut SimLeaf) -> Result<(), Violation> {
        let mut idle_s = 0;
        leaf.loss = 0.0;
        leaf.disconnect();
        for _ in 0..600 {
            leaf.sync(&self.world, &self.hubs).await;
            let replica = &leaf.core.replica;
            let is_idle =
                leaf.core.is_current() && replica.queued().count() + replica.refused().len() == 0;
            idle_s = if is_idle { idle_s + 1 } else { 0 };
            if idle_s > 12 {
                return Ok(());
            }
            self.world.sleep(SECOND).await;
        }
        let refused = Vec::from_iter(leaf.core.replica.refused());
        Err(Violation::Client(format!(
            "a leaf does not finish its sync, with the refused changes {refused:?}"
        )))
    }

    /// Acts as a member that crashes before it has merged the first change of an upload.
    async fn upload_all_but_first(&self, leaf: &mut SimLeaf) -> Option<()> {
        let ToMember::Upload(mut upload) = leaf.core.poll_message(self.world.true_ms()).ok()??
        else {
            return None;
        };
        upload.changes.first_mut()?.delta.clear();
        leaf.session
            .as_mut()?
            .handle_message(ToMember::Upload(upload))
            .await
            .ok()
    }

    async fn write_on_member(&self, key: &Key, operation: Op) -> Option<()> {
        self.read(key).await?;
        let mesh = self.any_member()?;
        mesh.write(key, operation, Options::level(Level::All))
            .await
            .ok()
            .map(drop)
    }

    async fn delete_and_collect(&self, keys: &[&Key]) -> Result<(), Violation> {
        for key in keys {
            self.write_on_member(key, Op::Delete).await;
        }
        let period = self
            .world
            .inner
            .borrow()
            .config
            .replication
            .anti_entropy_period;
        // Some seeds run without regular anti-entropy, and so collect no tombstones.
        if period > 60 * SECOND {
            return Ok(());
        }
        for _ in 0..300 {
            self.world.sleep(5 * SECOND).await;
            let inner = self.world.inner.borrow();
            let mut running = inner.machines.iter().enumerate().filter(|it| !it.1.retired);
            let has_tombstone = running.any(|(number, _)| {
                let mut found = keys
                    .iter()
                    .map(|it| stored_object(&*inner.store(number), &it.position()));
                found.any(|it| matches!(it, Ok(Some(_))))
            });
            if !has_tombstone {
                return Ok(());
            }
        }
        let left = futures::future::join_all(keys.iter().map(|it| self.read(it))).await;
        Err(Violation::Client(format!(
            "tombstones of leaves are not collected: {left:?}"
        )))
    }
}

pub(super) fn elements_of(object: Option<&Object>) -> Vec<u8> {
    let elements = object
        .and_then(Object::as_set)
        .into_iter()
        .flat_map(|it| it.iter());
    elements.flatten().copied().collect()
}
