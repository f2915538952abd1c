//! Checks that a member with a partial list neither receives nor stores facts about other customers.

use meshwork_sync::{Space, readable_records};

use super::network::Carried;
use super::violation::Violation;
use super::world::Inner;

/// Bytes that a machine must never get, and their meaning.
#[derive(Clone, Debug)]
pub(crate) struct Secret {
    pub(crate) meaning: String,
    pub(crate) bytes: Vec<u8>,
}

impl Inner {
    /// Checks a frame that has arrived.
    pub(crate) fn judge_secrets(&mut self, carried: &Carried) {
        let Carried {
            from, to, class, ..
        } = *carried;

        if let Some(secret) = self.secret_in(to, &carried.frame) {
            let first = carried.frame.get(..2).unwrap_or_default();
            let frame = format!("a {class:?} frame that begins with {first:02x?}");
            let message = format!("n{from} has told n{to} {secret}, in {frame}");
            self.violate(Violation::Client(message));
        }
    }

    /// Returns a secret on the disk of a machine.
    pub(crate) fn stored_secret(&self, machine: usize) -> Option<String> {
        let store = self.store(machine);
        let spaces = Space::ALL.into_iter();
        let mut records =
            spaces.flat_map(|it| readable_records(&*store, it, &[]).unwrap_or_default());

        records.find_map(|(key, value)| self.secret_in(machine, &[key, value].concat()))
    }

    fn secret_in(&self, machine: usize, bytes: &[u8]) -> Option<String> {
        let is_in = |it: &&Secret| bytes.windows(it.bytes.len()).any(|part| part == it.bytes);
        let secret = self.machines[machine].secrets.iter().find(is_in)?;
        Some(secret.meaning.clone())
    }
}
