//! Detects a bucket in which a deletion frees no space.

use std::time::{Duration, Instant};

use meshwork_base::locked::Locked;
use ureq::http::HeaderMap;

use super::client::BucketClient;
use super::xml::element;

/// The known facts about the old versions of objects.
#[derive(Default)]
pub(super) struct OldVersions(Locked<Versioning>);

#[derive(Default)]
struct Versioning {
    checked: Option<Instant>,
    is_enabled: bool,
    /// Unknown until the lifecycle rules have been requested.
    has_expiry: Option<bool>,
}

impl OldVersions {
    /// Takes the answer to a change. If it names a version, reads the bucket's configuration.
    pub(super) fn observe(&self, answer: &HeaderMap, client: &BucketClient, prefix: &str) {
        let version = answer.get("x-amz-version-id");
        let mut known = self.0.lock();
        if version.is_some_and(|it| it == "null") {
            known.is_enabled = false;
            return;
        }
        // Some servers name versions without keeping them, so only a delete marker is proof.
        known.is_enabled |= answer
            .get("x-amz-delete-marker")
            .is_some_and(|it| it == "true");
        let is_due = known.checked.is_none_or(|at| at.elapsed() > CHECK_PERIOD);
        if !is_due || version.is_none() && !known.is_enabled {
            return;
        }
        known.checked = Some(Instant::now());
        drop(known);
        let [versioning, lifecycle] =
            ["versioning", "lifecycle"].map(|name| client.configuration(name));
        let mut known = self.0.lock();
        known.is_enabled |= element(&versioning, "Status") == "Enabled";
        known.has_expiry = Some(lifecycle.split("<Rule>").any(|rule| {
            element(rule, "Status") == "Enabled"
                && rule.contains("<NoncurrentVersionExpiration>")
                && prefix.starts_with(element(rule, "Prefix"))
                && !["<Tag>", "<ObjectSize", "<NewerNoncurrent"]
                    .iter()
                    .any(|filter| rule.contains(filter))
        }));
    }

    pub(super) fn warning(&self) -> Option<String> {
        let known = self.0.lock();
        (known.is_enabled && known.has_expiry == Some(false)).then(|| {
            "the bucket keeps old versions, so pruning frees no space and erased data stays: add \
             a lifecycle rule that expires them, and let the key read it (docs/buckets.md)"
                .to_owned()
        })
    }
}

const CHECK_PERIOD: Duration = Duration::from_mins(10);
