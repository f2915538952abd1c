//! The records of schemas, one for each pattern. The engine distributes them without reading them.
#![allow(clippy::missing_errors_doc, reason = "internal")]

use crate::message::policy::Policy;
use crate::policy::namespaces::SCHEMA_RECORD;
use crate::policy::settings::SetNamespace;
use crate::policy::{Administration, Policies};

impl Policy {
    /// A pattern with its schema. The value is empty after its removal.
    pub(super) const SCHEMA: u16 = 30;
}

/// Returns the definitions of all schemas.
pub fn stored_schemas(policies: &Policies) -> impl Iterator<Item = &[u8]> {
    let records = policies.namespaces.named(SCHEMA_RECORD);
    records.filter_map(|(_, it)| it.said(Policy::SCHEMA).filter(|it| !it.is_empty()))
}

/// Sets the definition for a pattern on all nodes. An empty definition removes the schema.
pub fn store_schema(
    mut admin: Administration<'_>,
    pattern: &str,
    definition: Vec<u8>,
) -> Result<(), SetNamespace> {
    let hash = blake3::hash(pattern.as_bytes()).to_hex();
    let name = format!("{SCHEMA_RECORD}{:.32}", hash.as_str());
    admin.admit_settings(&name)?;
    let known = admin.policies.policy(&name);
    if known.said(Policy::SCHEMA).is_some() || !definition.is_empty() {
        let record = known.with(Policy::SCHEMA, admin.io.next_stamp(), definition);
        admin.policies.say(name, record, admin.io);
    }
    Ok(())
}
