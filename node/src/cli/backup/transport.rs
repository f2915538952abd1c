//! The transport of backups over the HTTP API.

use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use data_encoding::HEXLOWER;
use meshwork::internals::doors::answers::node::NodeReport;
use meshwork::internals::doors::answers::strong::AgreedRevision;
use meshwork::internals::doors::http::op_to_json;
use meshwork::strong::{STRONG_TIMEOUT, StrongStatus};
use meshwork_backup::internals::{BackupTransport, over_transport};
use meshwork_backup::{BackupError, BackupNode, FailureKind, RestoreMode};
use meshwork_base::locked::Locked;
use meshwork_crdt::Op;
use meshwork_node::internals::backup::{ArchiveProgress, BackupRequest, encode};
use meshwork_node::internals::strong::MergedStrong;
use meshwork_node::internals::values::Question;
use meshwork_store::content::ContentId;
use meshwork_sync::{Key, Level, Lifetime};
use serde_json::{Value as Json, json};

use crate::cli::api_path::ApiPath;
use crate::cli::client::NodeClient;
use crate::cli::exit::{Exit, Failure};
use crate::cli::key::Reach;
use crate::cli::strong_backup;

struct HttpTransport {
    folder: PathBuf,
    client: Locked<Arc<NodeClient>>,
    /// Release 0.3.0 has the restore requests of version 2, but expects the number 1 before them.
    is_release_0_3: AtomicBool,
}

/// The timeout of requests for single keys.
pub(super) const REACH: Reach = Reach {
    level: None,
    timeout: Duration::from_secs(30),
};
/// The time for a page. The node gives up on each member after a minute.
const PATIENCE: Duration = Duration::from_mins(10);

/// Finds the node that runs on a data folder.
pub(super) fn connect(folder: &Path) -> Result<BackupNode, Failure> {
    let client = Locked::new(Arc::new(NodeClient::open(folder)?));
    Ok(over_transport(
        folder,
        Arc::new(HttpTransport {
            folder: folder.to_owned(),
            client,
            is_release_0_3: AtomicBool::new(false),
        }),
    ))
}

impl HttpTransport {
    fn client(&self) -> Arc<NodeClient> {
        Arc::clone(&self.client.lock())
    }

    fn send(&self, request: &BackupRequest) -> Result<Vec<u8>, Failure> {
        let body = if self.is_release_0_3.load(Ordering::Relaxed) {
            encode(request)
        } else {
            request.to_bytes()
        };

        let path = ApiPath::from("backup/state").patient(PATIENCE);
        match self.client().post_bytes(path, &body) {
            Err(failure) if failure.exit == Exit::NotFound => Ok(Vec::new()),
            answer => answer,
        }
    }

    /// Repeats a request that the node could not decode, if its release has the same requests.
    fn send_to_other_release(&self, request: &BackupRequest) -> Result<Vec<u8>, BackupError> {
        let (_, release) = self.identity()?;
        if !release.starts_with("0.3.") {
            let own = env!("CARGO_PKG_VERSION");
            let message = format!("the node runs release {release}, and this program {own}");
            let hint = "use the node's program, or restart the node with this program";
            return Err(Failure::new(Exit::Refused, message).hint(hint).into());
        }

        self.is_release_0_3.store(true, Ordering::Relaxed);
        Ok(self.send(request)?)
    }
}

impl BackupTransport for HttpTransport {
    fn reconnect(&self) -> Result<(), BackupError> {
        *self.client.lock() = Arc::new(NodeClient::open(&self.folder)?);

        // The node may have returned with a newer release.
        self.is_release_0_3.store(false, Ordering::Relaxed);
        Ok(())
    }

    fn identity(&self) -> Result<(String, String), BackupError> {
        let NodeReport { id, version, .. } = self.client().get("status")?;
        Ok((id, version))
    }

    fn call(&self, request: BackupRequest) -> Result<Vec<u8>, BackupError> {
        match self.send(&request) {
            Err(failure) if failure.code.as_deref() == Some("bad_body") => {
                self.send_to_other_release(&request)
            }
            answer => Ok(answer?),
        }
    }

    fn write(
        &self,
        key: &Key,
        change: Vec<Question>,
        lifetime: Option<Lifetime>,
        level: Level,
    ) -> Result<(), BackupError> {
        let expires_ms = lifetime.map_or_else(|| "never".to_owned(), |it| it.ms().to_string());
        let post = |path: ApiPath, body: &[u8]| {
            let path = path
                .with("expires_ms", &expires_ms)
                .with("level", level.to_string());
            Ok(self.client().post_bytes(path, body).map(drop)?)
        };
        if let [Question::Do(Op::Chunk(chunk))] = change.as_slice() {
            return post(REACH.path_below(key, "chunks"), chunk);
        }
        let ops = change.into_iter().map(|question| match question {
            Question::Do(op) => op_to_json(op),
            Question::Beside(op) => Some(json!({"op": "beside", "then": op_to_json(op)?})),
            Question::MergeOver(..) | Question::Take(_) | Question::Expect(..) => None,
        });
        let unknown = || {
            BackupError::new(
                FailureKind::Refused,
                "the HTTP API cannot write a value of this type",
            )
        };
        post(
            REACH.path("keys", key),
            ops.collect::<Option<Json>>()
                .ok_or_else(unknown)?
                .to_string()
                .as_bytes(),
        )
    }

    fn read_content(&self, content: ContentId) -> Result<Box<dyn Read>, BackupError> {
        Ok(Box::new(self.client().stream(content_path(content))?))
    }

    fn write_content(&self, content: ContentId, from: &mut dyn Read) -> Result<(), BackupError> {
        Ok(self
            .client()
            .put_content::<Json>(content_path(content), "", (from, content.bytes))
            .map(drop)?)
    }

    fn strong_status(&self) -> Result<StrongStatus, BackupError> {
        Ok(self.client().get("strong/status")?)
    }

    fn strong_revision(&self) -> Result<u64, BackupError> {
        let AgreedRevision { revision } = self
            .client()
            .get(ApiPath::from("strong/revision").patient(STRONG_TIMEOUT))?;
        Ok(revision)
    }

    fn export_strong(&self) -> Result<Vec<u8>, BackupError> {
        Ok(strong_backup::fetch(&self.client())?)
    }

    fn merge_strong(
        &self,
        state: &[u8],
        mode: RestoreMode,
        saved_ms: Option<u64>,
    ) -> Result<MergedStrong, BackupError> {
        let mode = match mode {
            RestoreMode::DryRun => "dry_run",
            RestoreMode::Merge => "add",
            RestoreMode::GoBack => "replace",
        };
        let path = ApiPath::from("strong/merge")
            .with("mode", mode)
            .with_some("saved_ms", saved_ms.map(|it| it.to_string()));
        Ok(self.client().upload(path, state, state.len() as u64)?)
    }

    fn report(&self, progress: ArchiveProgress) -> Result<(), BackupError> {
        Ok(self
            .client()
            .post::<Json>("archives", &serde_json::to_value(progress)?)
            .map(drop)?)
    }
}

fn content_path(content: ContentId) -> ApiPath {
    ApiPath::from("backup/content")
        .with("hash", HEXLOWER.encode(&content.root))
        .with("bytes", content.bytes.to_string())
}
