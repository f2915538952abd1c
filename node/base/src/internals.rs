//! The parts of this layer that only higher layers use. They may change in any release.

use std::io;
use std::path::Path;

use meshwork_sync::Key;

pub use crate::admission::mesh_key::MeshKey;
pub use crate::piece_buffer::piece_buffer;
pub use crate::platform::shared_flush::SharedFlush;
pub use crate::platform::shell::{ShellArgument, shell_word};
pub use crate::platform::sockets::limit_unsent;
use crate::text::decode_text;

/// Tasks and threads within the `tracing` span of their node.
pub mod tasks {
    pub use crate::tasks::{
        JoinSet, SPAN_TARGET, current_node_span, spawn, spawn_blocking, with_node_span,
    };
}

/// Reads a file with one item on each line. A missing file has no items.
///
/// An unreadable file and an invalid line are skipped with a warning.
pub fn read_lines<T, E: std::fmt::Display>(
    path: &Path,
    parse: impl Fn(&str) -> Result<T, E>,
) -> Vec<T> {
    let file = path.display();
    let text = std::fs::read(path).and_then(|bytes| decode_text(bytes).map_err(io::Error::other));
    let text = text.unwrap_or_else(|error| {
        if error.kind() != io::ErrorKind::NotFound {
            tracing::warn!(%file, %error, "a file is ignored");
        }
        String::new()
    });
    let lines = text.split(['\r', '\n']).map(str::trim);
    let items = lines.filter(|line| !line.is_empty()).filter_map(|line| {
        let warn = |error: &E| tracing::warn!(%file, line, %error, "a line is ignored");
        parse(line).inspect_err(warn).ok()
    });
    items.collect()
}

/// Reads a file with one namespace on each line, such as `notes` or `notes/`.
pub fn read_namespaces(path: &Path) -> Vec<String> {
    read_lines(path, |line| {
        let name = line.strip_suffix('/').unwrap_or(line);
        Key::new(name, b"*").map(|_| name.to_owned())
    })
}
