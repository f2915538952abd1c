//! The one way of all commands that destroy: plan, show the loss, ask, and only then apply.

use std::fmt::Display;
use std::io::{self, BufRead, IsTerminal, Write};

use super::exit::{Exit, Failure};
use super::output;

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

/// The data that a command would destroy.
pub(crate) struct PlannedLoss {
    /// Continues the words "This would", such as "delete 3 files".
    pub(crate) effect: String,
    /// The names of the lost things. Only the first ones are shown.
    pub(crate) items: Vec<String>,
}

pub(crate) const ITEMS_SHOWN: usize = 20;

/// Shows the loss that `plan` finds, and fails unless the user accepts it.
///
/// `plan` must change nothing. It returns `None` only if it knows that nothing is lost, and no
/// question is asked then. With consent it does not run, because it may read much.
pub(crate) fn accept_loss(
    consent: Consent,
    plan: impl FnOnce() -> Result<Option<PlannedLoss>, Failure>,
) -> Result<(), Failure> {
    if consent == Consent::Given {
        return Ok(());
    }
    let Some(PlannedLoss { effect, items }) = plan()? else {
        return Ok(());
    };

    let end = if items.is_empty() { '.' } else { ':' };
    output::note(format_args!(
        "This would {}{end}",
        output::one_line(&effect)
    ));
    for item in items.iter().take(ITEMS_SHOWN) {
        output::note(format_args!("  {}", output::one_line(item)));
    }
    if items.len() > ITEMS_SHOWN {
        output::note(format_args!("  and {} more", items.len() - ITEMS_SHOWN));
    }

    ask_first("Continue?", "data would be lost")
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

fn is_confirmed(question: impl Display) -> io::Result<bool> {
    let mut answer = String::new();
    write!(io::stderr(), "{question} [y/N] ")?;
    io::stderr().flush()?;
    io::stdin().lock().read_line(&mut answer)?;
    Ok(matches!(&*answer.trim().to_lowercase(), "y" | "yes"))
}
