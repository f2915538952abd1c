//! An archive in an S3-compatible bucket.

mod client;
mod credentials;
pub(crate) mod variables;
mod versions;
mod xml;

use std::collections::BTreeMap;
use std::path::Path;

use meshwork_base::locked::Locked;
use rusty_s3::Method;

use self::client::{BucketClient, BucketRequest};
use self::versions::OldVersions;
use super::storage::{ListedObject, ObjectStorage};
use crate::error::{BackupError, FailureKind};

pub(super) struct BucketStorage {
    client: BucketClient,
    /// Empty, or a path that ends with a slash.
    prefix: String,
    versions: OldVersions,
    replaced: Locked<ReplacedObjects>,
}

/// The objects that are overwritten every few seconds. Servers slow down with each version of an
/// object, and some accept at most 10,000.
#[derive(Default)]
struct ReplacedObjects {
    /// The last version of each object that this process has written.
    versions: BTreeMap<String, String>,
    /// Whether the rights of the key, or Object Lock, forbid the deletion of versions.
    is_forbidden: bool,
}

impl BucketStorage {
    /// Takes `bucket/path`, and the data folder. It reads no variable and contacts no server.
    pub(super) fn new(place: &str, folder: Option<&Path>) -> Result<Self, BackupError> {
        let (name, path) = place.split_once('/').unwrap_or((place, ""));
        if name.is_empty()
            || name.contains([':', '@'])
            || place.split('/').any(|it| it == "." || it == "..")
        {
            return Err(BackupError::new(
                FailureKind::Usage,
                "write a bucket as s3://bucket/path, and its server in AWS_ENDPOINT_URL",
            ));
        }
        let parts = path.split('/').filter(|part| !part.is_empty());
        Ok(Self {
            client: BucketClient::new(name, folder),
            prefix: parts.flat_map(|part| [part, "/"]).collect(),
            versions: OldVersions::default(),
            replaced: Locked::default(),
        })
    }

    fn request(&self, method: Method, path: &str) -> BucketRequest<'static> {
        BucketRequest::new(method, format!("{}{path}", self.prefix))
    }

    /// Sends a change, and returns the version that it has created in a bucket with versioning.
    fn change(&self, request: &BucketRequest<'_>) -> Result<Option<String>, BackupError> {
        let Some(answer) = self.client.send(request)? else {
            return Ok(None);
        };
        let headers = answer.headers();
        self.versions.observe(headers, &self.client, &self.prefix);

        let version = headers.get("x-amz-version-id");
        let version = version.and_then(|it| it.to_str().ok());
        // While versioning is suspended, this id names the present object.
        Ok(version.filter(|it| *it != "null").map(str::to_owned))
    }

    fn put_version(&self, path: &str, bytes: &[u8]) -> Result<Option<String>, BackupError> {
        self.change(&BucketRequest {
            body: Some(bytes),
            ..self.request(Method::Put, path)
        })
    }

    /// Reads the pages of a listing until it has at least `limit` objects.
    fn pages(
        &self,
        folder: &str,
        prefix: &str,
        after: &str,
        limit: usize,
    ) -> Result<Vec<ListedObject>, BackupError> {
        let folder = format!("{}{folder}/", self.prefix);
        let mut request = BucketRequest::new(Method::Get, String::new());
        request.query.extend([
            ("list-type", "2".to_owned()),
            ("encoding-type", "url".to_owned()),
            ("prefix", format!("{folder}{prefix}")),
            ("max-keys", limit.min(1_000).to_string()),
        ]);
        if !after.is_empty() {
            request
                .query
                .insert("start-after", format!("{folder}{after}"));
        }
        let mut listed = Vec::new();
        while listed.len() < limit {
            let page = self.client.send(&request)?.unwrap_or_default();
            let page = xml::listing(page.body()).map_err(|reason| self.client.not_s3(&reason))?;
            for object in page.contents {
                let written = object.last_modified;
                let written = written.ok_or_else(|| self.client.not_s3("it lists no times"))?;
                let name = object.key.strip_prefix(&folder);
                let name =
                    name.filter(|it| *it > after && it.starts_with(prefix) && !it.contains('/'));
                listed.extend(name.map(|name| ListedObject {
                    name: name.to_owned(),
                    written_ms: written.as_millisecond().try_into().unwrap_or(0),
                }));
            }
            let Some(token) = page.next_continuation_token else {
                break;
            };
            request.query.remove("start-after");
            request.query.remove("max-keys");
            if request.query.insert("continuation-token", token.clone()) == Some(token) {
                return Err(self.client.not_s3("it repeats a page of a listing"));
            }
        }
        Ok(listed)
    }
}

impl ObjectStorage for BucketStorage {
    fn create(&self) -> Result<(), BackupError> {
        Ok(())
    }

    fn put(&self, path: &str, bytes: &[u8]) -> Result<(), BackupError> {
        self.put_version(path, bytes).map(drop)
    }

    fn replace(&self, path: &str, bytes: &[u8]) -> Result<(), BackupError> {
        let Some(new) = self.put_version(path, bytes)? else {
            return Ok(());
        };
        let mut replaced = self.replaced.lock();
        let old = replaced.versions.insert(path.to_owned(), new.clone());
        let Some(old) = old.filter(|it| *it != new && !replaced.is_forbidden) else {
            return Ok(());
        };

        // A version that stays is left to the lifecycle rule of the bucket.
        let mut deletion = self.request(Method::Delete, path);
        deletion.query.insert("versionId", old);
        let failure = self.client.send(&deletion).err();
        replaced.is_forbidden = failure.is_some_and(|it| it.kind == FailureKind::Refused);
        Ok(())
    }

    fn get(&self, path: &str) -> Result<Option<Vec<u8>>, BackupError> {
        let answer = self.client.send(&self.request(Method::Get, path))?;
        Ok(answer.map(ureq::http::Response::into_body))
    }

    fn has(&self, path: &str) -> Result<bool, BackupError> {
        Ok(self
            .client
            .send(&self.request(Method::Head, path))?
            .is_some())
    }

    fn list(&self, folder: &str) -> Result<Vec<ListedObject>, BackupError> {
        self.pages(folder, "", "", usize::MAX)
    }

    fn list_after(
        &self,
        folder: &str,
        prefix: &str,
        after: &str,
        limit: usize,
    ) -> Result<Vec<String>, BackupError> {
        let listed = self.pages(folder, prefix, after, limit)?;
        let mut names: Vec<_> = listed.into_iter().map(|it| it.name).collect();
        names.sort_unstable();
        names.truncate(limit);
        Ok(names)
    }

    fn delete(&self, path: &str) -> Result<(), BackupError> {
        self.change(&self.request(Method::Delete, path)).map(drop)
    }

    fn warning(&self) -> Option<String> {
        self.versions.warning()
    }

    fn block_bytes(&self) -> u64 {
        0
    }
}
