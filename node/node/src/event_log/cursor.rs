//! The place of a reader in a stream.

use std::fmt;
use std::str::FromStr;

use meshwork_sync::{Cursor, EntryId};

/// The place of a reader in an [`EventLog`](crate::EventLog). The default is the start.
///
/// A cursor is text, and can be stored anywhere. The id of an entry is a cursor, too: it stands for
/// the entries after it, without those that arrive late.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LogCursor {
    /// The greatest id that the reader has.
    pub(super) after: Option<EntryId>,
    /// The place in the order of changes of the node up to which the reader has the late entries.
    pub(super) changes: Option<Cursor>,
}

/// A text is not a cursor of a log. The caller is at fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "this is no cursor of a log: pass `start`, the id of an entry, or the cursor of an earlier read"
)]
#[non_exhaustive]
pub struct ParseLogCursor;

const START: &str = "start";

impl From<EntryId> for LogCursor {
    fn from(after: EntryId) -> Self {
        Self {
            after: Some(after),
            changes: None,
        }
    }
}

impl fmt::Display for LogCursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.after, self.changes) {
            (None, _) => f.write_str(START),
            (Some(after), None) => write!(f, "{after}"),
            (Some(after), Some(changes)) => write!(f, "{after}.{changes}"),
        }
    }
}

impl FromStr for LogCursor {
    type Err = ParseLogCursor;

    fn from_str(text: &str) -> Result<Self, ParseLogCursor> {
        if text == START {
            return Ok(Self::default());
        }
        let (after, changes) = text.split_once('.').unzip();
        let after = after.unwrap_or(text).parse().ok();
        let changes = changes.map(str::parse).transpose().ok();
        let (after, changes) = after.zip(changes).ok_or(ParseLogCursor)?;
        let after = Some(after);
        Ok(Self { after, changes })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cursor_is_the_start_an_id_or_an_id_with_a_place() {
        let id = "019b55d4a8000000-00000000000000ff";
        for text in [START, id, &format!("{id}.00000000000000ff-1-2a")] {
            assert_eq!(text.parse::<LogCursor>().unwrap().to_string(), text);
        }
        for wrong in ["", "now", "00000000000000ff-1-2a", &format!("{id}.")] {
            assert_eq!(wrong.parse::<LogCursor>(), Err(ParseLogCursor), "{wrong}");
        }
    }
}
