//! The settings `server` and `ephemeral`.
//!
//! They are no fields of [`Settings`](super::Settings), because applications construct that type.

use meshwork_membership::MemberRole;
use serde::Deserialize;
use serde::de::Error;
use toml::Spanned;

#[derive(Deserialize)]
struct RoleSettings {
    server: Option<Spanned<bool>>,
    ephemeral: Option<Spanned<bool>>,
}

/// Returns the role in a settings file, and the text with these lines blanked.
pub(super) fn split(text: &str) -> Result<(MemberRole, String), toml::de::Error> {
    let RoleSettings { server, ephemeral } = toml::from_str(text)?;
    let mut rest = text.to_owned();
    let mut take = |value: Spanned<bool>| {
        let end = value.span().end;
        let start = text[..end].rfind('\n').map_or(0, |at| at + 1);
        rest.replace_range(start..end, &" ".repeat(end - start));
        value.into_inner()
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
    Ok((role, rest))
}

/// Returns the line for a role. The default has none, so that earlier releases can read the file.
pub(super) fn line(role: MemberRole) -> String {
    match role == MemberRole::Member {
        true => String::new(),
        false => format!("{role} = true\n"),
    }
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
        for wrong in [
            "server = 1",
            "server = true\nephemeral = true",
            "[apps]\nserver = true",
        ] {
            assert!(read(wrong).unwrap_err().to_string().contains("server"));
        }
    }
}
