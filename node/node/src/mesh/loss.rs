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

impl FileLoss {
    /// Whether a user's consent to an earlier preview does not cover this loss.
    #[must_use]
    pub const fn exceeds(&self, shown: &Self) -> bool {
        self.files > shown.files
            || self.versions > shown.versions
            || self.uncounted_partitions > 0 && shown.uncounted_partitions == 0
    }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_consent_covers_no_further_file_version_or_doubt() {
        let loss = |files, versions, uncounted_partitions| FileLoss {
            files,
            versions,
            uncounted_partitions,
            names: Vec::new(),
        };
        let shown = loss(2, 1, 0);

        assert!(!shown.exceeds(&shown) && !loss(1, 0, 0).exceeds(&shown));
        for grown in [loss(3, 0, 0), loss(0, 2, 0), loss(0, 0, 1)] {
            assert!(grown.exceeds(&shown), "{grown:?}");
        }
    }
}
