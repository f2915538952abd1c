//! The names under which release 0.1.3 has published the [dot ledger](crate::ledger).

use meshwork_sync::internals::WriterVerdict;
use serde::{Deserialize, Serialize};

use crate::copies::{LeafFork, UploadTags, rests_on_tags};
use crate::ledger::DotLedger;
use crate::message::SentChange;

/// The writers of a leaf, with the runs that have used their dots.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Claims(DotLedger);

/// The state of the dots of a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Claim {
    Free,
    /// The run of the change has used them.
    Own,
    Foreign,
    /// Their run is no longer recorded, or two runs have used them at once.
    Ambiguous,
    /// They are free, but the writer belongs to a clone.
    Cloned,
}

impl Claims {
    pub fn has_writer(&self, writer: u64) -> bool {
        self.0.has_writer(writer)
    }

    pub fn judge(&self, writer: u64, change: &SentChange) -> Claim {
        match self.0.judge(writer, change, &UploadTags::default()) {
            verdict if rests_on_tags(verdict) => Claim::Own,
            WriterVerdict::Continues => Claim::Free,
            WriterVerdict::Retries => Claim::Own,
            WriterVerdict::Forked(LeafFork::Clone) => Claim::Cloned,
            WriterVerdict::Forked(_) => Claim::Foreign,
            WriterVerdict::Unknown(_) => Claim::Ambiguous,
        }
    }

    pub fn claim(&mut self, writer: u64, change: &SentChange) {
        self.0.record(writer, change);
    }

    /// Adds the dots that another member has recorded concurrently, in any order.
    pub fn join(&mut self, other: Self) {
        self.0.join(other.0);
    }
}
