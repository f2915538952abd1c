//! Chooses the data folder of a command.

use std::path::{Path, PathBuf};

use meshwork::internals::platform::local_data_folder;

use super::exit::{Exit, Failure};

/// Returns the given folder, or else the default: `meshwork` in the system's folder for application
/// data.
pub(crate) fn choose(asked: Option<&Path>) -> Result<PathBuf, Failure> {
    if let Some(folder) = asked {
        return Ok(folder.to_path_buf());
    }
    let base = local_data_folder().map_err(|error| {
        Failure::from_error(Exit::Failed, &error)
            .hint("name the data folder with --dir or MESHWORK_DIR")
    })?;
    Ok(base.join("meshwork"))
}
