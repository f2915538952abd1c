//! The folder of a node that takes over its mesh from a backup.
//!
//! The file `restoring` marks the folder until the node has all data. Such a node has never been in
//! contact with a member or a client, so another attempt can discard its store.

use std::path::Path;
use std::{fs, io};

use meshwork_base::admission::{CONTINUES_MESH, MAY_ADMIT};
use meshwork_base::internals::MeshKey;
use meshwork_base::platform::write_atomically;
use meshwork_membership::MemberRole;
use meshwork_protocol::internals::SavedMembers;
use meshwork_store::DataDir;

use super::settings::Settings;
use super::{Member, SetUp, SetupOptions, certify, claim, file, unused};

const MARK: &str = "restoring";

/// Sets up a server and voter that starts only with [`Builder::take_over`](crate::Builder::take_over).
///
/// # Errors
/// [`SetUp`]. The folder of an existing member is left unchanged.
pub fn begin_restore(
    folder: &Path,
    mesh_name: &str,
    mesh_key: &MeshKey,
    saved: &SavedMembers,
    options: &SetupOptions,
) -> Result<Member, SetUp> {
    if is_restoring(folder) {
        discard(&DataDir::open(folder)?.dir).map_err(SetUp::write(folder))?;
    }
    let dir = claim(folder)?;
    // A full disk cannot open even a new store, which would then count as used.
    let has_files = fs::read_dir(dir.store_folder()).is_ok_and(|mut it| it.next().is_some());
    if has_files && !unused::is_empty(&dir, &Settings::default()) {
        let used = io::Error::other(
            "it has data already, or its disk is full. Name an empty folder with --dir",
        );
        return Err(SetUp::write(&dir.store_folder())(used));
    }
    write_atomically(&folder.join(MARK), b"").map_err(SetUp::write(folder))?;
    let mut member = certify(
        &dir,
        mesh_key,
        MAY_ADMIT | CONTINUES_MESH,
        mesh_name,
        options,
    )?;
    member.settings.voter = true;
    member.settings.replication_factor = saved.replication_factor.max(1);
    let written = member.settings.write_with_role(folder, MemberRole::Server);
    written.map_err(SetUp::write(folder))?;
    Ok(member)
}

/// Lets the stopped node start like any other.
///
/// # Errors
/// The folder cannot be written.
pub fn finish_restore(folder: &Path) -> io::Result<()> {
    // The next start flushes the folder with its marker, before the node accepts a write.
    fs::remove_file(folder.join(MARK))
}

/// Whether a restore into this folder has begun and not finished.
pub fn is_restoring(folder: &Path) -> bool {
    folder.join(MARK).exists()
}

/// Removes an earlier attempt, which may have used another backup. Contents stay, because their
/// hashes name them.
fn discard(dir: &DataDir) -> io::Result<()> {
    let names = [file::MEMBER, "marker", "witness", "views"];
    let paths = names.into_iter().map(|name| dir.folder().join(name));
    let mut found = paths
        .chain([dir.store_folder()])
        .filter(|path| path.exists());
    found.try_for_each(|path| match path.is_dir() {
        true => fs::remove_dir_all(path),
        false => fs::remove_file(path),
    })
}
