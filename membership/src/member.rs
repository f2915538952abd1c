//! The information that a node has about a member.

use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::message::INCARNATION_MAX;
use crate::{Meta, NodeId, Time};

/// The state of a member.
///
/// At the same incarnation, a later state in this list wins over an earlier one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum State {
    /// The member answers probes, or was not probed yet.
    Alive,
    /// The member did not answer a probe, and still has time to refute. It keeps its partitions.
    Suspect,
    /// The member did not refute in time. It keeps its partitions until it expires, and is probed
    /// from time to time.
    Down,
    /// The member has left the mesh.
    Left,
}

impl State {
    /// Returns whether the member is probed, receives news, and is counted, which applies to
    /// `Alive` and `Suspect`.
    #[must_use]
    pub const fn is_live(self) -> bool {
        matches!(self, Self::Alive | Self::Suspect)
    }
}

/// A member of the mesh, as this node sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Member {
    /// The id of the member.
    pub id: NodeId,
    /// The version of the member's claims about itself. Only the member raises it.
    pub incarnation: u64,
    /// The state of the member.
    pub state: State,
    /// The metadata that the member has published.
    pub meta: Meta,
    /// When this node changed the member to this state.
    pub since: Time,
}

/// A member as stored on disk, so that a restarted node finds the mesh again without help.
///
/// The node also stores an entry about itself. Its incarnation plus one is the lowest one to start
/// with.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Remembered {
    /// The id of the member.
    pub id: NodeId,
    /// The incarnation of the member.
    pub incarnation: u64,
    /// The state of the member. `Suspect` is stored as `Alive`.
    pub state: State,
    /// For a `Down` or `Left` member: how much of
    /// [`Config::forget_after`](crate::Config::forget_after) had passed, in whole seconds.
    pub gone_for: Duration,
    /// The metadata that the member had published.
    pub meta: Meta,
}

impl Remembered {
    /// Encodes the entry for the disk, as a version byte and the fields.
    ///
    /// It takes at most about 1.3 kB.
    #[must_use]
    #[expect(clippy::missing_panics_doc, reason = "no value can make it panic")]
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = vec![REMEMBERED_VERSION];
        bytes.extend(postcard::to_vec(self).expect("its fields have known lengths"));
        bytes
    }

    /// Decodes an entry that [`Remembered::encode`] has written.
    ///
    /// # Errors
    /// The entry is damaged, or a newer version wrote it. The driver should delete the entry and
    /// continue.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeRemembered> {
        let (version, rest) = bytes.split_first().ok_or(DecodeRemembered::Malformed)?;
        if *version != REMEMBERED_VERSION {
            return Err(DecodeRemembered::Version { version: *version });
        }
        let (value, rest) = postcard::take_from_bytes::<Self>(rest)
            .map_err(|_malformed| DecodeRemembered::Malformed)?;
        let valid = value.incarnation <= INCARNATION_MAX && value.meta.check().is_ok();
        if !rest.is_empty() || !valid {
            return Err(DecodeRemembered::Malformed);
        }
        Ok(value)
    }
}

/// A stored member cannot be read.
///
/// Either the disk has damaged it, or a newer release wrote it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum DecodeRemembered {
    /// An unknown version wrote the entry.
    #[error("version {version} is not known")]
    Version {
        /// The version byte.
        version: u8,
    },
    /// The entry is malformed.
    #[error("malformed")]
    Malformed,
}

const REMEMBERED_VERSION: u8 = 1;

#[cfg(test)]
meshwork_test_formats::pin_format!(remembered_members, REMEMBERED_VERSION, [Remembered]);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn remembered_round_trips_and_damage_is_refused() {
        let value = Remembered {
            id: NodeId::from_bytes([7; 32]),
            incarnation: 3,
            state: State::Down,
            gone_for: Duration::from_secs(90),
            meta: Meta {
                weight: 1,
                ..Meta::default()
            },
        };
        let bytes = value.encode();
        assert_eq!(Remembered::decode(&bytes), Ok(value));
        for end in 0..bytes.len() {
            assert!(Remembered::decode(&bytes[..end]).is_err());
        }
        let newer = [&[2], &bytes[1..]].concat();
        assert_eq!(
            Remembered::decode(&newer),
            Err(DecodeRemembered::Version { version: 2 })
        );
    }
}
