//! The backup that a leader holds in memory while a client fetches it.

use std::time::Duration;

use meshwork_membership::Time;
use meshwork_sync::LinkFlows;

use super::group::Group;
use super::leader::Asker;
use super::message::Finding;

/// Holds at most one backup, because it is as large as the state.
#[derive(Debug, Default)]
pub(crate) struct Backups {
    held: Option<Held>,
}

#[derive(Debug)]
struct Held {
    /// The client that fetches the backup, identified by its first request.
    by: Asker,
    bytes: Vec<u8>,
    until: Time,
    /// The time of the latest request.
    asked: Time,
    /// Whether the client has requested the last part. Another client may then replace the backup.
    /// It stays in memory for a while, because the reply may be lost.
    fetched: bool,
}

/// Time after the last request for a part for which a backup is held.
const HELD_FOR: Duration = Duration::from_secs(10);

/// Maximum size of a part of a backup, in bytes.
pub const PART_BYTES: usize = 256 << 10;

impl Backups {
    /// Creates a backup of the current state. Returns `None` if another client is fetching a
    /// backup.
    pub(crate) fn begin(&mut self, now: Time, asker: Asker, group: &Group) -> Option<Finding> {
        let of_another = |held: &Held| held.by != asker && held.until > now && !held.fetched;
        if self.held.as_ref().is_some_and(of_another) {
            return None;
        }
        // The previous backup goes first, so that two of them are never in memory.
        self.held = None;
        let bytes = group.state().backup(group.log().head.group);
        let begun = Finding::Backup {
            backup: asker.1,
            bytes: bytes.len() as u64,
        };
        self.held = Some(Held {
            by: asker,
            bytes,
            until: now + HELD_FOR,
            asked: now,
            fetched: false,
        });
        Some(begun)
    }

    /// Returns a part of a backup. The part is empty if no such backup is held for this client.
    pub(crate) fn part(&mut self, now: Time, asker: Asker, backup: u64, part: u32) -> Finding {
        let of_asker = |held: &&mut Held| held.by == (asker.0, backup);
        let Some(held) = self.held.as_mut().filter(of_asker) else {
            return Finding::BackupPart { bytes: Vec::new() };
        };
        (held.asked, held.until) = (now, now + HELD_FOR);
        let mut parts = held.bytes.chunks(PART_BYTES);
        let count = parts.len();
        let part = usize::try_from(part).unwrap_or(usize::MAX);
        held.fetched |= part.saturating_add(1) >= count;
        let part = parts.nth(part);
        Finding::BackupPart {
            bytes: part.unwrap_or_default().to_vec(),
        }
    }

    /// Drops the backup if its parts are no longer being fetched.
    pub(crate) fn handle_timeout(&mut self, now: Time, flows: &LinkFlows) {
        if let Some(held) = &mut self.held {
            // The client asks again after each part, so a much longer backlog is other traffic.
            let flow = flows.of(&held.by.0);
            let longest = Duration::from_secs(16 * PART_BYTES as u64 / flow.send_rate.max(1_000));
            held.until = held
                .until
                .max(flow.sending_at.min(held.asked + longest) + HELD_FOR);
        }
        self.held.take_if(|held| held.until <= now);
    }

    pub(crate) fn poll_timeout(&self) -> Option<Time> {
        self.held.as_ref().map(|held| held.until)
    }
}
