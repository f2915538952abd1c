//! The keys in which a consumer stores its position.

use futures::{StreamExt, TryStreamExt, stream};
use meshwork_crdt::{Object, Op};
use meshwork_sync::{Expires, InvalidKey, Key, KeyChange, ReadError, Work, WorkFunction};

use super::marks::{MarkHash, mark_hash};
use super::receipt::BatchReceipt;
use crate::event_log::LogError;
use crate::event_log::read::PAGE_MAX;
use crate::keys::bundles::EntryReader;
use crate::mesh::{Mesh, Options, RequestError};

/// The stored position of a consumer. A confirmation needs only this, because it reads no log.
#[derive(Debug)]
pub struct ConsumerPosition {
    /// The keys of the position begin with this name and a slash.
    name: Key,
}

/// The beginnings of the names below that of a consumer.
pub(super) const MARKS: &str = "done-";
pub(super) const PLACE: &str = "place-";
pub(super) const START: &str = "start-";
pub(super) const EXPIRY: &str = "expiry-";

/// The length of the longest name below that of a consumer.
const OWN_NAME_BYTES: usize = 29;

impl ConsumerPosition {
    /// Returns the position of the consumer with a name.
    ///
    /// # Errors
    /// [`InvalidKey`] if the name is too long.
    pub fn new(name: Key) -> Result<Self, InvalidKey> {
        let position = Self { name };
        position.key(&"0".repeat(OWN_NAME_BYTES))?;
        Ok(position)
    }

    /// Stores the marks and the place of a receipt.
    ///
    /// # Errors
    /// [`LogError::ForeignReceipt`], or [`LogError::Write`], after which the call can be repeated.
    pub async fn confirm(
        &self,
        mesh: &Mesh,
        receipt: &BatchReceipt,
        options: Options,
    ) -> Result<(), LogError> {
        if receipt.owner.is_some_and(|it| it.consumer != self.id()) {
            return Err(LogError::ForeignReceipt);
        }

        // The first read has stored this record. Without it, the consumer was reset since, and its
        // place would hide the earlier entries.
        let mut place = receipt.place.as_ref();
        if let Some(owner) = receipt.owner.filter(|_| place.is_some()) {
            let name = own_name(EXPIRY, owner.prefix);
            let (record, _stale) = self.read(mesh, &name, options).await?;
            place = place.filter(|_| record.has_value());
        }

        let mut changes = Vec::<(String, Work)>::new();
        for (group, marks) in receipt.marks.clone() {
            let work = WorkFunction::new(move |draft| marks.write(draft));
            changes.push((group.name(), work.into()));
        }
        if let Some(owner) = receipt.owner
            && let Some(record) = owner.expiry
        {
            changes.push((
                own_name(EXPIRY, owner.prefix),
                Op::Put(record.encode()).into(),
            ));
        }

        let writes =
            stream::iter(changes).map(|(name, work)| self.write(mesh, name, work, options));
        writes.buffered(PAGE_MAX).try_collect::<()>().await?;

        // The place follows the marks. Otherwise a failed confirmation would hide its entries until
        // the next scan.
        if let Some((id, place)) = place {
            let put = Op::Put(place.encode());
            self.write(mesh, own_name(PLACE, *id), put.into(), options)
                .await?;
        }
        Ok(())
    }

    /// Returns the hash that names this consumer in its receipts.
    pub(super) fn id(&self) -> MarkHash {
        mark_hash(&[self.name.namespace().as_bytes(), self.name.name()])
    }

    pub(super) const fn name(&self) -> &Key {
        &self.name
    }

    pub(super) fn key(&self, name: &str) -> Result<Key, InvalidKey> {
        let name = [self.name.name(), b"/", name.as_bytes()].concat();
        Key::new(self.name.namespace(), &name)
    }

    /// Reads a key of the position. Also returns whether the answer may be outdated.
    pub(super) async fn read(
        &self,
        mesh: &Mesh,
        name: &str,
        options: Options,
    ) -> Result<(Object, bool), LogError> {
        let key = self.key(name)?;
        match EntryReader::new(mesh, options).read(&key, usize::MAX).await {
            Ok(found) => Ok((found.object, found.stale)),
            // Without the replicas, a key that this node lacks counts as absent. At worst, the
            // consumer then gets an entry again.
            Err(RequestError::Refused(ReadError::NotHere)) => Ok((Object::new(), true)),
            Err(error) => Err(error.into()),
        }
    }

    /// The lifetime of the namespace does not apply, because a mark must outlive its entry.
    pub(super) async fn write(
        &self,
        mesh: &Mesh,
        name: String,
        work: Work,
        options: Options,
    ) -> Result<(), LogError> {
        let change = KeyChange {
            key: self.key(&name)?,
            work,
            expires: Expires::Never,
            level: options.level,
            timeout: options.timeout,
        };

        let written = mesh.write_in_session(change).await;
        let written = written.ok_or(LogError::Write(RequestError::Stopped))?;
        written.map_err(|error| LogError::Write(error.into()))?;
        Ok(())
    }
}

pub(super) fn own_name(kind: &str, id: MarkHash) -> String {
    format!("{kind}{:016x}", u64::from_be_bytes(id))
}
