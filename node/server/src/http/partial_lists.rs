//! The choice between a whole and a partial member list, in tickets and in limits.

use meshwork_node::Mesh;
use meshwork_node::internals::admin::EnforcedSetting;
use meshwork_sync::Grant;
use serde::Deserialize;

use super::{Door, DoorFailure};

/// The part of the member list that a limited member knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(inline))]
#[serde(rename_all = "lowercase")]
pub(super) enum ListExtentChoice {
    Whole,
    Partial,
}

/// Applies a choice to the grants of a member. Returns the handle that issues or sets them.
pub(super) async fn choose_list(
    door: &Door,
    choice: Option<ListExtentChoice>,
    grants: &mut Vec<Grant>,
) -> Result<Mesh, DoorFailure> {
    match choice {
        Some(ListExtentChoice::Whole) => return Ok(door.mesh.with_whole_member_lists()),
        Some(ListExtentChoice::Partial) => add_partial_list(door, grants).await?,
        None => {}
    }
    Ok(door.mesh.clone())
}

/// Adds a partial list to the grants of a member, if the mesh can keep its promise.
async fn add_partial_list(door: &Door, grants: &mut Vec<Grant>) -> Result<(), DoorFailure> {
    if grants.is_empty() {
        let message = "only a limited member can have a partial list: name the keys that it may write or read";
        return Err(DoorFailure::bad("bad_grants", message));
    }

    if let Some(message) = EnforcedSetting::PARTIAL_LISTS.warning(&door.mesh).await {
        return Err(DoorFailure::conflict("old_release", message));
    }

    grants.push(Grant::PARTIAL_LIST);
    Ok(())
}
