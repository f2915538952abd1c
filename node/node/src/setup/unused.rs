//! Meshes of one node in which nothing was stored.
//!
//! A service that founds a mesh at its first start creates such a mesh if its machine has no ticket
//! yet. With a ticket, the node leaves it for the mesh of the ticket.

use std::path::Path;
use std::{fs, io};

use meshwork_base::admission::MeshId;
use meshwork_store::encryption::DataFiles;
use meshwork_store::{DataDir, OpenStore, StoreConfig};
use meshwork_sync::{Space, Store, stored_names};

use super::{LoadMember, Member, Record, SetUp, file, node_key};
use crate::setup::settings::Settings;
use crate::setup::standing::{self, Out};

/// Whether a stopped node has founded its mesh, knows no other member and has stored nothing.
///
/// # Errors
/// [`SetUp`]. A running node locks its folder.
pub fn is_unused(folder: &Path) -> Result<bool, SetUp> {
    let opened = DataDir::open(folder)?;
    let member = Member::load(folder).ok();
    Ok(member.is_some_and(|member| member.founder && is_empty(&opened.dir, &member.settings)))
}

/// Removes a stopped node from its mesh for good if the mesh [is unused](is_unused).
///
/// Returns whether the node left.
///
/// # Errors
/// [`SetUp`].
pub fn leave_unused(folder: &Path) -> Result<bool, SetUp> {
    if !is_unused(folder)? {
        return Ok(false);
    }
    let key = node_key(&DataFiles::of(folder)?)?;
    let marked = standing::mark(folder, key.node_id(), Out::Left);
    marked.map_err(SetUp::write(folder))?;
    Ok(true)
}

/// Whether a store contains no keys and knows no other member. An unreadable store counts as used,
/// because its contents are unknown.
pub(super) fn is_empty(dir: &DataDir, settings: &Settings) -> bool {
    let config = StoreConfig {
        engine: settings.store.into(),
        ..StoreConfig::default()
    };
    let Ok(files) = DataFiles::of(dir.folder()) else {
        return false;
    };
    let opened = OpenStore::open_with(&dir.store_folder(), &config, files.cipher, |_| ());
    let Ok((store, committer)) = opened else {
        return false;
    };
    let is_empty = holds_nothing(&*store);
    drop(store);
    committer.close().is_ok() && is_empty
}

fn holds_nothing(store: &dyn Store) -> bool {
    let records = |space, most| store.scan(space, &[], None, most).map(|found| found.len());
    let has_keys = stored_names(store).map(|names| !names.is_empty());
    let others = records(Space::Members, 2);
    matches!(has_keys, Ok(false))
        && matches!(records(Space::Strong, 1), Ok(0))
        && matches!(others, Ok(0 | 1))
}

/// Removes the data of the earlier mesh from the folder of such a node.
pub(super) fn clear(dir: &DataDir) -> io::Result<()> {
    let absent = |error: io::Error| {
        let is_absent = error.kind() == io::ErrorKind::NotFound;
        if is_absent { Ok(()) } else { Err(error) }
    };
    fs::remove_dir_all(dir.store_folder()).or_else(absent)?;
    let files = ["marker", "witness", file::MESH_KEY];
    files
        .into_iter()
        .try_for_each(|name| fs::remove_file(dir.folder().join(name)).or_else(absent))
}

/// Describes a folder that belongs to a member of another mesh than that of the ticket.
pub(super) fn other_mesh(mesh_name: &str, ticket_mesh: &str) -> String {
    match mesh_name == ticket_mesh {
        true => format!("a different mesh, also called {mesh_name:?}"),
        false => format!("mesh {mesh_name:?}, but the ticket is for {ticket_mesh:?}"),
    }
}

/// Returns the mesh to which the member of a folder belongs.
pub(super) fn mesh_of(folder: &Path) -> Result<(MeshId, String), LoadMember> {
    Record::read(folder).map(|record| (record.mesh, record.mesh_name))
}
