//! Exit codes, and the failures of commands.

use std::error::Error;
use std::process::ExitCode;

/// The meaning of an exit code. `meshwork --help` lists the numbers, and they do not change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Exit {
    /// Another failure, such as that of a disk or a file, or an answer that cannot be read.
    Failed = 1,
    /// The command line is wrong. The parser of arguments uses the same number.
    Usage = 2,
    /// No node runs on the data folder.
    NoNode = 3,
    /// There is no such key, field or document.
    NotFound = 4,
    /// Not enough nodes answered in time, or the node is busy.
    Unavailable = 5,
    /// The request was valid, but was refused: a wrong kind or value, a limit, a used ticket.
    Refused = 6,
    /// The node has left its mesh for good, or was removed. A supervisor should not restart it.
    Out = 7,
    /// The disk failed during a write, which may or may not take effect.
    Unknown = 8,
    /// A file was written, but some data could not be read. The message lists the missing parts.
    Incomplete = 9,
    /// The adapter of `meshwork laws` hangs, has ended, or cannot be tested for another reason.
    BadAdapter = 10,
}

/// The exit code of a program that Ctrl-C has ended.
pub(crate) const INTERRUPTED: i32 = 130;

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> Self {
        Self::from(exit as u8)
    }
}

/// The reason why a command failed, and a hint for its user.
#[derive(Debug)]
pub(crate) struct Failure {
    pub(crate) exit: Exit,
    pub(crate) message: String,
    pub(crate) hint: Option<String>,
    /// The error code of the HTTP API, if the node refused the request.
    pub(crate) code: Option<String>,
}

impl Failure {
    pub(crate) fn new(exit: Exit, message: impl Into<String>) -> Self {
        Self {
            exit,
            message: message.into(),
            hint: None,
            code: None,
        }
    }

    /// Creates a failure from an error and its causes. A cause is left out if the message contains
    /// it already.
    pub(crate) fn from_error(exit: Exit, error: &dyn Error) -> Self {
        let mut message = error.to_string();
        let mut source = error.source();
        while let Some(cause) = source {
            let cause_text = cause.to_string();
            if !message.contains(&cause_text) {
                message.push_str(": ");
                message.push_str(&cause_text);
            }
            source = cause.source();
        }
        Self::new(exit, message)
    }

    pub(crate) fn hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = Some(hint.into());
        self
    }
}

/// An error that says nothing about its exit code.
impl<E: Error> From<E> for Failure {
    fn from(error: E) -> Self {
        Self::from_error(Exit::Failed, &error)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, thiserror::Error)]
    #[error("outer")]
    struct Outer(#[source] std::fmt::Error);

    #[test]
    fn a_cause_is_told_once() {
        let failure = Failure::from(Outer(std::fmt::Error));
        let expected = format!("outer: {}", std::fmt::Error);
        assert_eq!(failure.message, expected);
    }
}
