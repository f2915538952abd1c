//! The record of a history that has run.

use std::rc::Rc;

use serde_json::Value;

use crate::history::{Action, FORMAT, Hazards, History, MessageId, Step};
use crate::law::{Law, Violation};
use crate::protocol::{AdapterFault, Input};
use crate::signature::Signature;

#[derive(Clone, Default)]
pub(crate) struct Trace {
    pub(crate) rows: Vec<Row>,
    /// The reason why the last step has failed.
    pub(crate) stop: Option<Stop>,
    pub(crate) has_two_versions: bool,
    pub(crate) comparisons: u64,
    pub(crate) tags: usize,
    /// The input that the last write has failed to show.
    pub(crate) unshown: Option<Input>,
}

#[derive(Clone)]
pub(crate) struct Row {
    /// The step, with its choices reduced to their bounds.
    pub(crate) step: Step,
    pub(crate) bounds: Option<Vec<u32>>,
    pub(crate) hazards: Hazards,
    pub(crate) name: String,
    pub(crate) sender: Option<u8>,
    /// The messages that are new to the replica.
    pub(crate) gained: Vec<MessageId>,
    pub(crate) read: Option<Rc<Value>>,
    pub(crate) used: Vec<Input>,
    /// Whether the step is a write that has changed the read of its writer.
    pub(crate) is_visible: bool,
    pub(crate) shows_tag: bool,
}

#[derive(Clone)]
pub(crate) enum Stop {
    Broken(Violation),
    Fault(AdapterFault),
}

impl Row {
    /// Returns the first word in the name of a write.
    pub(crate) fn operation_name(&self) -> Option<&str> {
        self.name
            .split_once(" writes ")?
            .1
            .split([' ', '(', ','])
            .next()
    }
}

impl Trace {
    pub(crate) fn steps(&self) -> Vec<Step> {
        self.rows.iter().map(|it| it.step.clone()).collect()
    }

    pub(crate) fn history(&self) -> History {
        History {
            format: FORMAT,
            two_versions: self.has_two_versions,
            shows: self.unshown,
            steps: self.steps(),
        }
    }

    pub(crate) fn hazards(&self) -> Hazards {
        self.rows
            .iter()
            .flat_map(|it| &it.hazards)
            .copied()
            .collect()
    }

    pub(crate) const fn violation(&self) -> Option<&Violation> {
        let Some(Stop::Broken(violation)) = &self.stop else {
            return None;
        };
        Some(violation)
    }

    pub(crate) fn law(&self) -> Option<Law> {
        self.violation().map(|it| it.law)
    }

    pub(crate) fn has_crashed(&self) -> bool {
        matches!(self.law(), Some(Law::NoCrash | Law::NoHang))
    }

    pub(crate) fn fails_like(&self, other: &Self) -> bool {
        let Some((own, others)) = self.violation().zip(other.violation()) else {
            return false;
        };
        if own.law != others.law {
            return false;
        }

        // A text may equal a fixed word of a message, so both messages lose the same words.
        let texts = Vec::from_iter(self.texts().chain(other.texts()));
        Signature::of(own, &texts) == Signature::of(others, &texts)
    }

    fn texts(&self) -> impl Iterator<Item = &str> {
        self.rows.iter().filter_map(|row| match &row.step.action {
            Action::Write(write) => Some(write.text.as_str()),
            Action::Receive(_) | Action::Sync { .. } | Action::Restart { .. } => None,
        })
    }

    /// Returns the index of the first step at which two runs of one history differ.
    pub(crate) fn first_difference(&self, other: &Self) -> Option<usize> {
        let ending = |it: &Self| (it.rows.len(), it.law());
        let last = self.rows.len().min(other.rows.len()).saturating_sub(1);
        let mut pairs = self.rows.iter().zip(&other.rows);
        let first =
            pairs.position(|(one, other)| (&one.name, &one.read) != (&other.name, &other.read));
        first.or((ending(self) != ending(other)).then_some(last))
    }

    /// Turns a trace that ends in a fault of the adapter into an error.
    pub(crate) fn sound(self) -> Result<Self, Self> {
        match self.stop {
            Some(Stop::Fault(_)) => Err(self),
            Some(Stop::Broken(_)) | None => Ok(self),
        }
    }
}
