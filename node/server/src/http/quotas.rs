//! `/v1/quotas` and `/v1/usage`: the quotas on stored data.

use meshwork_node::internals::admin::EnforcedSetting;
use meshwork_node::internals::quotas::{await_usage, largest_accounts, quota_rules, set_quota};
use meshwork_sync::internals::{QuotaLimits, QuotaRule};
use meshwork_sync::{OverQuota, QuotaKind};
use serde::Deserialize;

use super::{Door, DoorFailure, Json, JsonResult, Parameters, Parsed};
use crate::answers::quotas::{PrefixUsage, PrefixUsageList, QuotaAnswer, QuotaList};
use crate::failure::FailureClass;

/// The limits for each prefix that matches a pattern. Without any, the quota is removed.
#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub(super) struct NewQuota {
    /// A prefix in which a name in braces stands for any text up to the next slash: `users/{sub}/`.
    prefix: String,
    /// The bytes of values and files.
    bytes: Option<u64>,
    /// The number of keys.
    keys: Option<u64>,
    /// The number of projects, for a prefix such as `projects/@{sub}/`.
    projects: Option<u64>,
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub(super) struct UsageQuery {
    /// Lists only the prefixes that begin with this text.
    prefix: Option<String>,
    /// The number of prefixes.
    #[cfg_attr(test, schemars(range(max = 1000), extend("default" = 20)))]
    limit: Option<usize>,
}

/// Each write is compared with all patterns.
const QUOTAS_MAX: usize = 256;

pub(super) async fn list(door: Door) -> JsonResult<QuotaList> {
    let rules = quota_rules(&door.mesh)
        .await
        .ok_or_else(DoorFailure::stopped)?;

    let mut warnings = Vec::new();
    if !rules.is_empty() {
        warnings.extend(EnforcedSetting::QUOTAS.warning(&door.mesh).await);
    }

    let quotas = rules.into_iter().map(|rule| QuotaAnswer {
        prefix: rule.pattern,
        bytes: rule.limits.bytes,
        keys: rule.limits.keys,
        projects: rule.limits.projects,
        granted: rule.is_granted,
    });
    Ok(Json(QuotaList {
        quotas: quotas.collect(),
        warnings,
    }))
}

pub(super) async fn set(door: Door, Parsed(asked): Parsed<NewQuota>) -> JsonResult<QuotaList> {
    let NewQuota {
        prefix,
        bytes,
        keys,
        projects,
    } = asked;
    let mut rule = QuotaRule::parse(&prefix).ok_or_else(|| {
        let message =
            "write a namespace, a slash, and a slash after each name in braces, as in users/{sub}/";
        DoorFailure::bad("bad_quota", message)
    })?;
    if projects.is_some() && !rule.has_projects() {
        let message = "only owners have projects: use a prefix such as projects/@{sub}/";
        return Err(DoorFailure::bad("bad_quota", message));
    }
    rule.limits = QuotaLimits {
        bytes,
        keys,
        projects,
    };
    let known = quota_rules(&door.mesh).await.unwrap_or_default();
    if rule.limits != QuotaLimits::default()
        && known.iter().filter(|it| it.pattern != prefix).count() >= QUOTAS_MAX
    {
        let message = format!("a mesh can have {QUOTAS_MAX} quotas: remove some");
        return Err(DoorFailure::full("too_many", message));
    }
    set_quota(&door.mesh, rule).await?;
    await_usage(&door.mesh).await;
    list(door).await
}

pub(super) async fn usage(
    door: Door,
    Parameters(asked): Parameters<UsageQuery>,
) -> JsonResult<PrefixUsageList> {
    // The right was checked for the parsed prefix, in which `notes` does not cover `notes2/`.
    let prefix = asked
        .prefix
        .as_deref()
        .map(super::watch::parse)
        .transpose()?;
    let prefix = prefix.map(|it| format!("{}/{}", it.namespace, String::from_utf8_lossy(&it.name)));
    let counting = !await_usage(&door.mesh).await;
    let found = largest_accounts(
        &door.mesh,
        prefix.unwrap_or_default(),
        asked.limit.unwrap_or(20).min(1_000),
    );
    let found = found.await.ok_or_else(DoorFailure::stopped)?;
    let usage = found.into_iter().map(|it| PrefixUsage {
        prefix: it.prefix,
        bytes: it.bytes,
        bytes_max: it.limits.bytes,
        history_bytes: it.history_bytes,
        keys: it.keys,
        keys_max: it.limits.keys,
        projects: it.projects,
        projects_max: it.projects.and(it.limits.projects),
    });
    Ok(Json(PrefixUsageList {
        usage: usage.collect(),
        counting,
    }))
}

/// Makes all nodes count the prefixes that grants give to users. If this fails, as on a limited
/// member, their writes count as shared data.
pub(super) fn announce(door: &Door, rules: Vec<QuotaRule>) {
    let mesh = door.mesh.clone();
    door.tasks.try_begin(async move {
        for rule in rules {
            if let Err(error) = set_quota(&mesh, rule).await {
                tracing::debug!(%error, "the prefixes of a grant have no accounts");
            }
        }
    });
}

impl From<OverQuota> for DoorFailure {
    fn from(error: OverQuota) -> Self {
        use QuotaKind::{Bytes, History, Keys, Projects, Sequences, SharedBytes, StrongBytes};
        // Other resources are released when their requests end.
        let is_stored = matches!(
            error.kind,
            Bytes | History | SharedBytes | Keys | Projects | Sequences | StrongBytes
        );
        let class = if is_stored {
            FailureClass::Full
        } else {
            FailureClass::Busy
        };
        Self::new(class, "over_quota", error)
    }
}
