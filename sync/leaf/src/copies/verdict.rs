//! The verdict on the writer of a change, and the outcome that the leaf gets for it.

use meshwork_sync::internals::WriterVerdict;

use crate::message::{Outcome, Refusal};

pub type LeafVerdict = WriterVerdict<LeafFork, LeafDoubt>;

/// The evidence that two stores share a writer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeafFork {
    /// Another run has used the dots of the change.
    OtherRun,
    /// A snapshot of the same run has used the dots for another change.
    OtherTag,
    /// The dots are unused, but an older writer of the leaf has continued.
    Clone,
}

/// The reason why a change cannot be told from a retry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeafDoubt {
    /// The run of the dots is no longer recorded, or two runs have used them at once.
    NoOwner,
    /// Two histories of the run have parted, possibly before this change.
    Parted,
    /// The store ends before the next recorded tag.
    Unproven,
}

/// Returns the outcome of a change that must not be merged, or `None` if it may be.
pub const fn outcome_of(verdict: LeafVerdict) -> Option<Outcome> {
    Some(match verdict {
        WriterVerdict::Continues | WriterVerdict::Retries => return None,
        WriterVerdict::Forked(LeafFork::OtherRun | LeafFork::OtherTag) => Outcome::Forked,
        WriterVerdict::Forked(LeafFork::Clone) => Outcome::Cloned,
        // Only the leaf knows whether it has ever sent the change.
        WriterVerdict::Unknown(LeafDoubt::NoOwner) => Outcome::Ambiguous,
        WriterVerdict::Unknown(LeafDoubt::Parted | LeafDoubt::Unproven) => {
            Outcome::Refused(Refusal::CopiedStore)
        }
    })
}

/// Whether the run of a change has used its dots before, so that the verdict rests on the tags.
pub const fn rests_on_tags(verdict: LeafVerdict) -> bool {
    matches!(
        verdict,
        WriterVerdict::Retries
            | WriterVerdict::Forked(LeafFork::OtherTag)
            | WriterVerdict::Unknown(LeafDoubt::Parted | LeafDoubt::Unproven)
    )
}
