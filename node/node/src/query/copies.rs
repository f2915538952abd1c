//! Reads this node's copies of keys, and converts them to rows.

use std::time::Duration;

use futures::{StreamExt, stream};
use meshwork_crdt::{CausalContext, Object};
use meshwork_sync::{Key, Level, ReadError};

use super::definition::ViewDefinition;
use super::file::RowChange;
use super::row::ViewRow;
use super::shown::shown_in_view;
use crate::driver::limits::room::Taken;
use crate::keys::bundles::EntryReader;
use crate::mesh::{Mesh, Options, RequestError};

/// The copies of some keys. A key without a copy was deleted, and has an empty object.
pub(super) struct ReadCopies {
    pub(super) short: Vec<(Key, Object)>,
    /// The keys that have to be read one after another, because they need much memory.
    pub(super) long: Vec<LongKey>,
}

pub(super) struct LongKey {
    key: Key,
    bytes: usize,
}

/// The number of keys that are read concurrently.
const READ_AT_ONCE: usize = 64;
/// The longest value that is read concurrently with others.
const SHORT_BYTES: usize = 32 << 10;
/// The interval at which a wait for memory is logged.
const LOG_EVERY: Duration = Duration::from_secs(5);

pub(super) async fn read_copies(
    mesh: &Mesh,
    keys: Vec<Key>,
) -> Result<ReadCopies, RequestError<ReadError>> {
    let (mut short, mut long) = (Vec::with_capacity(keys.len()), Vec::new());
    let reader = &EntryReader::new(mesh, Options::level(Level::Local));
    let read = stream::iter(keys).map(|key| async move {
        let found = read_copy(mesh, reader, &key, SHORT_BYTES).await;
        (key, found)
    });
    for (key, found) in read.buffered(READ_AT_ONCE).collect::<Vec<_>>().await {
        match found {
            Err(RequestError::Refused(ReadError::TooLong { bytes })) => {
                long.push(LongKey { key, bytes });
            }
            found => short.push((key, found?)),
        }
    }
    Ok(ReadCopies { short, long })
}

impl LongKey {
    /// Waits for memory, and reads the key.
    pub(super) async fn read(
        self,
        mesh: &Mesh,
    ) -> Result<((Key, Object), Taken), RequestError<ReadError>> {
        let taken = Taken::of(&mesh.running.limits.room);
        while taken.take(self.bytes, LOG_EVERY).await.is_err() {
            tracing::debug!("an SQL view or query waits for memory");
        }
        let reader = EntryReader::new(mesh, Options::level(Level::Local));
        let object = read_copy(mesh, &reader, &self.key, usize::MAX).await?;
        Ok(((self.key, object), taken))
    }
}

async fn read_copy(
    mesh: &Mesh,
    reader: &EntryReader<'_>,
    key: &Key,
    bytes_max: usize,
) -> Result<Object, RequestError<ReadError>> {
    let mut found = reader.read(key, bytes_max).await;
    if let Err(RequestError::Refused(ReadError::Damaged)) = found {
        // Another replica has the key.
        found = mesh
            .read_up_to(key, CausalContext::new(), Options::default(), bytes_max)
            .await;
    }
    match found {
        Err(RequestError::Refused(ReadError::NotHere)) => Ok(Object::new()),
        found => Ok(found?.object),
    }
}

pub(super) fn rows_of(
    mesh: &Mesh,
    copies: &[(Key, Object)],
    definition: &ViewDefinition,
) -> Vec<RowChange> {
    let rows = copies.iter().map(|(key, object)| {
        // A deleted key has no value to show.
        let shown = object
            .shows_value()
            .then(|| shown_in_view(mesh, key, object));
        RowChange {
            name: key.name().to_vec(),
            row: shown.and_then(|shown| ViewRow::of(key, object, &shown, definition)),
        }
    });
    rows.collect()
}
