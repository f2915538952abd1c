//! Asks for confirmation before changes that cannot be undone.

use std::fmt::Display;
use std::io::{self, BufRead, IsTerminal, Write};

use super::exit::{Exit, Failure};

/// Whether the user has confirmed a change in advance, with `--yes`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Consent {
    Given,
    Open,
}

impl From<bool> for Consent {
    /// Converts the flag `--yes`.
    fn from(is_given: bool) -> Self {
        if is_given { Self::Given } else { Self::Open }
    }
}

/// Asks the user, and fails unless the answer is yes. Without a terminal it fails at once, and
/// suggests `--yes`.
pub(crate) fn ask(question: impl Display) -> Result<(), Failure> {
    ask_first(question, "this cannot be undone")
}

/// The same as [`ask`], with the reason for the question.
pub(crate) fn ask_first(question: impl Display, reason: &str) -> Result<(), Failure> {
    if !io::stdin().is_terminal() || !io::stderr().is_terminal() {
        let message = format!("{reason}, and there is no terminal to ask for confirmation");
        return Err(Failure::new(Exit::Usage, message).hint("to confirm, add --yes"));
    }
    if !is_confirmed(question)? {
        let message = "cancelled: nothing was changed";
        return Err(Failure::new(Exit::Refused, message));
    }
    Ok(())
}

/// Asks the user on a terminal.
pub(super) fn is_confirmed(question: impl Display) -> io::Result<bool> {
    let mut answer = String::new();
    write!(io::stderr(), "{question} [y/N] ")?;
    io::stderr().flush()?;
    io::stdin().lock().read_line(&mut answer)?;
    Ok(matches!(&*answer.trim().to_lowercase(), "y" | "yes"))
}
