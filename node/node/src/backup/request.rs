//! The requests by which the crate `meshwork-backup` saves and restores the state of a node.

use meshwork_store::content::ContentId;
use meshwork_sync::{Item, Key, ReadError, SeenRecord};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::changes::{ChangeCursor, export_changes};
use super::contents::{expect_contents, missing_contents};
use super::import::{ImportError, RestoreMode, import_seen, import_states};
use super::last_saved::LastSaved;
use super::pages::ExportResult;
use super::records::{MeshRecords, export_records, import_records};
use super::rewrite::{
    SavedSettings, claim_again, read_state, reserve_claims, take_turn, write_turn,
};
use super::scan::{ScanPosition, export_states};
use crate::mesh::{Mesh, RequestError};

/// The order of the variants is the format.
#[derive(Debug, Serialize, Deserialize)]
pub enum BackupRequest {
    ExportRecords,
    ExportStates(Box<ScanPosition>),
    ExportChanges(ChangeCursor),
    ImportRecords(Box<MeshRecords>, RestoreMode),
    ImportStates(Vec<Item>, RestoreMode),
    ImportSeen(Vec<SeenRecord>),
    MissingContents(Vec<ContentId>),
    KeepOnlyDocument(Key),
    Testify(Vec<u8>),
    NoteSaved(u64),
    TakeTurn(u64),
    EndTurn(u64),
    ReadState(Key),
    ReserveClaims(String),
    Claim(Key, Vec<u8>),
    SetNamespace(String, SavedSettings),
    ExpectContents(Vec<ContentId>),
}

/// The first byte of stored parts, of answers, and of the requests that saving needs.
pub(crate) const VERSION: u8 = 1;

/// The first byte of the requests that only a restore sends. It also stands for the form of their
/// answers. Releases 0.2.0 and 0.3.0 both send 1, but expect different answers, so a node serves
/// neither. The program's transport relies on version 2 having the form of release 0.3.0.
const RESTORE_VERSION: u8 = 2;

/// Encodes an answer or a part of a backup.
pub fn encode(value: &impl Serialize) -> Vec<u8> {
    postcard::serialize_with_flavor(value, vec![VERSION])
        .expect("encoding into a growing vector cannot fail")
}

/// Decodes the result of [`encode`].
#[must_use]
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Option<T> {
    postcard::from_bytes(bytes.strip_prefix(&[VERSION])?).ok()
}

impl BackupRequest {
    /// Encodes the request for a node in another process.
    #[must_use]
    pub fn to_bytes(&self) -> Vec<u8> {
        postcard::serialize_with_flavor(self, vec![self.version()])
            .expect("encoding into a growing vector cannot fail")
    }

    /// Decodes a request, unless its sender would misread the answer.
    #[must_use]
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let (version, body) = bytes.split_first()?;
        let request: Self = postcard::from_bytes(body).ok()?;
        (request.version() == *version).then_some(request)
    }

    /// Saving has a number of its own, so that a running backup survives the upgrade of its node.
    const fn version(&self) -> u8 {
        match self {
            Self::ExportRecords
            | Self::ExportStates(_)
            | Self::ExportChanges(_)
            | Self::Testify(_)
            | Self::NoteSaved(_) => VERSION,
            Self::ImportRecords(..)
            | Self::ImportStates(..)
            | Self::ImportSeen(_)
            | Self::MissingContents(_)
            | Self::KeepOnlyDocument(_)
            | Self::TakeTurn(_)
            | Self::EndTurn(_)
            | Self::ReadState(_)
            | Self::ReserveClaims(_)
            | Self::Claim(..)
            | Self::SetNamespace(..)
            | Self::ExpectContents(_) => RESTORE_VERSION,
        }
    }

    /// Carries out the request, and returns the encoded result.
    pub async fn answer(self, mesh: &Mesh) -> ExportResult<Vec<u8>> {
        let allowed = mesh.check_unlimited().await;
        allowed.map_err(|may| ReadError::NotAllowed { may })?;
        let answer = match self {
            Self::ExportRecords => export_records(mesh).await.as_ref().map(encode),
            Self::ExportStates(at) => Some(encode(&export_states(mesh, *at).await?)),
            Self::ExportChanges(since) => Some(encode(&export_changes(mesh, since).await?)),
            Self::ImportRecords(saved, mode) => import_records(mesh, *saved, mode)
                .await
                .as_ref()
                .map(encode),
            Self::ImportStates(items, mode) => {
                Some(encode(&import_states(mesh, items, mode).await))
            }
            Self::Testify(position) => super::testimony::testify(mesh, position)
                .await
                .as_ref()
                .map(encode),
            Self::NoteSaved(at_ms) => LastSaved {
                at_ms,
                is_followed: false,
            }
            .publish(mesh)
            .await
            .as_ref()
            .map(encode),
            Self::TakeTurn(run) => Some(encode(&Box::pin(take_turn(mesh, run)).await)),
            Self::EndTurn(run) => {
                write_turn(mesh, run, None).await;
                Some(encode(&()))
            }
            Self::ReadState(key) => Some(encode(&read_state(mesh, key).await)),
            Self::ReserveClaims(name) => Some(encode(
                &reserve_claims(mesh, &name).await.map_err(ImportError::from),
            )),
            Self::Claim(key, value) => Some(encode(&claim_again(mesh, &key, value).await)),
            Self::SetNamespace(name, settings) => Some(encode(&settings.set(mesh, &name).await)),
            Self::ImportSeen(seen) => import_seen(mesh, seen).await.as_ref().map(encode),
            Self::MissingContents(wanted) => Some(encode(&missing_contents(mesh, wanted).await)),
            Self::ExpectContents(wanted) => Some(encode(&expect_contents(mesh, wanted).await)),
            Self::KeepOnlyDocument(key) => Some(encode(&mesh.keep_only_document(key).await)),
        };
        answer.ok_or(RequestError::Stopped)
    }
}

#[cfg(test)]
mod tests {
    use meshwork_test_formats::pin_format;

    use super::*;
    use crate::internals::backup::{
        ChangePage, ImportedKey, ImportedRecords, RestoreTurn, StatePage, StorePosition,
    };

    pin_format!(
        backup_exports,
        VERSION,
        [MeshRecords, StatePage, ChangePage, StorePosition]
    );
    pin_format!(
        backup_imports,
        RESTORE_VERSION,
        [BackupRequest, ImportedRecords, Result<ImportedKey, ImportError>, RestoreTurn]
    );

    #[test]
    fn another_release_saves_but_does_not_restore() {
        // Releases 0.2.0 and 0.3.0 pass each request through `encode` and `decode`.
        let export = BackupRequest::ExportRecords;
        assert!(BackupRequest::from_bytes(&encode(&export)).is_some());
        assert!(decode::<BackupRequest>(&export.to_bytes()).is_some());

        let import = BackupRequest::ImportStates(Vec::new(), RestoreMode::GoBack);
        assert!(BackupRequest::from_bytes(&import.to_bytes()).is_some());
        assert!(BackupRequest::from_bytes(&encode(&import)).is_none());
        assert!(decode::<BackupRequest>(&import.to_bytes()).is_none());
    }
}
