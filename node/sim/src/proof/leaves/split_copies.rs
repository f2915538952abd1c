//! Two copies of a leaf use the same dots on the two sides of a split, where no member sees both.

use meshwork_crdt::Op;
use meshwork_node::internals::admin::audit_progress;
use meshwork_sync::{Key, Prefix};
use rand::RngExt;

use super::collection::elements_of;
use super::link::SimLeaf;
use super::{HONEST, LeafBook, SECOND, key};
use crate::violation::Violation;

const PREFIX: &str = "0/split/";

/// Whether replicas have a reason to repair a key.
pub(crate) fn has_reused_dots(repaired: &Key) -> bool {
    Prefix::from(&key(PREFIX)).covers(repaired)
}

impl LeafBook {
    /// Each element has to end up in the set. Otherwise, a member has to name the key, and the
    /// element has to be a refused change or, if a majority had confirmed it, in the history.
    pub(super) async fn check_copies_across_split(&self) -> Result<(), Violation> {
        for (number, counts) in [(50, [1, 1]), (51, [2, 3]), (52, [40, 2])] {
            let set = key(format_args!("{PREFIX}{number}"));
            let leaves = Box::pin(self.write_apart(&set, number, counts)).await?;
            let found = elements_of(self.read(&set).await.as_ref());
            let (is_named, past) = self.traces_of(&set).await;
            for ((leaf, count), first) in leaves.iter().zip(counts).zip([100, 200]) {
                let refused = leaf.core.replica.refused().filter(|it| it.is_uncertain);
                let refused = Vec::from_iter(refused.flat_map(|it| it.operations()));
                let is_kept = |it: u8| {
                    refused.contains(&Op::Insert(vec![it])) || first == 100 && past.contains(&it)
                };
                let lost = (first..first + count)
                    .find(|it| !(found.contains(it) || is_named && is_kept(*it)));
                let shown = elements_of(leaf.core.replica.get(&set));
                if lost.is_some() || shown != found {
                    return Err(Violation::Client(format!(
                        "after a split, a copied leaf has lost {lost:?} in silence, and shows {shown:?} for {found:?} under {set}"
                    )));
                }
            }
        }
        Ok(())
    }

    /// Returns the original and the copy, which have inserted elements from 100 and from 200 on.
    async fn write_apart(
        &self,
        set: &Key,
        number: u64,
        counts: [u8; 2],
    ) -> Result<[SimLeaf; 2], Violation> {
        let (world, mut device) = (&self.world, self.new_device(number, HONEST));
        device.leaf.write(world, set.clone(), Op::Insert(vec![0]));
        self.stay_connected(&mut device.leaf).await?;
        let (mut copy, restarts) = (
            self.clone_of(&mut device).leaf,
            device.leaf.rng.random_bool(0.5),
        );
        if !restarts {
            copy.resume(&device.leaf);
        }
        let (alone, mut others) = (device.leaf.member, world.members());
        others.retain(|it| *it != alone);
        world.split(&[&others, &[alone]]);
        world.sleep(30 * SECOND).await;
        (device.leaf.preferred, copy.preferred) = (others.first().copied(), Some(alone));
        let mut leaves = [device.leaf, copy];
        for ((leaf, count), first) in leaves.iter_mut().zip(counts).zip([100, 200]) {
            leaf.disconnect();
            leaf.loss = 0.0;
            for element in first..first + count {
                if restarts {
                    leaf.crash();
                }
                leaf.write(world, set.clone(), Op::Insert(vec![element]));
                leaf.sync(world, &self.hubs).await;
                leaf.save();
                world.sleep(SECOND).await;
            }
            leaf.preferred = None;
            leaf.disconnect();
        }
        world.heal();
        for _ in 0..120 {
            world.sleep(SECOND).await;
            for leaf in &mut leaves {
                leaf.sync(world, &self.hubs).await;
            }
        }
        Ok(leaves)
    }

    /// Returns whether a member names a set, and the elements in its histories.
    async fn traces_of(&self, set: &Key) -> (bool, Vec<u8>) {
        let (mut is_named, mut past, members) = (false, Vec::new(), self.world.members());
        for mesh in members.into_iter().filter_map(|it| self.world.mesh(it)) {
            let audit = audit_progress(&mesh).await.unwrap_or_default();
            is_named |= audit.differing.contains(set);
            let page = mesh
                .history(set, None, 5 * SECOND)
                .await
                .unwrap_or_default();
            for version in page.versions {
                past.extend(elements_of(version.object().as_ref()));
            }
        }
        (is_named, past)
    }
}
