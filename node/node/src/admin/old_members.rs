//! Warns of members with a release that ignores a setting of the mesh.

use meshwork_protocol::internals::members_before;
use meshwork_sync::Terms;

use crate::mesh::Mesh;
use crate::mesh::quotas::quota_rules;

/// A setting that each member has to enforce. Older members store and forward it, without effect.
#[derive(Clone, Copy, Debug)]
pub struct EnforcedSetting {
    /// The first protocol version that enforces it, and the release of that version.
    protocol: u16,
    release: &'static str,
    /// The behaviour of older members.
    otherwise: &'static str,
}

/// A warning counts any further members.
const NAMES_MAX: usize = 5;

impl EnforcedSetting {
    /// The oldest protocol of connections.
    const CONNECTIONS: Self = Self {
        protocol: Terms::V5,
        release: "0.2.0",
        otherwise: "cannot connect to this node until their program is replaced",
    };
    /// The JSON Schemas of records.
    pub const SCHEMAS: Self = Self {
        protocol: Terms::V6,
        release: "0.3.0",
        otherwise: "accept writes that break a schema",
    };
    /// Schemas with recursion, or with other keywords that release 0.3.0 refuses.
    pub const EXTENDED_SCHEMAS: Self = Self {
        protocol: Terms::V7,
        release: "0.4.0",
        otherwise: "ignore a whole schema with recursion or newer keywords",
    };
    /// The quotas of prefixes.
    pub const QUOTAS: Self = Self {
        protocol: Terms::V6,
        release: "0.3.0",
        otherwise: "accept writes beyond a quota",
    };

    /// More than 256 quotas.
    pub const MANY_QUOTAS: Self = Self {
        protocol: Terms::V7,
        release: "0.4.0",
        otherwise: "have room for 256 quotas",
    };

    /// The partial member lists of limited members.
    pub const PARTIAL_LISTS: Self = Self {
        protocol: Terms::V7,
        release: "0.4.0",
        otherwise: "tell each member about all others",
    };

    /// Names the members that ignore this setting, including those that are down.
    pub async fn warning(self, mesh: &Mesh) -> Option<String> {
        let mut old = mesh
            .call(move |node, _| members_before(node, self.protocol))
            .await?;
        if old.is_empty() {
            return None;
        }

        old.sort();
        if old.len() > NAMES_MAX {
            let further = old.split_off(NAMES_MAX);
            old.push(format!("and {} more", further.len()));
        }

        Some(format!(
            "members before release {} {}: upgrade {}",
            self.release,
            self.otherwise,
            old.join(", ")
        ))
    }
}

/// Returns the warnings for all settings in use, because an old member may also arrive later.
pub(super) async fn advise_on_old_members(mesh: &Mesh) -> Vec<String> {
    let mut advice = Vec::from_iter(EnforcedSetting::CONNECTIONS.warning(mesh).await);
    if !mesh.schemas().is_empty() {
        advice.extend(EnforcedSetting::SCHEMAS.warning(mesh).await);
    }
    if mesh.schemas().iter().any(|it| it.rules.is_extended()) {
        advice.extend(EnforcedSetting::EXTENDED_SCHEMAS.warning(mesh).await);
    }
    if quota_rules(mesh).await.is_some_and(|it| !it.is_empty()) {
        advice.extend(EnforcedSetting::QUOTAS.warning(mesh).await);
    }
    advice
}
