//! Edits of members that are concurrent with the fresh start of a text.
//!
//! Such an edit stays in the key, but is readable only with the old changes. A node that finds it
//! writes these again from the history, as a browser replica does for its own edits.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use meshwork_base::internals::tasks::spawn;
use meshwork_base::locked::Locked;
use meshwork_base::platform::blocking;
use meshwork_crdt::internals::{absent_changes, has_any_change};
use meshwork_crdt::{ActorSeed, CausalContext, Document, DotStore, Draft, Op, Text};
use meshwork_membership::State;
use meshwork_protocol::StoreOwner;
use meshwork_sync::{Expires, Key, Right};
use tokio::time::{Instant, sleep};

use crate::mesh::serving::{member_may, user_of};
use crate::mesh::{Mesh, Options};

/// The number of earlier values that are tried.
const VERSIONS_MAX: usize = 8;
const WRITE_BYTES_MAX: usize = 8 << 20;
/// The number of reads after a fresh start. Their pauses double from 1 s, and add up to 36 hours.
const READS: u32 = 17;
const TEXTS_MAX: usize = 4_096;

/// The texts that a single task reads after their fresh starts.
#[derive(Default)]
struct FreshTexts {
    /// The keys of each user, with the time of the next read and the number of past reads.
    users: BTreeMap<String, VecDeque<(Key, Instant, u32)>>,
    has_task: bool,
}

impl FreshTexts {
    /// Adds a text. Beyond the limit, the user with the most texts loses its oldest.
    fn add(&mut self, user: &str, key: Key, now: Instant) {
        let own = self.users.entry(user.to_owned()).or_default();
        own.retain(|it| it.0 != key);
        own.push_back((key, now + Duration::from_secs(1), 0));
        if self.users.values().map(VecDeque::len).sum::<usize>() > TEXTS_MAX
            && let Some(most) = self.users.values_mut().max_by_key(|it| it.len())
        {
            most.pop_front();
            most.shrink_to(2 * most.len());
            self.users.retain(|_, texts| !texts.is_empty());
        }
    }

    /// Returns at most one due text of each user, or `None` if the task has to end.
    fn take_turn(&mut self, now: Instant) -> Option<Vec<Key>> {
        self.has_task = !self.users.is_empty();
        let mut due = Vec::new();
        self.users.retain(|_, texts| {
            let first = texts
                .iter_mut()
                .filter(|it| it.1 <= now)
                .min_by_key(|it| it.1);
            if let Some((key, at, reads)) = first {
                *reads += 1;
                *at = now + Duration::from_secs(1 << *reads);
                due.push(key.clone());
                texts.retain(|it| it.2 < READS);
                texts.shrink_to(2 * texts.len());
            }
            !texts.is_empty()
        });
        self.has_task.then_some(due)
    }
}

/// Returns the reason why a fresh start could hide an edit of another member.
pub async fn risk_of_late_edits(mesh: &Mesh, key: Key) -> Option<&'static str> {
    let risk = mesh.call(move |node, _| {
        let writers = node.members().filter(|it| member_may(node, it.id, Right::Write, &key));
        let states = Vec::from_iter(writers.map(|it| it.state));
        if states.iter().any(|it| matches!(it, State::Suspect | State::Down)) {
            return Some("an unreachable member may have edits of this text: try again when `meshwork members` shows all members as online");
        }
        let history = node.replication().policies().history(key.namespace());
        (history.is_zero() && states.contains(&State::Alive)).then_some("concurrent edits of other members need the history of this namespace: turn it on with `meshwork namespace set --history`")
    });
    risk.await?
}

/// Looks for late edits in the background, so that replicas and watches show them, too.
pub fn expect_late_edits(mesh: &Mesh, key: Key) {
    let shared = mesh.running.extensions.get::<Locked<FreshTexts>>("");
    let mut texts = shared.lock();
    texts.add(user_of(mesh).unwrap_or_default(), key, Instant::now());
    if std::mem::replace(&mut texts.has_task, true) {
        return;
    }
    drop(texts);
    let weak = mesh.downgrade();
    let turn = move || shared.lock().take_turn(Instant::now());
    let _node = mesh.running.span.0.enter();
    spawn(async move {
        while let Some(due) = turn() {
            if due.is_empty() {
                sleep(Duration::from_secs(1)).await;
                drop(weak.upgrade()?);
            }
            for key in due {
                Box::pin(restore_late_edits(&weak.upgrade()?, &key)).await;
            }
        }
        Some(())
    });
}

/// Writes the earlier value again on which waiting edits depend. Returns `None` if there is none.
pub async fn restore_late_edits(mesh: &Mesh, key: &Key) -> Option<()> {
    let (mesh, options) = (mesh.admitted(), Options::default());
    let present = mesh
        .read(key, CausalContext::new(), options)
        .await
        .ok()?
        .object;
    let seed = ActorSeed::new(mesh.replica(), 0);
    // Leaves decide on their own edits, and leave them hidden after their own deletions.
    let mut members = Vec::from_iter(present.version().replicas());
    let members = mesh.call(move |node, _| {
        members.retain(|it| {
            matches!(
                node.owner_of(*it),
                StoreOwner::Myself | StoreOwner::Member(_)
            )
        });
        members
    });
    let members = members.await?;
    let absent = blocking(move || {
        let absent = |it: &Document| absent_changes(&Text::open(it, present.version(), seed));
        let document = present.as_document()?;
        let all = Some(absent(document)).filter(|it| !it.is_empty())?;
        let of_members = absent(&document.kept(&mut |dot| members.contains(&dot.replica)));
        Some(&all & &of_members).filter(|it| !it.is_empty())
    });
    let absent = Arc::new(absent.await.ok()??);
    let page = mesh.history(key, None, options.timeout).await.ok()?;
    // The values before a deletion stay deleted.
    for version in page
        .versions
        .into_iter()
        .take_while(|it| !it.deleted)
        .take(VERSIONS_MAX)
    {
        let past = mesh.past_version(key, version.id, options.timeout).await;
        let past = past.ok()??.object()?;
        let absent = Arc::clone(&absent);
        let chunks = blocking(move || {
            // Only an editor of the old text knows the hashes of its changes.
            let old = past
                .as_document()
                .filter(|it| has_any_change(it, &absent))?;
            Some(Vec::from_iter(
                old.chunks().map(|it| Op::Chunk(it.1.to_vec())),
            ))
        });
        let Some(chunks) = chunks.await.ok()? else {
            continue;
        };
        for ops in Draft::divide(chunks, WRITE_BYTES_MAX) {
            let write = move |draft: &mut Draft<'_>| match draft.object().as_document().is_some() {
                true => ops.iter().try_for_each(|op| draft.apply(op).map(drop)),
                false => Ok(()),
            };
            let changed = mesh.change_until(key, write, Expires::default(), options);
            changed.await.ok()?.written?;
        }
        return Some(());
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_greedy_user_takes_neither_the_place_nor_the_turn_of_another() {
        let (mut texts, now) = (FreshTexts::default(), Instant::now());
        let key = |number: usize| Key::parse(&format!("a/{number}")).unwrap();
        let many = (1..TEXTS_MAX).map(|it| (key(it), now, READS - 1));
        texts.users.insert("ann".into(), many.collect());
        for (user, number) in [("bob", 0), ("bob", 0), ("ann", TEXTS_MAX)] {
            texts.add(user, key(number), now);
        }
        assert!(
            texts
                .users
                .values()
                .map(VecDeque::len)
                .eq([TEXTS_MAX - 1, 1])
        );
        let mut days = (1..99).map(|it| now + Duration::from_hours(24 * it));
        assert_eq!(
            texts.take_turn(days.next().unwrap()),
            Some(vec![key(2), key(0)])
        );
        texts.users.remove("ann");
        assert_eq!(days.map_while(|it| texts.take_turn(it)).count(), 16);
        assert!(!texts.has_task);
    }
}
