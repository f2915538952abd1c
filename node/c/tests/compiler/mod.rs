//! Builds the C programs of the tests with the system's compiler.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::artifacts::artifact;

const FLAGS: [&str; 6] = [
    "-std=c99",
    "-Wall",
    "-Wextra",
    "-Werror",
    "-pedantic",
    "-pthread",
];

/// Builds a file of this package against the library. Returns `None` without a compiler.
pub(crate) fn build(file: &str, defines: &[&str], program: &Path) -> Option<()> {
    let mut cc = Command::new("cc");
    cc.args(FLAGS).args(defines);
    cc.arg("-I").arg(source("include")).arg(source(file));
    cc.arg("-L").arg(libraries()).arg("-lmeshwork_c");

    let Ok(status) = cc.arg("-o").arg(program).status() else {
        eprintln!("SKIPPED: programs in C need `cc`");
        return None;
    };
    assert!(status.success());
    Some(())
}

pub(crate) fn source(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(path)
}

/// The folder of the C library.
pub(crate) fn libraries() -> PathBuf {
    let library = artifact("meshwork-c");
    library.unwrap().parent().unwrap().into()
}
