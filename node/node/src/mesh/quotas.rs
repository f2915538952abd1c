//! The quotas on stored data. The replication engine counts the usage, and judges each write.
#![allow(clippy::missing_errors_doc, reason = "internal")]

use std::time::Duration;

use meshwork_sync::internals::{self as engine, AccountUsage, Author, PendingData, QuotaRule};
use meshwork_sync::{Key, SetNamespace, WriteError};

use super::{Mesh, RequestError};
use crate::driver::limits::shares::PoolPermit;

/// A request waits for a count of the usage in this many pauses.
const LOOKS_MAX: usize = 100;
const LOOK_EVERY: Duration = Duration::from_millis(30);

impl Mesh {
    /// Returns a handle for writes that were judged before: copies, and parts of a checked transaction.
    pub(crate) fn admitted(&self) -> Self {
        Self {
            is_admitted: true,
            writer: super::schemas::SchemaWriter::Judged,
            ..self.clone()
        }
    }

    pub(crate) fn author(&self) -> Author {
        match self.is_admitted {
            true => Author::Admitted,
            false => self.user.clone().map_or(Author::Program, Author::User),
        }
    }

    pub(crate) async fn judge_pending(
        &self,
        key: &Key,
        data: PendingData,
    ) -> Result<(), RequestError<WriteError>> {
        loop {
            let (author, asked, data) = (self.author(), key.clone(), data.clone());
            let verdict = self.call(move |node, _| {
                engine::judge_pending(node.replication_mut(), &author, &asked, &data)
            });
            let Err(over) = verdict.await.ok_or(RequestError::Stopped)? else {
                return Ok(());
            };

            let error = WriteError::from(over);
            if !self.make_room(key, &error).await {
                return Err(error.into());
            }
        }
    }

    /// The key and the size of each unfinished upload on this node.
    pub(crate) fn upload_sizes(&self) -> Vec<(Key, u64)> {
        let uploads = self
            .running
            .contents
            .iter()
            .flat_map(|it| it.uploads().list());
        uploads.filter_map(|it| Some((it.key?, it.bytes))).collect()
    }
}

/// Checks a new claim of a user, which no ordinary write stores.
pub async fn admit_item(
    mesh: &Mesh,
    key: &Key,
    bytes: usize,
) -> Result<(), RequestError<WriteError>> {
    if mesh.user.is_none() {
        return Ok(());
    }
    let charged = i64::try_from(bytes + key.name().len() + ITEM_BYTES).unwrap_or(i64::MAX);
    let data = PendingData {
        growth: [charged, 1],
        charged,
        uploads: Vec::new(),
    };
    mesh.judge_pending(key, data).await
}

/// The space that such an item takes in addition to its name and its value.
const ITEM_BYTES: usize = 200;

/// Returns a handle without quotas for a move that stays within its accounts, because the copy
/// precedes the deletion. Keep the permit until the move has ended.
pub async fn admit_move(mesh: &Mesh, keys: [Key; 2]) -> Option<(Mesh, PoolPermit)> {
    let turn = mesh
        .running
        .limits
        .moves
        .try_take(mesh.user.as_deref())
        .ok()?;

    loop {
        let (author, asked) = (mesh.author(), keys.clone());
        let verdict =
            mesh.call(move |node, _| engine::judge_move(node.replication_mut(), &author, &asked));
        let over = match verdict.await? {
            Ok(fits) => {
                let mut admitted = mesh.clone();
                admitted.is_admitted = true;
                return fits.then_some((admitted, turn));
            }
            Err(over) => WriteError::from(over),
        };

        // Each move leaves its file in the history, which yields to a move as to any other write.
        let [_, to] = &keys;
        if !mesh.make_room(to, &over).await {
            return None;
        }
    }
}

/// Replaces the limits for a pattern on all nodes. A rule that `is_granted` only enables the defaults.
pub async fn set_quota(mesh: &Mesh, rule: QuotaRule) -> Result<(), RequestError<SetNamespace>> {
    let set =
        mesh.call(move |node, _| engine::set_quota(node.replication_mut().administer(), &rule));
    Ok(set.await.ok_or(RequestError::Stopped)??)
}

/// Returns all rules, or `None` if the node has stopped.
pub async fn quota_rules(mesh: &Mesh) -> Option<Vec<QuotaRule>> {
    mesh.call(|node, _| {
        engine::quota_rules(node.replication())
            .iter()
            .cloned()
            .collect()
    })
    .await
}

/// Returns the numbers of the quotas for folders and for patterns, if this one would be added to them.
pub async fn quotas_before(mesh: &Mesh, rule: QuotaRule) -> Option<[usize; 2]> {
    let counts = mesh.call(move |node, _| {
        let known = engine::quota_rules(node.replication());
        let is_new = rule.has_effect() && !known.contains(&rule);
        is_new.then(|| [known.folders_len(), known.patterns_len()])
    });
    counts.await.flatten()
}

/// Waits a few seconds for a count of the usage, and returns whether it has ended.
pub async fn await_usage(mesh: &Mesh) -> bool {
    for _ in 0..LOOKS_MAX {
        match mesh
            .call(|node, _| engine::poll_usage_counted(node.replication_mut()))
            .await
        {
            Some(false) => tokio::time::sleep(LOOK_EVERY).await,
            ended => return ended.is_some(),
        }
    }
    false
}

/// Returns the largest accounts below a prefix, or `None` if the node has stopped.
pub async fn largest_accounts(
    mesh: &Mesh,
    prefix: String,
    count: usize,
) -> Option<Vec<AccountUsage>> {
    let uploads = mesh.upload_sizes();
    mesh.call(move |node, _| {
        engine::largest_accounts(node.replication_mut(), &prefix, count, &uploads)
    })
    .await
}
