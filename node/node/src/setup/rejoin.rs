//! The return of a node to a mesh that it has left or was removed from, in the same folder and with
//! a new identity.
//!
//! The old identity is excluded from the mesh for good, so the node needs a new key. The folder
//! remains unchanged until the new certificate exists. A crash may follow each step, and another
//! attempt with the same ticket continues from there.

use std::path::Path;

use meshwork_base::admission::{Credential, KeyPurpose, Keypair, MeshId};
use meshwork_store::encryption::DataFiles;

use super::{LoadMember, Record, SetUp, file, load_or_make, node_key};
use crate::setup::standing;

/// The former member in a folder.
pub(super) struct Former {
    pub(super) mesh: MeshId,
    pub(super) mesh_name: String,
    pub(super) how: standing::Out,
    id: meshwork_membership::NodeId,
}

impl Former {
    /// Returns the member of a folder if it is no longer in its mesh. Returns `None` once the node
    /// has joined again.
    pub(super) fn read(folder: &Path, record: &Record) -> Option<Self> {
        let (id, how) = standing::read(folder)?;
        let credential = Credential::decode(&record.credential).ok()?;
        let out = credential.leaf().is_some_and(|leaf| leaf.subject() == id);
        out.then(|| Self {
            mesh: record.mesh,
            mesh_name: record.mesh_name.clone(),
            how,
            id,
        })
    }

    /// Returns the key with which the node returns.
    pub(super) fn next_key(&self, folder: &Path) -> Result<Keypair, SetUp> {
        let key = node_key(&DataFiles::of(folder)?)?;
        if key.node_id() != self.id {
            // An earlier attempt has already replaced the key.
            return Ok(key);
        }
        load_or_make(folder, NEXT_KEY, KeyPurpose::Node)
    }

    /// Replaces the old key by the next one, which has a certificate.
    pub(super) fn take_next_key(folder: &Path) -> Result<(), SetUp> {
        let (next, path) = (folder.join(NEXT_KEY), folder.join(file::NODE_KEY));
        match meshwork_base::platform::rename(&next, &path) {
            Err(source) if next.exists() => Err(SetUp::Write { path, source }),
            // An earlier attempt has already replaced the key.
            Ok(()) | Err(_) => Ok(()),
        }
    }

    pub(super) fn refusal(&self, folder: &Path) -> LoadMember {
        LoadMember::Out {
            folder: folder.to_path_buf(),
            mesh_name: self.mesh_name.clone(),
            how: self.how,
        }
    }
}

const NEXT_KEY: &str = "node.key.next";
