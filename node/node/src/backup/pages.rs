//! Fetches pages from one replica, in a size that suits the line.

use std::mem::take;
use std::time::Duration;

use meshwork_crdt::CausalContext;
use meshwork_dht::Partitions;
use meshwork_membership::NodeId;
use meshwork_sync::{
    ExportOf, ExportPage, ExportQuestion, Found, Item, Key, Level, PartitionSet, ReadError,
};
use serde::{Deserialize, Serialize};

use crate::copies::uses::CONTENT;
use crate::driver::NodeRequest;
use crate::mesh::{Mesh, Options, RequestError};

pub(crate) type ExportResult<T> = Result<T, RequestError<ReadError>>;

/// The options of each request. The loss of a connection ends a request earlier.
pub(super) const PATIENT: Options = Options {
    level: Level::Any,
    timeout: meshwork_sync::Silence::of_secs(60),
};

/// The size of the next page in bytes.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct PageSize(u32);

/// The smallest page takes 8 s at 64 kbit/s.
const PAGE_BYTES_MIN: u32 = 64 << 10;
pub(super) const PAGE_BYTES_MAX: u32 = 1 << 20;
/// Pages grow while they take less time than this.
const PAGE_TIME: Duration = Duration::from_secs(2);

impl Default for PageSize {
    fn default() -> Self {
        Self(PAGE_BYTES_MIN)
    }
}

/// Whether a backup contains the keys of a namespace. A restore derives the references to contents
/// from the files.
pub(super) fn is_saved(namespace: &str) -> bool {
    namespace != CONTENT
}

impl Mesh {
    pub(super) async fn export_sources(&self) -> ExportResult<Vec<(NodeId, Partitions)>> {
        let sources = self.call(|node, _| node.replication().export_sources());
        sources.await.ok_or(RequestError::Stopped)
    }

    /// Fetches a page and its objects. Returns `None` if the source cannot deliver them.
    pub(crate) async fn export_page(
        &self,
        (source, partitions): (NodeId, &Partitions),
        of: ExportOf,
        size: &mut PageSize,
    ) -> Option<(ExportPage, Vec<Item>)> {
        let question = ExportQuestion {
            partitions: PartitionSet::of(partitions),
            of,
            bytes_max: size.0,
        };
        let request = |timeout, answer| NodeRequest::Export {
            question: (source, question.clone()),
            timeout,
            answer,
        };
        let now = || self.call(|_, clock| clock.now);
        let began = now().await?;
        let mut page = self.ask_patiently(PATIENT.timeout, request).await?.ok()?;
        size.0 = match now().await?.since(began) < PAGE_TIME {
            true if page.has_more => size.0.saturating_mul(4).min(PAGE_BYTES_MAX),
            true => size.0,
            false => (size.0 / 2).max(PAGE_BYTES_MIN),
        };
        let mut items = Vec::with_capacity(page.objects.len());
        for (key, object) in take(&mut page.objects) {
            if is_saved(key.namespace()) {
                let object = match object.is_empty() {
                    true => self.read_state(&key).await.ok()?.object.encode(),
                    false => object.into_vec(),
                };
                items.push(Item { key, object });
            }
        }
        Some((*page, items))
    }

    pub(crate) async fn read_state(&self, key: &Key) -> ExportResult<Found> {
        self.read_stored(key, CausalContext::new(), PATIENT, usize::MAX)
            .await
    }
}
