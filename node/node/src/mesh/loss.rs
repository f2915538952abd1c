//! The files that the mesh loses with a member.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The files whose last copy a step would end.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(schemars::JsonSchema))]
pub struct FileLoss {
    /// The number of current files that would have no known copy.
    pub files: u64,
    /// The same for earlier versions and deleted files.
    pub versions: u64,
    /// The names of up to 20 of them, current files first.
    pub names: Vec<String>,
    /// The number of partitions, of 4,096, in which further files may be lost, because no up-to-date
    /// replica has answered.
    pub uncounted_partitions: usize,
}

impl fmt::Display for FileLoss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let counted = |count: u64, noun: &str| match count {
            0 => None,
            1 => Some(format!("1 {noun}")),
            _ => Some(format!("{count} {noun}s")),
        };
        let parts = [
            counted(self.files, "file"),
            counted(self.versions, "earlier version"),
        ];
        let parts = Vec::from_iter(parts.into_iter().flatten());

        if !parts.is_empty() {
            write!(
                f,
                "no other member is known to have the content of {}",
                parts.join(" and ")
            )?;
        }
        if !self.names.is_empty() {
            let has_more = (self.names.len() as u64) < self.files + self.versions;
            write!(
                f,
                ": {}{}",
                self.names.join(", "),
                if has_more { ", …" } else { "" }
            )?;
        }
        if self.uncounted_partitions > 0 {
            let (joint, which) = if parts.is_empty() {
                ("", "")
            } else {
                ("; ", "further ")
            };
            write!(
                f,
                "{joint}{which}files may be lost, because no up-to-date replica reports their copies"
            )?;
        }
        Ok(())
    }
}
