//! Keeps the text of users from starting lines in errors and logs.

use core::fmt::{self, Display, Write};

/// Displays a text with its line ends and other control characters as escapes.
pub fn one_line(text: &str) -> impl Display {
    fmt::from_fn(move |f| {
        for letter in text.chars() {
            if letter.is_control() || matches!(letter, '\u{2028}' | '\u{2029}') {
                letter.escape_default().fmt(f)?;
            } else {
                f.write_char(letter)?;
            }
        }
        Ok(())
    })
}
