//! The requests of clients, with their times and answers.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use meshwork_crdt::{Dot, Kind, Op};
use meshwork_sync::Level;

use super::{Failure, Slot};

/// The client, node, consistency level and time of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Request {
    /// The number of the client.
    pub client: u32,
    /// The node of the client, across restarts of its process.
    pub node: u32,
    /// The consistency level.
    pub level: Level,
    /// The time of the request.
    pub start: Duration,
}

/// A write, and everything that is known about it.
#[derive(Clone, Debug)]
pub struct Write {
    /// The client, node, consistency level and time of the write.
    pub request: Request,
    /// The effect of the write.
    pub effect: Effect,
    /// The answer to the client.
    pub outcome: Outcome,
    /// The latest time at which the write can first have been carried out. `None` while this may
    /// still happen.
    pub end: Option<Duration>,
    /// The dot of the write, if it was reported.
    pub dot: Option<Dot>,
    /// Since when each node has been known to hold the write, because it confirmed or showed the
    /// write.
    pub(super) known: BTreeMap<u32, Duration>,
    /// Until when each node was known to lack the write. Only nodes that keep their copies are
    /// recorded.
    pub(super) lacked: BTreeMap<u32, Duration>,
}

/// The effect of a write, as far as an application can see it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Adds to a counter.
    Add(Slot, i64),
    /// Turns a flag on.
    Enable(Slot),
    /// Writes a register. The value is unique, and supersedes all values that the node has seen.
    Put(Slot, Vec<u8>),
    /// Adds an element to a set, or a token to a text. The value is unique.
    Insert(Slot, Vec<u8>),
    /// Removes such a value.
    Take(Slot, Vec<u8>),
    /// Removes everything that the node has seen at a place, and below it if the place is a map.
    /// This happens when a field is removed or a flag is turned off.
    Clear(Slot),
    /// Removes everything that the node has seen under the key.
    Delete,
    /// Brings a document with one author up to this commit. The oracle knows the text of each
    /// commit.
    Commit(Slot, usize),
    /// An effect that the oracle does not follow. The dot of the write must be kept, and any value
    /// is accepted.
    Other,
}

/// The answer to a write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// There is no answer yet.
    Pending,
    /// The write is stored on as many replicas as its level requires.
    Acknowledged,
    /// The write was not carried out as requested.
    Failed(Failure),
}

impl Effect {
    /// The effect of an operation, if it follows from the operation alone.
    #[must_use]
    #[expect(
        clippy::wildcard_enum_match_arm,
        reason = "most operations are not followed"
    )]
    pub fn of(op: &Op) -> Self {
        let (mut path, mut op) = (Vec::new(), op);
        while let Op::Field {
            name, op: inner, ..
        } = op
        {
            path.push(name.clone());
            op = inner;
        }
        let slot = |kind| Slot {
            path: path.clone(),
            kind,
        };
        match op {
            Op::Add(amount) => Self::Add(slot(Kind::Counter), *amount),
            Op::Enable => Self::Enable(slot(Kind::Flag)),
            Op::Disable => Self::Clear(slot(Kind::Flag)),
            Op::Put(value) => Self::Put(slot(Kind::Register), value.clone()),
            Op::Insert(element) => Self::Insert(slot(Kind::Set), element.clone()),
            Op::Remove(element) => Self::Take(slot(Kind::Set), element.clone()),
            Op::RemoveField { name, kind } => {
                let mut slot = slot(*kind);
                slot.path.push(name.clone());
                Self::Clear(slot)
            }
            Op::Delete => Self::Delete,
            _ => Self::Other,
        }
    }

    /// The place of the effect; `None` if it concerns the whole key.
    #[must_use]
    pub const fn slot(&self) -> Option<&Slot> {
        match self {
            Self::Add(slot, _)
            | Self::Enable(slot)
            | Self::Put(slot, _)
            | Self::Insert(slot, _)
            | Self::Take(slot, _)
            | Self::Clear(slot)
            | Self::Commit(slot, _) => Some(slot),
            Self::Delete | Self::Other => None,
        }
    }

    /// The unique value that the write leaves.
    pub(super) fn value(&self) -> Option<&Vec<u8>> {
        if let Self::Put(_, value) | Self::Insert(_, value) = self {
            return Some(value);
        }
        None
    }

    /// Whether this effect can remove the effect of `other`.
    pub(super) fn covers(&self, other: &Self) -> bool {
        let Some(place) = other.slot() else {
            return false;
        };
        match self {
            Self::Delete => true,
            Self::Put(slot, _) => slot == place,
            Self::Take(slot, value) => slot == place && other.value() == Some(value),
            Self::Clear(slot) => {
                let within = slot.kind == Kind::Map && place.path.starts_with(&slot.path);
                slot == place || within
            }
            Self::Add(..) | Self::Enable(_) | Self::Insert(..) | Self::Commit(..) | Self::Other => {
                false
            }
        }
    }
}

impl Write {
    pub(super) const fn new(request: Request, effect: Effect) -> Self {
        Self {
            request,
            effect,
            outcome: Outcome::Pending,
            end: None,
            dot: None,
            known: BTreeMap::new(),
            lacked: BTreeMap::new(),
        }
    }

    /// Whether the write was refused, so that no read may ever show it.
    pub(super) const fn is_refused(&self) -> bool {
        matches!(self.outcome, Outcome::Failed(Failure::Refused(_)))
    }

    /// Whether the write was answered, and not refused.
    pub(super) fn may_have_happened(&self) -> bool {
        self.outcome != Outcome::Pending && !self.is_refused()
    }

    /// Whether the write must be present at the end, because a node confirmed or showed it.
    pub(super) fn is_kept(&self) -> bool {
        !self.known.is_empty()
    }

    /// Whether the write may have been carried out at a time when its node could see `other`.
    pub(super) fn may_follow(&self, other: &Self) -> bool {
        let shown = self.known.values().copied();
        let Some(done_by) = self.end.into_iter().chain(shown).min() else {
            return !self.is_refused();
        };
        let lacked = other.lacked.get(&self.request.node);
        let in_vain = lacked.is_some_and(|lacked| *lacked >= done_by);
        !self.is_refused() && done_by > other.request.start && !in_vain
    }

    /// Whether the node certainly held `other` when it carried out this write.
    pub(super) fn surely_follows(&self, other: &Self) -> bool {
        let known = other.known.get(&self.request.node);
        known.is_some_and(|known| *known <= self.request.start)
    }
}

impl fmt::Display for Request {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            client,
            node,
            level,
            start,
        } = self;
        let start = start.as_secs_f64();
        write!(
            f,
            "{start:.6}s client {client} at node {node}, level {level}"
        )
    }
}

impl fmt::Display for Effect {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Add(slot, amount) => write!(f, "add {amount} to {slot}"),
            Self::Enable(slot) => write!(f, "turn {slot} on"),
            Self::Put(slot, value) => write!(f, "put {} in {slot}", value.escape_ascii()),
            Self::Insert(slot, value) => write!(f, "insert {} into {slot}", value.escape_ascii()),
            Self::Take(slot, value) => write!(f, "take {} from {slot}", value.escape_ascii()),
            Self::Clear(slot) => write!(f, "clear {slot}"),
            Self::Delete => f.write_str("delete"),
            Self::Commit(slot, number) => write!(f, "commit {number} to {slot}"),
            Self::Other => f.write_str("something else"),
        }
    }
}

impl fmt::Display for Write {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.request, self.effect)?;
        match &self.outcome {
            Outcome::Pending => f.write_str(", not answered yet")?,
            Outcome::Acknowledged => f.write_str(", acknowledged")?,
            Outcome::Failed(failure) => write!(f, ", {failure}")?,
        }
        if let Some(end) = self.end {
            write!(f, " at {:.6}s", end.as_secs_f64())?;
        }
        if let Some(dot) = self.dot {
            write!(f, ", dot {dot}")?;
        }
        if !self.known.is_empty() {
            let known = self.known.iter();
            let known: Vec<String> = known
                .map(|(node, at)| format!("{node} ({:.6}s)", at.as_secs_f64()))
                .collect();
            write!(f, ", known at {}", known.join(", "))?;
        }
        Ok(())
    }
}
