//! The settings of the continuous backup, which the program carries out.
//!
//! They are no fields of [`Settings`], because applications construct that type.

use std::collections::BTreeMap;
use std::path::Path;

use serde::de::{Error, IgnoredAny};
use serde::{Deserialize, Serialize};
use toml::Spanned;

use super::{ReadSettings, Settings};

/// The archive of a node.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BackupSettings {
    /// A directory, or `s3://bucket/path`.
    pub backup_to: Option<String>,
    /// Public keys of `age`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub backup_encrypt_to: Vec<String>,
    /// Allows an encrypted node to write a plain archive.
    #[serde(skip_serializing_if = "core::ops::Not::not")]
    pub backup_plain: bool,
    /// The least retention, such as `30d`.
    pub backup_keep: Option<String>,
}

impl BackupSettings {
    /// Reads these settings from a data folder.
    ///
    /// # Errors
    /// [`ReadSettings`] if the file cannot be read or has an error.
    pub fn read(folder: &Path) -> Result<Self, ReadSettings> {
        Settings::read_all(folder).map(|(_, _, backup)| backup)
    }

    /// Returns these settings, and the text with their lines blanked.
    pub(super) fn split(text: &str) -> Result<(Self, String), toml::de::Error> {
        let settings: Self = toml::from_str(text)?;
        if settings == Self::default() {
            return Ok((settings, text.to_owned()));
        }
        if settings.backup_to.is_none() {
            return Err(Error::custom(
                "`backup_encrypt_to`, `backup_plain` and `backup_keep` need `backup_to`",
            ));
        }
        let mut rest = text.to_owned();
        let all: BTreeMap<Spanned<String>, Spanned<IgnoredAny>> = toml::from_str(text)?;
        for (name, value) in all
            .iter()
            .filter(|(name, _)| NAMES.contains(&name.get_ref().as_str()))
        {
            let range = name.span().start..value.span().end;
            let blank = text[range.clone()]
                .bytes()
                .map(|it| if it == b'\n' { '\n' } else { ' ' });
            rest.replace_range(range, &blank.collect::<String>());
        }
        Ok((settings, rest))
    }

    /// Returns the lines for the file. The default has none, so that earlier releases can read it.
    pub(super) fn lines(&self) -> String {
        toml::to_string(self).expect("settings are plain fields with names")
    }
}

const NAMES: [&str; 4] = [
    "backup_to",
    "backup_encrypt_to",
    "backup_plain",
    "backup_keep",
];
