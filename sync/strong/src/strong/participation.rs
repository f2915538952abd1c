//! Whether and how this node takes part in the group: it opens the group from the store at the start
//! and after the disk was full, and stops if its voter fails.

use std::sync::Arc;
use std::time::Duration;

use meshwork_membership::Time;
use meshwork_sync::{Batch, Space, StoreFailure};
use rand::Rng;

use super::fence::CONTINUED;
use super::{Stored, Strong};
use crate::group::{Group, Who};
use crate::log::Log;
use crate::records::{
    self, ASIDE, Aside, FORK, FORMED_BY, GroupId, HEAD, Head, OPENS, OpenGroup, ROSTER,
};

/// The part of a node in the strong group.
#[derive(Debug, Default)]
pub(super) enum Participation {
    /// The disk holds no records of a group. The node may form a group or join one.
    #[default]
    None,
    /// The node is a voter or learner.
    Active(Box<Group>),
    /// The records of a group on the disk are set aside, and the node does not use them. It may
    /// join the group as a new member.
    SetAside(Aside),
    /// The group was replaced by a new one, and its records are being set aside.
    Leaving,
    /// The voter or learner has failed.
    Stopped { reason: String, next: AfterStop },
}

/// The way in which a voter or learner that has failed can continue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AfterStop {
    /// The group is opened again at this time, because the disk was full.
    OpenAt(Time),
    /// A test write is in progress, after which the group is opened again.
    TestWrite,
    /// The records may be readable after a restart of the node.
    Restart,
    /// The records are damaged, so that this node cannot continue with them.
    Damaged,
}

impl Participation {
    pub(super) fn group(&self) -> Option<&Group> {
        match self {
            Self::Active(group) => Some(group),
            Self::None | Self::SetAside(_) | Self::Leaving | Self::Stopped { .. } => None,
        }
    }

    pub(super) fn group_mut(&mut self) -> Option<&mut Group> {
        match self {
            Self::Active(group) => Some(group),
            Self::None | Self::SetAside(_) | Self::Leaving | Self::Stopped { .. } => None,
        }
    }

    /// Takes out the voter or learner, if there is one.
    pub(super) fn take_group(&mut self) -> Option<Box<Group>> {
        let taken = core::mem::take(self);
        if let Self::Active(group) = taken {
            return Some(group);
        }
        *self = taken;
        None
    }

    /// Returns why the records of a group are set aside.
    pub(super) fn set_aside(&self) -> Option<&str> {
        match self {
            Self::SetAside(Aside { sign }) => Some(sign),
            Self::None | Self::Active(_) | Self::Leaving | Self::Stopped { .. } => None,
        }
    }

    /// Returns why the node no longer takes part in its group.
    pub(super) fn stopped(&self) -> Option<&str> {
        match self {
            Self::Leaving => Some(CONTINUED),
            Self::Stopped { reason, .. } => Some(reason),
            Self::None | Self::Active(_) | Self::SetAside(_) => None,
        }
    }

    /// Whether neither the disk nor an unfinished batch contains records with which this node could
    /// continue by itself.
    pub(super) const fn has_no_records(&self) -> bool {
        match self {
            Self::None | Self::SetAside(_) => true,
            Self::Stopped { next, .. } => matches!(next, AfterStop::Damaged),
            Self::Active(_) | Self::Leaving => false,
        }
    }

    /// Whether this node can form a group or join one as a new member.
    pub(super) const fn may_join(&self) -> bool {
        matches!(self, Self::None | Self::SetAside(_))
    }

    /// Returns when to open the group again.
    pub(super) const fn opens_at(&self) -> Option<Time> {
        match self {
            Self::Stopped {
                next: AfterStop::OpenAt(at),
                ..
            } => Some(*at),
            Self::None
            | Self::Active(_)
            | Self::SetAside(_)
            | Self::Leaving
            | Self::Stopped { .. } => None,
        }
    }
}

/// Time before the group is opened again after the disk was full.
const OPEN_AGAIN: Duration = Duration::from_secs(1);

impl Strong {
    /// Continues with the records in the store.
    pub(super) fn start(&mut self, now: Time) {
        if let Err(error) = self.restore(now) {
            self.stop(error.to_string(), AfterStop::Restart);
        }
    }

    fn restore(&mut self, now: Time) -> Result<(), OpenGroup> {
        self.formed_by = records::read(&*self.store, FORMED_BY)?;
        // The latest roster of this run may not be on disk yet. Other members will report it again.
        let roster = records::read(&*self.store, ROSTER)?;
        self.roster = roster.or_else(|| self.roster.take());
        self.follow_roster(now);
        // Other members also report a fork again.
        let fork = records::read(&*self.store, FORK).ok().flatten();
        self.rollbacks.fork = self.rollbacks.fork.or(fork);
        if self.holds_a_lost_group()? {
            let mut batch = Batch::default();
            records::set_group_aside(&*self.store, &mut batch, CONTINUED)?;
            self.store(batch, Stored::Roster);
            let sign = CONTINUED.into();
            self.participation = Participation::SetAside(Aside { sign });
            return Ok(());
        }
        if let Err(error) = self.open_group(now) {
            let next = match error {
                OpenGroup::Damaged(_) => AfterStop::Damaged,
                // The records may be readable again when the disk has recovered.
                OpenGroup::Store(_) => AfterStop::Restart,
            };
            self.stop(error.to_string(), next);
        }
        Ok(())
    }

    /// Returns whether the store holds records of a lost group. A group is replaced only if it was
    /// lost, and this node stopped after it had heard of the new one.
    fn holds_a_lost_group(&self) -> Result<bool, OpenGroup> {
        let Some(next) = self.roster.as_ref().filter(|roster| roster.era > 0) else {
            return Ok(false);
        };
        let head: Option<Head> = records::read(&*self.store, HEAD)?;
        Ok(head.is_some_and(|head| head.group != next.group))
    }

    pub(super) fn stop(&mut self, reason: String, next: AfterStop) {
        tracing::error!(reason, "this node takes no part in the strong group");
        if self.is_asleep() {
            self.call_voters();
        }
        self.leader.resign(None);
        self.participation = Participation::Stopped { reason, next };
    }

    /// Handles a failed write.
    ///
    /// The memory of this voter may be ahead of the disk, so it restarts from the disk, as after a
    /// crash, and answers nothing until then.
    pub fn handle_store_failed(&mut self, now: Time, failure: &StoreFailure) {
        self.permit_under_way = false;
        let has_failed = match &self.participation {
            Participation::Active(_) | Participation::Leaving => true,
            Participation::Stopped { next, .. } => *next == AfterStop::TestWrite,
            Participation::None | Participation::SetAside(_) => false,
        };
        if self.is_asleep() {
            self.call_voters();
        }
        if has_failed {
            self.participation = Participation::Stopped {
                reason: failure.to_string(),
                next: match *failure == StoreFailure::Full {
                    true => AfterStop::OpenAt(now + OPEN_AGAIN),
                    false => AfterStop::Restart,
                },
            };
        }
        self.leader.resign(None);
        self.touched = Some(now);
    }

    /// Writes a record before the group is opened again.
    ///
    /// A full disk may have kept a batch that it refused. The storage engine shows such a batch
    /// only after it is opened again, which happens at the next write. If the group were opened
    /// before, these entries would later appear after the end of its log.
    pub(super) fn ask_for_room(&mut self) {
        if let Participation::Stopped { next, .. } = &mut self.participation {
            *next = AfterStop::TestWrite;
        }
        let mut batch = Batch::default();
        batch.put(Space::Strong, OPENS, records::encode(&()));
        self.store(batch, Stored::Room);
    }

    pub(super) fn open_again(&mut self, now: Time) {
        let Participation::Stopped { next, .. } = &self.participation else {
            return;
        };
        if *next == AfterStop::TestWrite {
            self.participation = Participation::None;
            self.start(now);
        }
    }

    pub(super) fn who(&mut self, group: GroupId) -> Who {
        let me = self.voter();
        Who {
            head: Head { group, me },
            config: self.setup.config.clone(),
            seed: self.rng.next_u64(),
        }
    }

    fn open_group(&mut self, now: Time) -> Result<(), OpenGroup> {
        match records::read(&*self.store, ASIDE)? {
            Some(aside) => self.participation = Participation::SetAside(aside),
            None => self.take_up(now)?,
        }
        Ok(())
    }

    /// Continues as the voter or learner to which the records in the store belong.
    pub(super) fn take_up(&mut self, now: Time) -> Result<(), OpenGroup> {
        let Some(log) = Log::open(&self.store)? else {
            self.participation = Participation::None;
            return Ok(());
        };
        let who = Who {
            head: log.head,
            ..self.who(log.head.group)
        };
        self.take_part(Group::resume(Arc::clone(&self.store), log, who, now)?);
        if self.fork().is_some() {
            self.guarded(|group| group.stop(now));
        }
        Ok(())
    }

    /// Starts to take part in a group. Batches of a previously opened group are ignored from then
    /// on.
    pub(super) fn take_part(&mut self, mut group: Group) {
        group.flows_mut().clone_from(&self.client.flows);
        self.opened += 1;
        self.participation = Participation::Active(Box::new(group));
    }
}
