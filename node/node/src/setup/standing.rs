//! The record of a node that has left its mesh for good or was removed. It prevents that a
//! supervisor brings the node back by restarting it.

use std::path::{Path, PathBuf};
use std::{fmt, io};

use meshwork_membership::NodeId;
use meshwork_store::write_atomically;

/// The way in which a node ceased to be a member of its mesh.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Out {
    /// The node left for good.
    Left,
    /// Another member removed the node.
    Removed,
}

impl fmt::Display for Out {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Left => "left",
            Self::Removed => "was removed from",
        })
    }
}

/// Records that the node with this id is no longer a member. The record is durable when the
/// function returns.
pub(crate) fn mark(folder: &Path, id: NodeId, out: Out) -> io::Result<()> {
    let word = match out {
        Out::Left => LEFT,
        Out::Removed => REMOVED,
    };
    write_atomically(&path(folder), format!("{word} {id}\n").as_bytes())
}

/// Reads the record. It no longer applies if the folder has a new node id.
pub(crate) fn read(folder: &Path) -> Option<(NodeId, Out)> {
    let text = std::fs::read_to_string(path(folder)).ok()?;
    let (word, id) = text.trim().split_once(' ')?;
    let out = match word {
        LEFT => Out::Left,
        REMOVED => Out::Removed,
        _ => return None,
    };
    Some((id.parse().ok()?, out))
}

fn path(folder: &Path) -> PathBuf {
    folder.join("out")
}

const LEFT: &str = "left";
const REMOVED: &str = "removed";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_goodbye_is_remembered_with_who_said_it() {
        let folder = tempfile::tempdir().unwrap();
        assert_eq!(read(folder.path()), None);
        for out in [Out::Left, Out::Removed] {
            let id = NodeId::from_bytes([7; 32]);
            mark(folder.path(), id, out).unwrap();
            assert_eq!(read(folder.path()), Some((id, out)));
        }
    }
}
