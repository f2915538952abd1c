//! The messages with which two replicas compare the contents of equal versions.

use meshwork_dht::Partition;
use serde::{Deserialize, Serialize};

use crate::message::{Item, Message};

/// A step of such a comparison.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditMessage(pub(crate) AuditStep);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum AuditStep {
    /// The checksum of the sender's contents in a partition.
    Compare { partition: u16, sum: u64 },
    /// The fingerprints in the partition, which are omitted if the checksums are equal. `None` if
    /// the sender's copy is incomplete.
    Contents {
        partition: u16,
        keys: Option<Vec<Fingerprint>>,
    },
    /// The sender's state of a key that differs, which the receiver repairs.
    State(Item),
}

/// Hashes of a key with its version, and of the key with its whole state.
pub(crate) type Fingerprint = (u64, u64);

impl AuditMessage {
    pub(super) fn is_sound(&self) -> bool {
        match &self.0 {
            AuditStep::Compare { partition, .. } | AuditStep::Contents { partition, .. } => {
                Partition::new(*partition).is_some()
            }
            AuditStep::State(item) => item.key.check().is_ok(),
        }
    }
}

impl From<AuditStep> for Message {
    fn from(step: AuditStep) -> Self {
        Self::Audit(AuditMessage(step))
    }
}
