//! While the members are healthy, a leaf shows the transactions of others whole or not at all.
//!
//! Two leaves write at once, and three others read, at random members. Each transaction creates
//! lines, adds their number to a shared counter and an element to a long set, and moves a draft.

use futures::future::join_all;
use meshwork_crdt::Op;
use meshwork_leaf_core::Replica;
use meshwork_sync::{Key, Prefix};

use super::link::SimLeaf;
use super::{HONEST, LeafBook, SECOND, key};
use crate::violation::Violation;

/// A member writes this many keys in two rounds.
const LINES: u8 = 34;
const ROUNDS: u8 = 2;

/// Returns the number of transactions that a replica shows, or describes the part that it shows.
pub(super) fn shown_transactions(replica: &Replica) -> Result<usize, String> {
    let count = |name| replica.keys(&Prefix::from(&key(name))).count();
    let (lines, drafts) = (count("0/whole/line/"), count("0/whole/draft/"));
    let sum = replica
        .get(&key("0/whole/sum"))
        .and_then(|it| it.as_counter());
    let set = replica.get(&key("0/whole/set")).and_then(|it| it.as_set());
    let (sum, shown) = (
        sum.map_or(0, |it| it.value()),
        set.map_or(0, |it| it.iter().count()),
    );
    let is_whole = lines == shown * usize::from(LINES)
        && usize::try_from(sum) == Ok(lines)
        && drafts == count("0/whole/author/");
    is_whole.then_some(shown).ok_or_else(|| {
        format!("a leaf shows a part of a transaction: {lines} lines, {drafts} drafts, {shown} elements and the sum {sum}")
    })
}

fn changes_of(author: u8, round: u8) -> Vec<(Key, Op)> {
    let own = |kind: &str, number: u8| key(format_args!("0/whole/{kind}/{author}/{number}"));
    // The lines fill more than a page, and some are too long for an ordinary update.
    let line = |it| {
        (
            own("line", round * LINES + it),
            Op::Put(vec![1; 70 * usize::from(it)]),
        )
    };
    let mut changes = Vec::from_iter((0..LINES).map(line));
    changes.extend([
        (key("0/whole/sum"), Op::Add(LINES.into())),
        (
            key("0/whole/set"),
            Op::Insert([author, round].repeat(1_000)),
        ),
        (own("author", 0), Op::Put(vec![round])),
        (own("draft", round), Op::Put(vec![1])),
    ]);
    changes.extend(
        round
            .checked_sub(1)
            .map(|it| (own("draft", it), Op::Delete)),
    );
    changes
}

impl LeafBook {
    pub(super) async fn check_visibility(&self) -> Result<(), Violation> {
        let mut leaves = Vec::from_iter((30..35).map(|it| self.new_device(it, HONEST).leaf));
        for connected in join_all(leaves.iter_mut().map(|it| self.stay_connected(it))).await {
            connected?;
        }
        for (author, leaf) in (0..2).zip(&mut leaves) {
            for round in 0..ROUNDS {
                leaf.write_together(&self.world, changes_of(author, round));
            }
        }
        let watched = leaves.iter_mut().map(|it| self.watch(it));
        let watched: Result<(), String> = join_all(watched).await.into_iter().collect();
        watched.map_err(Violation::Client)
    }

    async fn watch(&self, leaf: &mut SimLeaf) -> Result<(), String> {
        let until = self.world.now() + 120 * SECOND;
        leaf.shown = Some(Ok(0));
        while self.world.now() < until {
            leaf.sync(&self.world, &self.hubs).await;
            let shown = leaf.shown.clone().transpose()?;
            if shown == Some(2 * usize::from(ROUNDS)) && leaf.core.replica.queued().count() == 0 {
                return Ok(());
            }
            self.world.sleep(SECOND / 200).await;
        }
        Err("a leaf does not get the transactions of others".into())
    }
}
