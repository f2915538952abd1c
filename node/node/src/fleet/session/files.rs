//! The terms under which a session takes the files of its device.

use std::sync::Arc;

use meshwork_leaf_core::Denial;
use meshwork_leaf_core::internals::{FileRequest, REPLACED_VERSIONS_MAX};

use super::{LeafSession, UNLIMITED};
use crate::fleet::file_receiver::FileReceiver;
use crate::fleet::records::{FILES, key_of};

impl LeafSession {
    /// Checks a request, and reviews the rights, which may end in the middle of a file.
    pub(in crate::fleet) async fn file_receiver(
        &mut self,
        request: &FileRequest,
    ) -> Result<FileReceiver, Denial> {
        let is_sound = match request {
            FileRequest::Offer { file, .. } => {
                file.key.check().is_ok() && file.replaces.len() <= REPLACED_VERSIONS_MAX
            }
            FileRequest::Piece { .. } | FileRequest::Cancel { .. } => true,
        };
        if !is_sound || self.device.is_none() {
            return Err(Denial::Malformed);
        }

        let reviewed = self.review().await?;
        let allowance = reviewed.ticket.and_then(|it| it.allowance);
        self.heard_ms = reviewed.welcome.wall_ms;
        Ok(FileReceiver {
            writer: self.writing(),
            counts: Arc::clone(&self.hub.counts),
            id: self.id,
            record: key_of(&format!("{}{FILES}", self.area), self.id),
            grants: reviewed.welcome.grants,
            allowance: allowance.unwrap_or(UNLIMITED),
            wall_ms: reviewed.welcome.wall_ms,
        })
    }
}
