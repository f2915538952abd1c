//! The keys that have lost their older parts despite a renewal, for `status` and `doctor`.

use crate::io::Io;
use crate::key::Key;
use crate::output::Output;
use crate::records::{self, meta};
use crate::store::{Space, Store};

const KEYS_MAX: usize = 100;
const REPORTED_MS: u64 = 7 * 86_400_000;

/// The latest keys, each with the time of its report.
#[derive(Debug)]
pub(crate) struct LateRenewals(Vec<(u64, Key)>);

impl LateRenewals {
    pub(crate) fn restore(store: &dyn Store) -> Self {
        let record = store.get(Space::Meta, meta::LATE_RENEWALS).ok().flatten();
        Self(
            record
                .and_then(|it| records::decode(&it).ok())
                .unwrap_or_default(),
        )
    }

    /// Records the key of an [`Output::LateRenewal`] with the open batch, and passes the output on.
    pub(crate) fn report(&mut self, loss: Output, io: &mut Io) {
        if let Output::LateRenewal { key, .. } = &loss {
            self.0.retain(|it| it.1 != *key);
            self.0.insert(0, (io.day_ms(), key.clone()));
            self.0.truncate(KEYS_MAX);
            io.put_meta(meta::LATE_RENEWALS.to_vec(), records::encode(&self.0));
        }
        io.output(loss);
    }

    /// Removes the names of erased keys with the open batch.
    pub(crate) fn erase(&mut self, is_erased: impl Fn(&Key) -> bool, io: &mut Io) {
        if self.0.extract_if(.., |it| is_erased(&it.1)).count() > 0 {
            io.put_meta(meta::LATE_RENEWALS.to_vec(), records::encode(&self.0));
        }
    }

    pub(crate) fn recent(&self, day_ms: u64) -> impl Iterator<Item = &Key> {
        let recent = self
            .0
            .iter()
            .filter(move |it| day_ms.saturating_sub(it.0) < REPORTED_MS);
        recent.map(|it| &it.1)
    }
}
