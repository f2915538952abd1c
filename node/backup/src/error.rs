//! The failures of backups and restores.

use std::convert::Infallible;
use std::error::Error;

/// The reason why a backup or a restore has failed.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{message}")]
#[non_exhaustive]
pub struct BackupError {
    /// The class of the failure.
    pub kind: FailureKind,
    /// The cause, in words.
    pub message: String,
    /// The next step, in terms of the command line.
    pub hint: Option<String>,
    /// Marks the failures that this crate handles itself.
    pub(crate) code: Option<String>,
}

/// The class of a [`BackupError`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum FailureKind {
    /// A disk or a file has failed.
    Failed,
    /// An argument or a setting is wrong.
    Usage,
    /// The node is not running.
    NoNode,
    /// The backup has no such key, or no state of that time.
    NotFound,
    /// Too few members have answered, or the storage cannot be reached. A retry may succeed.
    Unavailable,
    /// The backup is damaged, the storage is full, or the mesh refuses the request.
    Refused,
    /// The disk has failed during a write, which may or may not take effect.
    Unknown,
    /// The work is done except for the parts that the message or the report names.
    Incomplete,
}

impl BackupError {
    /// Creates an error without a hint.
    pub fn new(kind: FailureKind, message: impl Into<String>) -> Self {
        Self {
            kind,
            message: message.into(),
            hint: None,
            code: None,
        }
    }

    /// Creates an error from another one and its causes, without repeating any of them.
    pub fn from_error(kind: FailureKind, error: &dyn Error) -> Self {
        let mut message = error.to_string();
        for cause in
            std::iter::successors(error.source(), |it| (*it).source()).map(ToString::to_string)
        {
            if !message.contains(&cause) {
                message = format!("{message}: {cause}");
            }
        }
        Self::new(kind, message)
    }

    pub(crate) fn failed(error: impl Error) -> Self {
        Self::from_error(FailureKind::Failed, &error)
    }

    pub(crate) fn unavailable(error: impl Error) -> Self {
        Self::from_error(FailureKind::Unavailable, &error)
    }

    pub(crate) fn hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = Some(hint.into());
        self
    }
}

pub(crate) fn unreadable(name: &str) -> impl Fn(std::io::Error) -> BackupError {
    move |error| {
        BackupError::new(
            FailureKind::Failed,
            format!("{name} cannot be read: {error}"),
        )
    }
}

macro_rules! failed_from {
    ($($error:ty),+) => {$(
        impl From<$error> for BackupError {
            fn from(error: $error) -> Self {
                Self::failed(error)
            }
        }
    )+};
}

failed_from!(
    std::io::Error,
    getrandom::Error,
    postcard::SerializerError<Infallible, Infallible>,
    postcard::DeserializerError<postcard::UnexpectedEnd, Infallible>,
    serde_json::Error
);

impl From<meshwork_node::internals::backup::ImportError> for BackupError {
    fn from(error: meshwork_node::internals::backup::ImportError) -> Self {
        use meshwork_node::internals::backup::ImportError::{Erased, Failed, Refused, Unavailable};
        match error {
            Failed(why) => Self::new(FailureKind::Failed, why),
            Unavailable(why) => Self::new(FailureKind::Unavailable, why),
            Erased | Refused(_) => Self::from_error(FailureKind::Refused, &error),
        }
    }
}
