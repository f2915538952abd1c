//! Converts between names in the mesh, which are bytes, and the paths of this system.

use std::path::{Component, Path, PathBuf};

use meshwork_folder::FolderPath;

use super::system::local_name;

/// Returns the relative path for a name, or `None` if this system would read a part of it as a
/// drive, a device, a stream or several parts.
pub fn local_path(name: &FolderPath) -> Option<PathBuf> {
    name.parts().map(local_name).collect()
}

/// Returns the name for a relative path, or `None` if the path is empty or leads upwards.
pub fn mesh_path(path: &Path) -> Option<FolderPath> {
    let parts = path.components().map(|part| {
        matches!(part, Component::Normal(_)).then_some(part.as_os_str().as_encoded_bytes())
    });
    FolderPath::new(&parts.collect::<Option<Vec<_>>>()?.join(&b'/')).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_plain_names_become_paths() {
        let name = |text: &str| FolderPath::new(text.as_bytes()).unwrap();
        let there_and_back = |text| mesh_path(&local_path(&name(text))?);
        assert_eq!(there_and_back("a/é b.txt"), Some(name("a/é b.txt")));
        for text in [r"..\x", r"C:\x", "a/CON", "conin$", "a:b", "a.", ".. /x"] {
            assert_eq!(there_and_back(text), cfg!(unix).then(|| name(text)));
        }
        assert_eq!(mesh_path(Path::new("../a")), None);
    }
}
