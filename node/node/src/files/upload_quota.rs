//! Checks the content of a file against the quotas while it arrives.

use meshwork_crdt::CausalContext;
use meshwork_store::file_value::FileValue;
use meshwork_sync::Key;
use meshwork_sync::internals::PendingData;

use super::error::FileError;
use crate::mesh::{Mesh, Options};

/// The quotas of one upload.
#[derive(Debug)]
pub(super) struct UploadQuota {
    mesh: Mesh,
    key: Key,
    /// The bytes that this request has added.
    added: u64,
    /// The length of the file that the upload replaces. It is only read if a new file does not fit.
    replaced: Option<u64>,
}

impl UploadQuota {
    pub(super) fn new(mesh: &Mesh, key: &Key) -> Self {
        Self {
            mesh: mesh.clone(),
            key: key.clone(),
            added: 0,
            replaced: None,
        }
    }

    /// Admits the next piece of an upload, of which earlier requests have sent `begun` bytes.
    pub(super) async fn admit(&mut self, begun: u64, piece: usize) -> Result<(), FileError> {
        self.added += piece as u64;
        let verdict = self.judge(begun, piece).await;
        if verdict.is_ok() || self.replaced.is_some() {
            return verdict;
        }
        let found = self
            .mesh
            .read(&self.key, CausalContext::new(), Options::default())
            .await;
        let object = found.map(|it| it.object).unwrap_or_default();
        let latest = object.as_register().and_then(|it| it.latest());
        self.replaced = latest.map(|it| FileValue::decode(&self.key, it).map_or(0, |it| it.bytes));
        self.judge(begun, piece).await
    }

    async fn judge(&self, begun: u64, piece: usize) -> Result<(), FileError> {
        let bytes = signed(begun.saturating_add(self.added)) - signed(self.replaced.unwrap_or(0));
        let data = PendingData {
            growth: [bytes, self.replaced.is_none().into()],
            charged: signed(piece as u64),
            uploads: self.mesh.upload_sizes(),
        };
        Ok(self.mesh.judge_pending(&self.key, data).await?)
    }

    /// Ends the upload. From now on, the write of the file counts for its content.
    pub(super) async fn finish(self) -> Result<(), FileError> {
        let refund = PendingData {
            charged: -signed(self.added),
            ..PendingData::default()
        };
        Ok(self.mesh.judge_pending(&self.key, refund).await?)
    }
}

fn signed(bytes: u64) -> i64 {
    bytes.try_into().unwrap_or(i64::MAX)
}
