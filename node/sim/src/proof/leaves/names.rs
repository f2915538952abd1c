//! Names: of several devices with one name, members serve one, and another after its replacement.
//! That device gets the keys of the name, and may download only the files of its group.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::join_all;
use meshwork_crdt::Op;
use meshwork_leaf_core::{FileRange, LeafId, NoFile, ToDevice};
use meshwork_node::Options;
use meshwork_store::file_value::{FileBody, FileValue};
use meshwork_sync::{Grant, Level, Right};
use rand::RngExt;

use super::link::SimLeaf;
use super::{LeafBook, SECOND, key};
use crate::violation::Violation;

pub(super) const NAMED: [u8; 16] = [3; 16];
const NAME: &str = "till";

/// The devices with the same name, and those among them that a member has served.
#[derive(Default)]
pub(super) struct Namesakes {
    leaves: Vec<SimLeaf>,
    served: BTreeSet<LeafId>,
}

pub(super) fn named_grants() -> Vec<Grant> {
    let grants = [
        (Right::Write, "named/{name}/"),
        (Right::Read, "files/{group}/"),
    ];
    let grants = grants.map(|(right, name)| Grant {
        right,
        within: Some((&key(name)).into()),
    });
    grants.into()
}

impl LeafBook {
    /// Lets three devices ask for the same name, from the middle of the faults on.
    pub(super) async fn contend(&self, until: Duration) -> Namesakes {
        let mut all = Namesakes::default();
        for number in 10..13 {
            let mut leaf = self.new_device(number, NAMED).leaf;
            leaf.name = NAME.into();
            all.leaves.push(leaf);
        }
        self.world
            .sleep(until.saturating_sub(self.world.now()) / 2)
            .await;
        while self.world.now() < until {
            self.sync_namesakes(&mut all, SECOND / 20).await;
        }
        all
    }

    async fn sync_namesakes(&self, all: &mut Namesakes, spread: Duration) {
        let served = join_all(all.leaves.iter_mut().map(async |leaf| {
            let pause = leaf.rng.random_range(SECOND..SECOND + spread);
            self.world.sleep(pause).await;
            leaf.sync(&self.world, &self.hubs).await;
            leaf.core.is_connected().then(|| leaf.id())
        }));
        all.served.extend(served.await.into_iter().flatten());
    }

    /// Syncs until this number of devices was served, and the last one meets a condition.
    async fn until_holder<'a>(
        &self,
        all: &'a mut Namesakes,
        count: usize,
        is_done: impl Fn(&SimLeaf) -> bool,
    ) -> Result<&'a mut SimLeaf, Violation> {
        let is_ready = |it: &SimLeaf| it.core.is_current() && is_done(it);
        for round in 1..100 {
            // Like real leaves, they back off with a growing jitter.
            self.sync_namesakes(all, round.min(10) * SECOND).await;
            if all.served.len() >= count && all.leaves.iter().any(is_ready) {
                break;
            }
        }
        let served = all.served.len();
        let holder = all
            .leaves
            .iter_mut()
            .find(|it| served == count && is_ready(it));
        holder.ok_or_else(|| {
            Violation::Client(format!(
                "{served} leaves were served under one name, where leaf {count} was to get ready"
            ))
        })
    }

    pub(super) async fn check_names(&self, mut all: Namesakes) -> Result<(), Violation> {
        all.leaves.iter_mut().for_each(|it| it.loss = 0.0);
        let total = key(format_args!("named/{NAME}/total"));
        let first = self.until_holder(&mut all, 1, |_| true).await?;
        first.write(&self.world, total.clone(), Op::Add(41));
        let is_saved = |it: &SimLeaf| it.core.replica.queued().next().is_none();
        let old = self.until_holder(&mut all, 1, is_saved).await?.id();
        let Some(mesh) = self.any_member() else {
            return Ok(());
        };
        let files = ["files/south/a", "files/north/a"].map(key);
        for file in &files {
            let put = Op::Put(inline_file(b"firmware").encode(file));
            drop(mesh.write(file, put, Options::level(Level::All)).await);
        }
        let labels = BTreeMap::from([("group".into(), Some("south".into()))]);
        if mesh.label_leaf(NAME, labels).await.is_err() || mesh.replace_leaf(NAME).await.is_err() {
            return Ok(());
        }
        let has_total = |it: &SimLeaf| {
            it.core
                .replica
                .get(&total)?
                .as_counter()
                .map(|it| it.value())
        };
        let has_taken_over = |it: &SimLeaf| it.id() != old && has_total(it) == Some(41);
        let spare = self.until_holder(&mut all, 2, has_taken_over).await?;
        for (key, expected) in files
            .into_iter()
            .zip([Ok(&b"war"[..]), Err(NoFile::NotAllowed)])
        {
            let range = FileRange {
                key,
                offset: 4,
                bytes: 3,
            };
            let Some(session) = &spare.session else { break };
            let answer = session.read_file(range).await;
            if !matches!(&answer, ToDevice::Piece(it) if it.as_ref().map(|it| &**it.data).map_err(|it| *it) == expected)
            {
                return Err(Violation::Client(format!(
                    "a leaf has downloaded {answer:?}"
                )));
            }
        }
        Ok(())
    }
}

fn inline_file(content: &[u8]) -> FileValue {
    FileValue {
        root: blake3::hash(content).into(),
        bytes: content.len() as u64,
        modified_ms: 0,
        executable: false,
        content_type: String::new(),
        body: FileBody::Inline(content.into()),
        properties: Vec::new(),
    }
}
