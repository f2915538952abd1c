//! Finds the dynamic libraries in the build of a test.

use std::env::consts::{DLL_PREFIX, DLL_SUFFIX};
use std::path::PathBuf;
use std::{env, fs};

/// Returns the folder of the running test's profile, such as `target/debug`.
///
/// Cargo puts each unit, and thus each test, into `build/PACKAGE/HASH/out` below this folder.
pub(crate) fn profile_folder() -> Option<PathBuf> {
    let test = env::current_exe().ok()?;
    test.ancestors().nth(5).map(PathBuf::from)
}

/// Returns the latest build of a package's dynamic library, or `None` if cargo has not built it.
///
/// Cargo names no library to a test.
pub(crate) fn artifact(package: &str) -> Option<PathBuf> {
    let file = format!("{DLL_PREFIX}{}{DLL_SUFFIX}", package.replace('-', "_"));
    let builds = profile_folder()?.join("build").join(package);
    let units = fs::read_dir(builds).ok()?.flatten();

    let paths = units.map(|unit| unit.path().join("out").join(&file));
    let dated = paths.filter_map(|path| Some((path.metadata().ok()?.modified().ok()?, path)));
    dated.max().map(|(_, path)| path)
}
