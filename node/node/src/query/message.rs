//! The messages between a member that asks a query and the one that answers it.
//!
//! The member that asks opens a stream and sends one request. The other one sends an answer, or one
//! answer after another for a live query. A message is split into parts, so that each fits into a
//! frame.

use std::io;
use std::time::Duration;

use meshwork_net::{ContentReceiver, ContentSender};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize};

use super::answer::{RowSet, ViewAge};
use super::cell::Cell;
use super::error::QueryError;
use super::reader::ViewQuery;
use super::scan::AskedShare;
use super::splice::RowSplice;
use crate::mesh::session::SeenVersion;

/// The request.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct AskedQuery {
    pub(super) query: ViewQuery,
    /// The versions that the client has seen.
    pub(super) seen: Vec<SeenVersion>,
    pub(super) is_live: bool,
    /// The keys to scan instead of a view.
    pub(super) share: Option<AskedShare>,
}

/// An answer.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) enum SentAnswer {
    Failed(QueryError),
    Rows {
        columns: Vec<String>,
        rows: Vec<Vec<Cell>>,
        state: SentState,
    },
    /// The differences from the previous answer to a live query.
    Changes {
        splices: Vec<RowSplice>,
        state: SentState,
    },
    /// The partitions that the following rows cover, one bit for each.
    Covers(#[serde(with = "serde_bytes")] Vec<u8>),
}

/// The facts about an answer, apart from its rows.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct SentState {
    more: bool,
    cursor: String,
    missing: usize,
    stale: bool,
    #[serde(deserialize_with = "false_if_absent")]
    skipped: bool,
}

/// The message of protocol 7 ends before this field.
fn false_if_absent<'de, D: Deserializer<'de>>(rest: D) -> Result<bool, D::Error> {
    Ok(bool::deserialize(rest).unwrap_or(false))
}

/// Reads messages from a stream.
#[derive(Debug)]
pub(super) struct MessageReader {
    receiver: ContentReceiver,
    /// The parts of a message that have arrived.
    parts: Vec<u8>,
    /// The time without a byte after which reading fails.
    pub(super) silence_max: Option<Duration>,
}

/// The length of a part. Its frame begins with a byte that is 1 for the last part of a message.
const PART_BYTES: usize = 256 << 10;
/// The longest message. An answer is shorter.
const MESSAGE_BYTES_MAX: usize = 32 << 20;

/// The beginning of a request that a member must not answer without knowing its scope. For earlier
/// releases, this is a namespace that is not UTF-8, so they close the stream.
const SCOPED: [u8; 2] = [1, 0xff];

impl AskedQuery {
    pub(super) fn encode(&self) -> Vec<u8> {
        let scope = &self.query.scope;
        let begin = if scope.within.is_some() || scope.is_typed {
            SCOPED.to_vec()
        } else {
            Vec::new()
        };
        postcard::serialize_with_flavor(&(self, scope), begin).expect("a request has known lengths")
    }

    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let scoped = bytes.strip_prefix(&SCOPED);
        let (mut asked, rest) = postcard::take_from_bytes::<Self>(scoped.unwrap_or(bytes)).ok()?;
        if scoped.is_some() || !rest.is_empty() {
            asked.query.scope = postcard::from_bytes(rest).ok()?;
        }
        Some(asked)
    }
}

impl SentState {
    pub(super) fn of(rows: &RowSet) -> Self {
        Self {
            more: rows.more,
            cursor: rows.age.cursor.clone(),
            missing: rows.age.missing,
            stale: rows.age.stale,
            skipped: rows.age.skipped,
        }
    }

    /// Completes an answer of a member.
    pub(super) fn set_in(self, rows: &mut RowSet, node: String) {
        rows.more = self.more;
        rows.age = ViewAge {
            node,
            cursor: self.cursor,
            missing: self.missing,
            stale: self.stale,
            skipped: self.skipped,
        };
    }
}

/// Sends a message.
pub(super) async fn send(sender: &mut ContentSender, message: &impl Serialize) -> io::Result<()> {
    let message = postcard::to_vec(message).map_err(io::Error::other)?;
    send_bytes(sender, &message).await
}

pub(super) async fn send_bytes(sender: &mut ContentSender, message: &[u8]) -> io::Result<()> {
    let mut parts = message.chunks(PART_BYTES).peekable();
    while let Some(part) = parts.next() {
        let is_last = u8::from(parts.peek().is_none());
        sender.send(&[&[is_last][..], part].concat()).await?;
    }
    Ok(())
}

impl MessageReader {
    pub(super) const fn new(receiver: ContentReceiver) -> Self {
        let parts = Vec::new();
        Self {
            receiver,
            parts,
            silence_max: None,
        }
    }

    /// Returns the next message, or `None` at the end of the stream. Dropping the future loses
    /// nothing.
    pub(super) async fn next<T: DeserializeOwned>(&mut self) -> io::Result<Option<T>> {
        let message = self.next_bytes().await?;
        message
            .map(|it| postcard::from_bytes(&it).map_err(io::Error::other))
            .transpose()
    }

    pub(super) async fn next_bytes(&mut self) -> io::Result<Option<Vec<u8>>> {
        while let Some(frame) = match self.silence_max {
            Some(silence) => self.receiver.next_within(silence).await?,
            None => self.receiver.next().await?,
        } {
            let (is_last, part) = frame.split_first().ok_or(io::ErrorKind::InvalidData)?;
            if self.parts.len() + part.len() > MESSAGE_BYTES_MAX {
                return Err(io::ErrorKind::FileTooLarge.into());
            }
            self.parts.extend_from_slice(part);
            if *is_last == 1 {
                return Ok(Some(std::mem::take(&mut self.parts)));
            }
        }
        Ok(None)
    }
}

#[cfg(test)]
meshwork_test_formats::pin_format!(
    queries,
    meshwork_sync::Terms::NEWEST.version,
    [AskedQuery, SentAnswer]
);

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::query::error::SqlPlace;

    fn sent<T: Serialize + DeserializeOwned>(message: &T) -> T {
        postcard::from_bytes(&postcard::to_vec(message).unwrap()).unwrap()
    }

    #[test]
    fn messages_arrive_as_they_were_sent() {
        let cells = vec![
            Cell::Null,
            Cell::Integer(-1),
            Cell::Real(0.5),
            Cell::Bytes(vec![0xff]),
            Cell::Json("[1]".into()),
        ];
        let mut asked = AskedQuery {
            query: ViewQuery {
                namespace: "notes".into(),
                sql: "SELECT ?".into(),
                parameters: cells.clone(),
                timeout: Duration::from_millis(1_500),
                scope: crate::query::reader::QueryScope::default(),
            },
            seen: Vec::new(),
            is_live: true,
            share: None,
        };
        let earlier_release =
            |asked: &AskedQuery| postcard::from_bytes::<AskedQuery>(&asked.encode()).ok();
        assert_eq!(earlier_release(&asked).as_ref(), Some(&asked));
        assert_eq!(
            AskedQuery::decode(&postcard::to_vec(&asked).unwrap()).as_ref(),
            Some(&asked)
        );
        asked.query.scope.within = Some(vec![b"ann/".into()]);
        assert_eq!(earlier_release(&asked), None);
        assert_eq!(AskedQuery::decode(&asked.encode()), Some(asked));
        let rows = RowSet {
            columns: vec!["a".into()],
            rows: vec![cells],
            more: true,
            age: ViewAge {
                cursor: "1-2-3".into(),
                ..ViewAge::default()
            },
        };
        let answer = SentAnswer::Rows {
            state: SentState::of(&rows),
            columns: rows.columns,
            rows: rows.rows,
        };
        assert_eq!(sent(&answer), answer);
        let mut of_protocol_7 = postcard::to_vec(&answer).unwrap();
        of_protocol_7.pop();
        assert_eq!(postcard::from_bytes(&of_protocol_7).ok(), Some(answer));
        let place = SqlPlace::of("SELECT x", 7);
        let failed = SentAnswer::Failed(QueryError::Sql {
            message: "no such column: x".into(),
            place,
        });
        assert_eq!(sent(&failed), failed);
    }
}
