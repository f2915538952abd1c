//! The settings `server`, `ephemeral` and `cold`.
//!
//! They are no fields of [`Settings`](super::Settings), because applications construct that type.

use meshwork_membership::MemberRole;
use meshwork_sync::MemberTier;
use serde::Deserialize;
use serde::de::Error;
use toml::Spanned;

#[derive(Deserialize)]
struct RoleSettings {
    server: Option<Spanned<bool>>,
    ephemeral: Option<Spanned<bool>>,
    cold: Option<Spanned<bool>>,
}

/// The role and the tier that the settings give a node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct MemberDuties {
    pub(super) role: MemberRole,
    pub(super) tier: MemberTier,
}

/// Returns the duties in a settings file, and the text with these lines blanked.
pub(super) fn split(text: &str) -> Result<(MemberDuties, String), toml::de::Error> {
    let RoleSettings {
        server,
        ephemeral,
        cold,
    } = toml::from_str(text)?;
    let mut rest = text.to_owned();
    let mut take = |value| take_line(&mut rest, value);

    let tier = match cold.is_some_and(&mut take) {
        true => MemberTier::Cold,
        false => MemberTier::Ordinary,
    };
    let role = match (server.is_some_and(&mut take), ephemeral.is_some_and(take)) {
        (false, false) => MemberRole::Member,
        (true, false) => MemberRole::Server,
        (false, true) => MemberRole::Ephemeral,
        (true, true) => {
            return Err(Error::custom(
                "a node cannot be both `server` and `ephemeral`",
            ));
        }
    };
    Ok((MemberDuties { role, tier }, rest))
}

/// Returns the value of a switch, and blanks its line in the text.
pub(super) fn take_line(text: &mut String, value: Spanned<bool>) -> bool {
    let end = value.span().end;
    let start = text[..end].rfind('\n').map_or(0, |at| at + 1);
    text.replace_range(start..end, &" ".repeat(end - start));
    value.into_inner()
}

/// Returns the lines for the duties. The defaults have none, so that earlier releases can read the file.
pub(super) fn lines(duties: MemberDuties) -> String {
    let mut lines = String::new();
    if duties.role != MemberRole::Member {
        lines += &format!("{} = true\n", duties.role);
    }
    if duties.tier == MemberTier::Cold {
        lines += "cold = true\n";
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::setup::settings::Settings;

    #[test]
    fn the_role_is_read_as_people_write_it_and_survives_a_write_of_the_settings() {
        let folder = tempfile::tempdir().unwrap();
        let read = |text: &str| {
            std::fs::write(Settings::path(folder.path()), text).unwrap();
            Settings::read_with_role(folder.path())
        };
        for text in [
            "server = true\nweight = 2",
            "\u{feff}weight = 2\r\n  server=Yes # NAS\r\n",
        ] {
            let (settings, role) = read(text).unwrap();
            assert_eq!((settings.weight, role), (2, MemberRole::Server));
            settings.write(folder.path()).unwrap();
            assert_eq!(
                Settings::read_with_role(folder.path()).unwrap(),
                (settings, role)
            );
        }
        for text in [
            "cold = true\nserver = true",
            "\u{feff}server = on\r\n cold=Yes # NAS\r\n",
        ] {
            let (settings, role) = read(text).unwrap();
            settings.write(folder.path()).unwrap();
            let tier = Settings::read_tier(folder.path()).unwrap();
            assert_eq!((role, tier), (MemberRole::Server, MemberTier::Cold));
        }
        for wrong in [
            "server = 1",
            "server = true\nephemeral = true",
            "[apps]\nserver = true",
        ] {
            assert!(read(wrong).unwrap_err().to_string().contains("server"));
        }
    }
}
