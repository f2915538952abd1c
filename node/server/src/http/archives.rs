//! The reports of continuous backups in other processes.

use meshwork_node::internals::backup::{ArchiveProgress, report_archive};

use super::{Door, DoorFailure, Json, JsonResult, Parsed};
use crate::answers::Done;

const NAME_BYTES_MAX: usize = 4 << 10;

pub(super) async fn report(
    door: Door,
    Parsed(progress): Parsed<ArchiveProgress>,
) -> JsonResult<Done> {
    if progress.archive.len() > NAME_BYTES_MAX {
        return Err(DoorFailure::bad(
            "bad_name",
            "the name of the archive is too long",
        ));
    }
    report_archive(&door.mesh, progress)
        .await
        .ok_or_else(DoorFailure::stopped)?;
    Ok(Json(Done {}))
}
