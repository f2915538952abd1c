//! The settings that let sagas call addresses which trust this machine.
//!
//! They are no fields of [`Settings`], because applications construct that type.

use std::path::Path;

use serde::Deserialize;
use toml::Spanned;

use super::{ReadSettings, Settings};

/// The addresses that the sagas on a node may call beside the ordinary ones.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SagaSettings {
    /// The HTTP APIs of the node itself.
    pub calls_own_api: bool,
    /// Link-local addresses, and the other addresses of the metadata services of clouds.
    pub calls_link_local: bool,
}

#[derive(Deserialize)]
struct SagaLines {
    sagas_call_own_api: Option<Spanned<bool>>,
    sagas_call_link_local: Option<Spanned<bool>>,
}

impl SagaSettings {
    /// Reads these settings from a data folder.
    ///
    /// # Errors
    /// [`ReadSettings`] if the file cannot be read or has an error.
    pub fn read(folder: &Path) -> Result<Self, ReadSettings> {
        Settings::read_all(folder).map(|(_, (_, sagas), _)| sagas)
    }

    /// Returns these settings, and the text with their lines blanked.
    pub(super) fn split(text: &str) -> Result<(Self, String), toml::de::Error> {
        let lines: SagaLines = toml::from_str(text)?;
        let mut rest = text.to_owned();
        let mut take = |value| super::role::take_line(&mut rest, value);
        let settings = Self {
            calls_own_api: lines.sagas_call_own_api.is_some_and(&mut take),
            calls_link_local: lines.sagas_call_link_local.is_some_and(take),
        };
        Ok((settings, rest))
    }

    /// Returns the lines for the file. The default has none, so that earlier releases can read it.
    pub(super) fn lines(self) -> String {
        let lines = [
            self.calls_own_api.then_some("sagas_call_own_api = true\n"),
            self.calls_link_local
                .then_some("sagas_call_link_local = true\n"),
        ];
        lines.into_iter().flatten().collect()
    }
}
