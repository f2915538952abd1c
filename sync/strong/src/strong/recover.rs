//! Recovery of the group from this node's copy after a majority of its voters is lost for good.
//!
//! Only an operator knows that the lost voters will not return, and can decide to lose the entries
//! that they alone had. The copy becomes a new group of the next *era*, with this node as its only
//! voter. [`Group::continue_copy`] writes it in one step. All counters begin far beyond those of
//! the copy, so that no revision, session, fencing token or number of a sequence is issued twice.
//! Members that hear of the new era from a member of the old group follow it, even if they voted in
//! the old group: see [`fence`](super::fence).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use meshwork_membership::{NodeId, Time};
use meshwork_sync::Key;

use super::{Ability, Strong};
use crate::command::{Command, KeyOp, Outcome, Owner, Request, Revision, Transaction};
use crate::floor::{RESTORES, count_at, era_at};
use crate::group::{Group, last_written, read_copy};
use crate::keys::TRANSACTION_STEPS_MAX;
use crate::log::Log;
use crate::message::Roster;
use crate::records::{GroupId, OpenGroup};
use crate::state::State;

/// A copy of the strong group from which this node can continue the group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StrongCopy {
    /// The id of the copy, for [`Strong::recover`].
    pub id: CopyId,
    /// The revision after the last entry of the copy.
    pub revision: Revision,
    /// Time since the copy last contained everything that the group had committed. `None` if this
    /// has not been the case since the node was started.
    pub age: Option<Duration>,
    /// When the copy was last written, in milliseconds since 1970 by this node's clock, if known.
    pub written_ms: Option<u64>,
    /// The nodes of the voters, and whether each voter answers.
    pub voters: Vec<(NodeId, bool)>,
    /// The copy as a backup: see [`Backup`](crate::Backup).
    pub backup: Vec<u8>,
}

/// The id of a copy.
///
/// It changes with every entry of the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CopyId {
    /// The group.
    pub group: GroupId,
    /// The index of the last entry in the copy.
    pub last: u64,
}

/// The strong group could not be continued from this node's copy.
///
/// Nothing has changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RecoverStrong {
    /// This node may not vote.
    #[error("this node was not set up to vote (`--voter`)")]
    Asks,
    /// This node has no copy.
    #[error(
        "this node has no copy of the strong group: run `meshwork strong recover` on a voter or learner (`meshwork strong status` lists them). If none is left, run `meshwork strong reset`, and then `meshwork restore` with a backup"
    )]
    NoCopy,
    /// The group works.
    #[error(
        "a majority of the voters answers: the strong group works, and nothing needs to be recovered"
    )]
    Majority,
    /// This node has not been running for long enough to know which voters answer.
    #[error("this node is still looking for the other voters: try again in {} s", .wait.as_secs() + 1)]
    Early {
        /// Time until this is known.
        wait: Duration,
    },
    /// The copy has changed since the operator looked at it.
    #[error("the copy has changed in the meantime: try again")]
    Changed,
    /// Records of this run may not be on the disk yet.
    #[error(
        "this node has stopped taking part in the strong group: see `meshwork strong status`, restart the node, and try again"
    )]
    Restart,
    /// The backup of the copy could not be written. The node reports this error, because it writes
    /// the backup.
    #[error("the backup of the copy cannot be written to {path}: {reason}")]
    Backup {
        /// The path of the backup.
        path: String,
        /// The reason for the failure.
        reason: String,
    },
    /// The copy cannot be read.
    #[error(transparent)]
    Open(#[from] OpenGroup),
    /// Only this node has lost the majority. The node reports this error from its failure detector.
    #[error(
        "other members still reach a majority of the voters, so a recovery would split a working group: repair the connections of this node (`meshwork doctor`), or stop those voters"
    )]
    CutOff,
}

/// A copy with the log from which it was read. The log of a running group stays in the group.
struct CopyHeld {
    id: CopyId,
    at_rest: Option<Log>,
    state: State,
}

impl Strong {
    /// Returns this node's copy of the group, if the group cannot continue without it.
    ///
    /// # Errors
    /// [`RecoverStrong`].
    pub fn copy(&self, now: Time) -> Result<StrongCopy, RecoverStrong> {
        self.check_lost()?;
        let CopyHeld { id, state, .. } = self.held()?;
        let current = self.group().and_then(|group| group.current(now));
        Ok(StrongCopy {
            id,
            revision: state.revision(),
            age: current.map(|current| now.since(current)),
            written_ms: last_written(&*self.store),
            voters: self.voters_heard(),
            backup: state.backup(id.group),
        })
    }

    /// Continues the group from this node's copy, as a new group with this node as its only voter.
    ///
    /// In the same step, the strong keys in `rewritten` get new values.
    ///
    /// # Errors
    /// [`RecoverStrong`]. Nothing has changed in this case.
    pub fn recover(
        &mut self,
        now: Time,
        copy: CopyId,
        rewritten: &[(Key, Vec<u8>)],
    ) -> Result<(), RecoverStrong> {
        self.check_lost()?;
        self.continue_copy(now, Some(copy), rewritten)
    }

    pub(super) fn continue_copy(
        &mut self,
        now: Time,
        expected: Option<CopyId>,
        rewritten: &[(Key, Vec<u8>)],
    ) -> Result<(), RecoverStrong> {
        let CopyHeld {
            id,
            at_rest,
            mut state,
        } = self.held()?;
        if expected.is_some_and(|copy| copy != id) {
            return Err(RecoverStrong::Changed);
        }
        // A group that only outbids a rival has lost nothing. Its numbers must not move ahead of the
        // clock, from which the next restore of the same backup continues.
        let floor = expected.map_or(0, |_| state.floor());
        // A learner without its first snapshot does not know how far a restore has moved the numbers.
        let wall = self.wall.filter(|_| id.last == 0);
        let mut roster = self.next_era(&state, wall.map_or(floor, |it| count_at(it.ms)));
        let rewritten = &[rewritten, &state.sequence_marks()].concat();
        state.recover(roster.counts_from());
        if rewritten.iter().any(|(key, _)| key.namespace() == RESTORES) {
            roster.namespaces.insert(RESTORES.into());
        }
        complete(&mut state, &roster.namespaces, rewritten);
        tracing::warn!(
            era = roster.era,
            entry = id.last,
            "the strong group continues from this node's copy"
        );
        let who = self.who(roster.group);
        roster.nodes = [(who.head.me, self.setup.me)].into();
        roster.voters = [who.head.me].into();
        self.leader.resign(None);
        let running = self.participation.take_group();
        let log = at_rest
            .as_ref()
            .or(running.as_ref().map(|group| group.log()));
        let log = log.ok_or(RecoverStrong::NoCopy)?;
        let group = Group::continue_copy(
            Arc::clone(&self.store),
            who,
            self.setup.me,
            (log, &state),
            (&roster, now),
        );
        self.take_part(group);
        self.ask_to_form = None;
        // The new group reports the roster to other members once all of this is on disk.
        self.roster = Some(roster);
        self.follow_roster(now);
        self.client.doubt_sessions(now);
        self.touched = Some(now);
        Ok(())
    }

    fn check_lost(&self) -> Result<(), RecoverStrong> {
        if self.setup.ability != Ability::Votes {
            return Err(RecoverStrong::Asks);
        }
        match self.majority_answers() {
            Some(true) => Err(RecoverStrong::Majority),
            Some(false) => Ok(()),
            None => {
                let wait = self.group().map_or(Duration::ZERO, Group::knows_by);
                Err(RecoverStrong::Early { wait })
            }
        }
    }

    fn held(&self) -> Result<CopyHeld, RecoverStrong> {
        let id = |log: &Log| CopyId {
            group: log.head.group,
            last: log.last(),
        };
        if let Some(group) = self.group() {
            return Ok(CopyHeld {
                id: id(group.log()),
                at_rest: None,
                state: group.copy()?,
            });
        }
        if self.participation.set_aside().is_none() && self.opened > 0 {
            return Err(RecoverStrong::Restart);
        }
        let (log, state) = read_copy(&self.store)?.ok_or(RecoverStrong::NoCopy)?;
        Ok(CopyHeld {
            id: id(&log),
            at_rest: Some(log),
            state,
        })
    }

    /// Creates the roster of a group that replaces the known one.
    fn next_era(&mut self, state: &State, floor: u64) -> Roster {
        let known = self.roster.as_ref();
        let mut namespaces = state.namespaces().clone();
        namespaces.extend(
            known
                .iter()
                .flat_map(|known| known.namespaces.iter().cloned()),
        );
        Roster {
            // Another copy may have been continued before, and lost since.
            era: known
                .map_or(0, |known| known.era)
                .max(self.era_heard)
                .max(era_at(floor))
                + 1,
            index: 0,
            nodes: [].into(),
            voters: [].into(),
            namespaces,
            group: self.draw_group_id(),
        }
    }
}

/// Creates the namespaces that are missing in the copy, and writes the given keys. It does this in
/// a session of its own, like any client.
fn complete(state: &mut State, namespaces: &BTreeSet<String>, rewritten: &[(Key, Vec<u8>)]) {
    let opened = state.apply(Command::Open { ttl_ms: 1_000 });
    let Some(Ok(Outcome::Opened { session })) = opened else {
        return;
    };
    let missing = namespaces.difference(state.namespaces()).cloned();
    let creates: Vec<Request> = missing
        .map(|namespace| Request::Create { namespace })
        .collect();
    let puts = rewritten.chunks(TRANSACTION_STEPS_MAX).map(|keys| {
        let put = |(key, value): &(Key, Vec<u8>)| KeyOp::Put {
            key: key.clone(),
            value: value.clone(),
            owner: Owner::Nobody,
        };
        Request::Transact(Transaction {
            then: keys.iter().map(put).collect(),
            ..Transaction::default()
        })
    });
    let requests = creates.into_iter().chain(puts).chain([Request::Close]);
    for (sequence, request) in (1..).zip(requests) {
        drop(state.apply(Command::Request {
            session,
            sequence,
            answered: sequence - 1,
            request,
        }));
    }
}
