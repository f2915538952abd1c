//! The records of issued tickets in the store.

use meshwork_base::admission::{InviteRecord, TicketId};
use meshwork_sync::{ReadStore, Space, Store, readable_records};

/// The prefix of these records in the space for metadata.
const PREFIX: &[u8] = b"invite/";

/// Returns the key of the record of a ticket.
pub(crate) fn key(id: TicketId) -> Vec<u8> {
    [PREFIX, id.as_bytes()].concat()
}

/// Reads all records. Damaged ones are skipped, which makes their tickets invalid.
pub(crate) fn load(store: &dyn Store) -> Result<Vec<InviteRecord>, ReadStore> {
    let records = readable_records(store, Space::Meta, PREFIX)?;
    Ok(records
        .iter()
        .filter_map(|(_, bytes)| InviteRecord::decode(bytes).ok())
        .collect())
}
