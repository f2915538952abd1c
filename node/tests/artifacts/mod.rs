//! Finds the dynamic libraries in the build of a test.

use std::path::PathBuf;
use std::{env, fs};

/// Returns the latest build of a file of a package, or `None` if cargo has not built it.
///
/// Cargo names no library to a test. It puts each unit into `build/PACKAGE/HASH/out`.
pub(crate) fn artifact(package: &str, file: &str) -> Option<PathBuf> {
    let test = env::current_exe().ok()?;
    let build = test.ancestors().nth(4)?;
    let units = fs::read_dir(build.join(package)).ok()?.flatten();

    let paths = units.map(|unit| unit.path().join("out").join(file));
    let dated = paths.filter_map(|path| Some((path.metadata().ok()?.modified().ok()?, path)));
    dated.max().map(|(_, path)| path)
}
