//! Quoting for the commands that messages offer for copying.

use std::borrow::Cow;
use std::fmt::Write;
use std::path::{Path, PathBuf};

use meshwork_sync::{Key, Prefix};

/// A name or path that can be an argument of a command.
pub trait ShellArgument {
    /// Returns the bytes that the command has to receive.
    fn argument(&self) -> Cow<'_, [u8]>;
}

/// Quotes an argument for the user's shell, if necessary.
///
/// The result has no control character, and no backtick that would end the command in a message.
/// The shells of Windows share no quoting for some characters, so such a text becomes `NAME` there.
pub fn shell_word(text: &(impl ShellArgument + ?Sized)) -> String {
    let bytes = text.argument();
    let plain: &[u8] = if cfg!(windows) {
        br"/._-+:\"
    } else {
        b"/._-+:"
    };
    let is_plain = |byte: &u8| byte.is_ascii_alphanumeric() || plain.contains(byte);
    match (
        !bytes.is_empty() && bytes.iter().all(is_plain),
        cfg!(windows),
    ) {
        (true, _) => String::from_utf8_lossy(&bytes).into_owned(),
        (false, true) => for_windows(&String::from_utf8_lossy(&bytes)),
        (false, false) => for_unix(&bytes),
    }
}

fn for_unix(bytes: &[u8]) -> String {
    let escape = |word: &mut String, bytes: &[u8]| {
        for byte in bytes {
            write!(word, r"'$'\x{byte:02x}''").expect("a string takes any text");
        }
    };
    let mut word = String::from("'");
    for chunk in bytes.utf8_chunks() {
        for letter in chunk.valid().chars() {
            match letter {
                // The shell fish reads a backslash as an escape inside quotes, too.
                '\'' | '\\' => word.extend(['\'', '\\', letter, '\'']),
                _ if letter == '`' || letter.is_control() => {
                    escape(&mut word, letter.encode_utf8(&mut [0; 4]).as_bytes());
                }
                _ => word.push(letter),
            }
        }
        escape(&mut word, chunk.invalid());
    }
    word + "'"
}

fn for_windows(text: &str) -> String {
    // A single backslash would escape the quote.
    let end = if text.ends_with('\\') { "\\" } else { "" };
    match text.contains(|it: char| it.is_control() || "$`%!\"“”„\u{fffd}".contains(it)) {
        true => "NAME".into(),
        false => format!("\"{text}{end}\""),
    }
}

impl ShellArgument for str {
    fn argument(&self) -> Cow<'_, [u8]> {
        self.as_bytes().into()
    }
}

impl ShellArgument for String {
    fn argument(&self) -> Cow<'_, [u8]> {
        self.as_bytes().into()
    }
}

impl ShellArgument for Path {
    fn argument(&self) -> Cow<'_, [u8]> {
        self.as_os_str().as_encoded_bytes().into()
    }
}

impl ShellArgument for PathBuf {
    fn argument(&self) -> Cow<'_, [u8]> {
        self.as_path().argument()
    }
}

impl ShellArgument for Key {
    fn argument(&self) -> Cow<'_, [u8]> {
        [self.namespace().as_bytes(), self.name()]
            .join(&b'/')
            .into()
    }
}

impl ShellArgument for Prefix {
    fn argument(&self) -> Cow<'_, [u8]> {
        [self.namespace.as_bytes(), &self.name].join(&b'/').into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[cfg(unix)]
    fn a_shell_passes_any_name_on_unchanged() {
        let all: Vec<u8> = (1..=255).collect();
        for name in [
            &b"'$(echo ran)'"[..],
            b"`echo ran`",
            br"\';echo ran",
            "ä\u{9b}".as_bytes(),
            &all,
        ] {
            let key = Key::new("notes", name).unwrap();
            let word = shell_word(&key);
            assert!(!word.contains(|it: char| it == '`' || it.is_control()));
            let mut shell = std::process::Command::new("bash");
            let printed = shell.args(["-c", &format!("printf %s {word}")]).output();
            assert_eq!(printed.unwrap().stdout, *key.argument(), "{word}");
        }
    }

    #[test]
    fn windows_gets_no_text_that_one_of_its_shells_expands() {
        assert_eq!(for_windows(r"a & b\"), r#""a & b\\""#);
        for name in ["$(calc)", "%PATH%", "\" & calc", "”; calc"] {
            assert_eq!(for_windows(name), "NAME");
        }
    }
}
