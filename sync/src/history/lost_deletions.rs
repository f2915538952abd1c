//! The time of the latest deletion in a namespace that the history has no room for.
//!
//! Without it, a listing of deleted keys would look complete after the history has overflowed.

use crate::io::Io;
use crate::records::meta;
use crate::store::{ReadStore, Space};

/// Notes that a key which was deleted at `at_ms` cannot be restored from this store.
pub(super) fn note(namespace: &str, at_ms: u64, io: &mut Io) {
    if latest_ms(namespace, io).unwrap_or_default() < Some(at_ms) {
        io.put_meta(record_of(namespace), at_ms.to_be_bytes().to_vec());
    }
}

/// Returns the time of the latest such deletion, in milliseconds since 1970.
pub(super) fn latest_ms(namespace: &str, io: &Io) -> Result<Option<u64>, ReadStore> {
    let record = io.store().get(Space::Meta, &record_of(namespace))?;
    let bytes = record.and_then(|it| it.try_into().ok());
    Ok(bytes.map(u64::from_be_bytes))
}

/// Two bytes of a hash bound the number of records. Namespaces that share one only report a loss too often.
fn record_of(namespace: &str) -> Vec<u8> {
    let [first, second, ..] = *blake3::hash(namespace.as_bytes()).as_bytes();
    [meta::LOST_DELETION, &[first, second]].concat()
}
