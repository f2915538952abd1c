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

/// The first byte of each encoding.
const VERSION: u8 = 1;

/// Encodes a request, an answer or a part of a backup.
pub fn encode(value: &impl Serialize) -> Vec<u8> {
    postcard::to_extend(value, vec![VERSION]).expect("encoding into a growing vector cannot fail")
}

/// Decodes the result of [`encode`].
#[must_use]
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Option<T> {
    postcard::from_bytes(bytes.strip_prefix(&[VERSION])?).ok()
}

impl BackupRequest {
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
