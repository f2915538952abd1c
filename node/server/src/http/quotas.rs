//! `/v1/quotas` and `/v1/usage`: the quotas on stored data.

use meshwork_node::internals::admin::EnforcedSetting;
use meshwork_node::internals::quotas::{
    await_usage, largest_accounts, quota_rules, quotas_before, set_quota, with_braces,
};
use meshwork_sync::internals::{QuotaLimits, QuotaRule};
use meshwork_sync::{OverQuota, QuotaKind};
use serde::Deserialize;

use super::{Door, DoorFailure, Json, JsonResult, Parameters, Parsed};
use crate::answers::quotas::{MatchCount, PrefixUsage, PrefixUsageList, QuotaAnswer, QuotaList};
use crate::failure::FailureClass;

/// The limits for each prefix that matches a pattern. Without any, the quota is removed.
#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub(super) struct NewQuota {
    /// A prefix in which `*`, or a name in braces, stands for any text up to the next slash.
    prefix: String,
    /// The bytes of values and files.
    bytes: Option<u64>,
    /// The number of keys.
    keys: Option<u64>,
    /// The number of projects, for a prefix such as `projects/@{sub}/`.
    projects: Option<u64>,
    /// With `true`, the answer lists only this quota instead of all.
    #[serde(default)]
    brief: bool,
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
const PATTERNS_MAX: usize = 256;
/// The quotas for single folders. The remaining records are those of removed quotas.
const FOLDERS_MAX: usize = 50_000;

pub(super) async fn list(door: Door) -> JsonResult<QuotaList> {
    let rules = quota_rules(&door.mesh)
        .await
        .ok_or_else(DoorFailure::stopped)?;
    Ok(Json(described(&door, rules).await))
}

async fn described(door: &Door, rules: Vec<QuotaRule>) -> QuotaList {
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
    QuotaList {
        quotas: quotas.collect(),
        warnings,
        matches: None,
    }
}

pub(super) async fn set(door: Door, Parsed(asked): Parsed<NewQuota>) -> JsonResult<QuotaList> {
    let NewQuota {
        prefix,
        bytes,
        keys,
        projects,
        brief,
    } = asked;
    let literal = QuotaRule::parse(&prefix).filter(|_| prefix.contains('*'));
    let is_removal = [bytes, keys, projects] == [None; 3];
    let parsed = QuotaRule::parse(&with_braces(&prefix));
    let parsed = parsed.or_else(|| literal.clone().filter(|_| is_removal));
    let mut rule = parsed.ok_or_else(|| {
        let message = "write a namespace, a slash, and a slash after each `*` or name in braces, as in users/*/";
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
    check_room(&door, &rule).await?;

    // Release 0.3.0 has stored a star as a part of a name.
    for rule in literal.into_iter().chain([rule.clone()]) {
        set_quota(&door.mesh, rule).await?;
    }
    await_usage(&door.mesh).await;

    let listed = match brief {
        true => Vec::from_iter(rule.has_effect().then_some(rule)),
        false => quota_rules(&door.mesh).await.unwrap_or_default(),
    };
    let mut list = described(&door, listed).await;
    if !is_removal {
        list.matches = MatchCount::of(&door.mesh, &prefix).await;
    }
    Ok(Json(list))
}

async fn check_room(door: &Door, rule: &QuotaRule) -> Result<(), DoorFailure> {
    let Some([folders, patterns]) = quotas_before(&door.mesh, rule.clone()).await else {
        return Ok(());
    };

    let refusal = if rule.is_folder() && folders >= FOLDERS_MAX {
        Some(format!(
            "{FOLDERS_MAX} folders can have a quota of their own: remove some"
        ))
    } else if !rule.is_folder() && patterns >= PATTERNS_MAX {
        Some(format!(
            "a mesh can have {PATTERNS_MAX} patterns with a quota: remove some"
        ))
    } else if folders + patterns >= PATTERNS_MAX {
        EnforcedSetting::MANY_QUOTAS.warning(&door.mesh).await
    } else {
        None
    };
    refusal.map_or(Ok(()), |it| Err(DoorFailure::full("too_many", it)))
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
