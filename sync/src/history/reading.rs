//! Queries for superseded states.
//!
//! Each replica answers from its own records, and the coordinator merges the answers.

use meshwork_crdt::{Limits, Object};
use serde_bytes::ByteBuf;

use crate::history::keeping::{AT_ONCE, AgedState, History, gone_key, is_past};
use crate::history::log::StateLog;
use crate::history::lost_deletions;
use crate::history::state::{At, PastRecord};
use crate::io::Io;
use crate::key::{Key, Prefix};
use crate::message::history::{DeletedKey, HistoryOf, HistoryPage, PastVersion};
use crate::placement::holdings::Holdings;
use crate::policy::Policies;
use crate::records::meta;
use crate::storage::{names, objects};
use crate::store::{ReadStore, Space, all_slots, scan_slots};

/// Maximum number of states or names in one answer, and the approximate maximum size of its
/// objects.
pub(crate) const ANSWER_MAX: usize = 500;

const ANSWER_BYTES_MAX: usize = 256 << 10;

/// Number of records read at once.
const READ_AT_ONCE: usize = 32;

/// Number of kept states that are tried for an outline, because a corrected clock may reorder them.
const SOURCES_MAX: usize = 3;

impl PastRecord {
    /// Whether the deadline of the state has passed, so that the key would have expired by now.
    fn is_over(&self, day_ms: u64) -> bool {
        self.expires_ms.is_some_and(|at_ms| at_ms <= day_ms)
    }

    fn version(self, at: At) -> PastVersion {
        PastVersion {
            id: at.id,
            until_ms: at.until_ms,
            deleted: self.deleted,
            bytes: self.bytes.into(),
            object: self.object,
        }
    }
}

impl History {
    /// The answer of this store. `None` if the store cannot carry out the query at present.
    pub(crate) fn history_here(
        &mut self,
        of: &HistoryOf,
        io: &mut Io,
        policies: &Policies,
        holdings: &Holdings,
    ) -> Result<Option<HistoryPage>, ReadStore> {
        self.log.flush(io);
        Ok(Some(match of {
            HistoryOf::Key { key, before_ms } => {
                versions_here(key, *before_ms, &self.log, io, policies)?
            }
            HistoryOf::Version { key, id } => version_here_of(key, *id, &self.log, io, policies)?,
            HistoryOf::Deleted { prefix, after } => {
                let kept_for = policies.history(&prefix.namespace);
                let kept_ms = u64::try_from(kept_for.as_millis()).unwrap_or(u64::MAX);
                let lost_ms = lost_deletions::latest_ms(&prefix.namespace, io)?;
                let gap_end_ms = self.gaps.end_ms(&prefix.namespace, holdings, io);

                let after = after.as_deref().map(Vec::as_slice);
                HistoryPage {
                    complete_since_ms: gap_end_ms.max(io.day_ms().saturating_sub(kept_ms)),
                    lost_until_ms: lost_ms.filter(|it| !is_past(*it, kept_for, io.day_ms())),
                    ..deleted_here(prefix, after, io, policies, holdings)?
                }
            }
            HistoryOf::Purge { key } if io.journal.failure().is_none() => {
                self.drop_waiting(|it| it == key, io);
                let logged = self.log.purge(key, io)?;
                let purged = logged.removed + self.purge_separate(key, io)?;
                if logged.is_partial {
                    return Ok(None);
                }
                HistoryPage {
                    purged,
                    ..HistoryPage::default()
                }
            }
            HistoryOf::Purge { .. } => return Ok(None),
        }))
    }

    /// Returns the latest stored state of a key.
    pub(crate) fn last_state(&self, key: &Key, io: &Io) -> Option<Object> {
        let mut last = None;
        let look = |at, past: Option<PastRecord>| {
            last = past.map(|it| (at, it.object));
            false
        };
        each_past(key, &self.log, look, io).ok()?;

        let (at, inline) = last?;
        Object::decode(&object_of(&at, inline, io).ok()?, &Limits::LOCAL).ok()
    }

    /// Deletes the separate states of a key, and returns their number.
    pub(crate) fn purge_separate(&mut self, key: &Key, io: &mut Io) -> Result<u64, ReadStore> {
        let mut found = Vec::new();
        each_past(
            key,
            &StateLog::default(),
            |at, past| {
                let of = |past: PastRecord| (past.deleted, past.weigh(key));
                found.push((at, past.map(of)));
                true
            },
            io,
        )?;
        let purged = found.len() as u64;
        for (at, past) in found {
            // A damaged record does not tell the length of its state, nor whether the key was
            // deleted or overwritten.
            let kinds = past.map_or(vec![false, true], |(deleted, _)| vec![deleted]);
            let bytes = past.map_or(u32::MAX, |(_, bytes)| bytes);
            for deleted in kinds {
                let key = key.clone();
                self.drop_past(
                    &AgedState {
                        at,
                        deleted,
                        key,
                        bytes,
                    },
                    io,
                );
            }
        }
        Ok(purged)
    }
}

/// Calls `look` for each superseded state of a key, the latest first, until it returns false.
pub(super) fn each_past(
    key: &Key,
    log: &StateLog,
    mut look: impl FnMut(At, Option<PastRecord>) -> bool,
    io: &Io,
) -> Result<(), ReadStore> {
    let within = [meta::PAST, key.position().as_bytes()].concat();
    let mut slots = all_slots(io.store(), Space::Meta, &within, READ_AT_ONCE);
    let mut logged = log.states(key, io);
    let mut next = logged.next().transpose()?;
    loop {
        let slot = slots.next().transpose()?;
        let separate = slot.as_ref().and_then(|it| At::parse_past(&it.0));
        while let Some((at, past)) = next.take_if(|it| slot.is_none() || Some(it.0) <= separate) {
            if Some(at) != separate && !look(at, Some(past)) {
                return Ok(());
            }
            next = logged.next().transpose()?;
        }
        let Some((_, value)) = slot else {
            return Ok(());
        };
        if separate.is_some_and(|at| !look(at, value.and_then(|it| PastRecord::decode(&it)))) {
            return Ok(());
        }
    }
}

fn versions_here(
    key: &Key,
    before_ms: u64,
    log: &StateLog,
    io: &Io,
    policies: &Policies,
) -> Result<HistoryPage, ReadStore> {
    let (kept_for, day_ms) = (policies.history(key.namespace()), io.day_ms());
    let (mut page, mut bytes) = (HistoryPage::default(), 0);
    each_past(
        key,
        log,
        |at, past| {
            if is_past(at.until_ms, kept_for, day_ms) {
                return false;
            }
            let past = past.filter(|past| at.until_ms < before_ms && !past.is_over(day_ms));
            let Some(past) = past else {
                return true;
            };
            bytes += past.object.len();
            page.versions.push(past.version(at));
            let is_full = page.versions.len() >= ANSWER_MAX || bytes >= ANSWER_BYTES_MAX;
            page.before_ms = is_full.then_some(at.until_ms);
            !is_full
        },
        io,
    )?;
    Ok(page)
}

fn version_here_of(
    key: &Key,
    id: u64,
    log: &StateLog,
    io: &Io,
    policies: &Policies,
) -> Result<HistoryPage, ReadStore> {
    let (kept_for, day_ms) = (policies.history(key.namespace()), io.day_ms());
    let (mut found, mut long) = (None, Vec::new());
    each_past(
        key,
        log,
        |at, past| {
            let Some(past) = past else {
                return true;
            };
            if past.object.is_empty() && past.outline.is_empty() {
                long.push(at);
            }
            if at.id == id && !past.is_over(day_ms) && !is_past(at.until_ms, kept_for, day_ms) {
                found.get_or_insert((at, past));
            }
            found.as_ref().is_none_or(|it| !it.1.outline.is_empty())
        },
        io,
    )?;
    let mut page = HistoryPage::default();
    if let Some((at, mut past)) = found {
        if !past.outline.is_empty() {
            past.object = fill_outline(&past, at, long, io)?.unwrap_or_default();
        } else {
            past.object = object_of(&at, core::mem::take(&mut past.object), io)?;
        }
        page.versions
            .extend((!past.object.is_empty()).then(|| past.version(at)));
    }
    Ok(page)
}

/// Returns the encoded object of a state. A long object is not `inline` in its record.
pub(super) fn object_of(at: &At, inline: Vec<u8>, io: &Io) -> Result<Vec<u8>, ReadStore> {
    if !inline.is_empty() {
        return Ok(inline);
    }
    let long = io.store().get(Space::Meta, &at.object_key())?;
    Ok(long.unwrap_or_default())
}

/// Returns the encoded state of an outline. Its values are in the next of the `long` states, or in
/// the present one. A state that has lost any of them gives a shorter result.
fn fill_outline(
    past: &PastRecord,
    at: At,
    mut long: Vec<At>,
    io: &Io,
) -> Result<Option<Vec<u8>>, ReadStore> {
    let decode = |bytes: &[u8]| Object::decode(bytes, &Limits::LOCAL).ok();
    let fill = |later: &Object| {
        // An earlier state may have other values of the same length.
        let outline =
            decode(&past.outline).filter(|it| later.version().is_superset(it.version()))?;
        let state = outline.with_values_of(later).encode();
        (state.len() == past.bytes as usize).then_some(state)
    };
    long.sort_by_key(|it| (it.until_ms < at.until_ms, it.until_ms.abs_diff(at.until_ms)));
    for later in long.iter().take(SOURCES_MAX) {
        let bytes = io.store().get(Space::Meta, &later.object_key())?;
        if let Some(state) = bytes.and_then(|it| fill(&decode(&it)?)) {
            return Ok(Some(state));
        }
    }
    Ok(objects::read(io.store(), &at.position)?.and_then(|it| fill(&it.object)))
}

/// The deleted keys of which this node is a replica. Other nodes may not know that such a key
/// was written again.
fn deleted_here(
    prefix: &Prefix,
    after: Option<&[u8]>,
    io: &Io,
    policies: &Policies,
    holdings: &Holdings,
) -> Result<HistoryPage, ReadStore> {
    let Prefix { namespace, name } = prefix;
    let (kept_for, day_ms) = (policies.history(namespace), io.day_ms());
    let within = gone_key(namespace, name);
    let behind = after.map(|after| gone_key(namespace, after));
    let gone = scan_slots(io.store(), Space::Meta, &within, behind.as_deref(), AT_ONCE)?;
    let is_all = gone.len() < AT_ONCE && gone.iter().all(|(_, value)| value.is_some());
    let mut page = HistoryPage::default();
    for (record, value) in gone {
        let name = record
            .get(gone_key(namespace, &[]).len()..)
            .unwrap_or_default();
        page.after = (!is_all).then(|| ByteBuf::from(name));
        let at_ms = value.and_then(|value| Some(u64::from_be_bytes(value.try_into().ok()?)));
        let Some((key, at_ms)) = Key::new(namespace, name).ok().zip(at_ms) else {
            continue;
        };
        let is_shown = holdings.is_replica(key.position().partition())
            && !is_past(at_ms, kept_for, day_ms)
            && !names::has_value(io.store(), &key, day_ms)?;
        if is_shown {
            let name = name.to_vec();
            page.deleted.push(DeletedKey { name, at_ms });
        }
    }
    Ok(page)
}

#[cfg(test)]
mod tests {
    use meshwork_crdt::Op;

    use super::*;
    use crate::tests::{TestNode, key};

    #[test]
    fn a_deleted_value_is_kept_beside_the_merged_state_until_it_is_purged() {
        let mut here = TestNode::new(1, 1..=1);
        let put = here.merge("a/x", (2, 1), &Op::Put(b"1".to_vec()));
        here.outputs();
        let deleted = here.merge("a/x", (2, 2), &Op::Delete);
        here.outputs();
        assert!(deleted.is_deleted(), "the state does not contain the value");
        let mut ask = |of: &HistoryOf| {
            let node = &mut here.node;
            let (io, policies) = (&mut node.io, &node.policies);
            let page = node.history.history_here(of, io, policies, &node.holdings);
            here.outputs();
            page.unwrap().unwrap()
        };
        let key = key("a/x");
        let past = HistoryOf::Key {
            key: key.clone(),
            before_ms: u64::MAX,
        };
        let found = ask(&past).versions;
        assert!(found.len() == 1 && found[0].deleted);
        assert_eq!(found[0].object(), Some(put));
        assert_eq!(ask(&HistoryOf::Purge { key }).purged, 1);
        assert_eq!(ask(&past).versions, []);
    }
}
