//! The compiled schemas of the mesh, which the driver publishes to all handles.
#![allow(missing_docs, reason = "internal")]

use std::io::Read;
use std::sync::Arc;

use flate2::Compression;
use flate2::bufread::{DeflateDecoder, DeflateEncoder};
use meshwork_leaf_core::{decode, encode};
use meshwork_protocol::Node;
use meshwork_schema::Schema;
use meshwork_sync::internals::stored_schemas;
use meshwork_sync::{Key, Prefix};
use tokio::sync::watch;

/// The schema for the keys that match a pattern.
#[derive(Debug)]
pub struct MeshSchema {
    pattern: String,
    json: String,
    pub(crate) rules: Schema,
    definition: Vec<u8>,
}

#[derive(Debug, Default)]
pub struct KnownSchemas {
    pub all: Vec<Arc<MeshSchema>>,
    /// Whether this node is a limited member, which has no administrators.
    pub(crate) is_limited: bool,
}

#[derive(Clone, Debug, Default)]
pub struct SchemaFeed(pub(crate) watch::Sender<KnownSchemas>);

impl SchemaFeed {
    pub fn of(node: &Node) -> Self {
        let feed = Self::default();
        feed.refresh(node);
        feed
    }

    /// Compiles the schemas that have changed. Only the task of the driver calls this.
    pub(crate) fn refresh(&self, node: &Node) {
        let known = self.0.borrow().all.clone();
        let all = stored_schemas(node.replication().policies()).filter_map(|definition| {
            let same = known.iter().find(|it| it.definition == definition);
            same.cloned()
                .or_else(|| MeshSchema::decode(definition).map(Arc::new))
        });
        let mut all = Vec::from_iter(all);
        all.sort_by(|one, other| one.pattern.cmp(&other.pattern));
        let has_changed = all
            .iter()
            .map(Arc::as_ptr)
            .ne(known.iter().map(Arc::as_ptr));
        self.0.send_if_modified(|it| {
            (it.all, it.is_limited) = (all, node.is_limited());
            has_changed
        });
    }
}

/// Compiles a schema that a node has listed, so that the program can check a file with it.
pub fn compile_schema(pattern: String, json: String) -> MeshSchema {
    let rules = Schema::parse(&json).unwrap_or_else(|error| {
        tracing::warn!(pattern, %error, "this node cannot enforce a schema: upgrade it");
        Schema::default()
    });
    MeshSchema {
        pattern,
        json,
        rules,
        definition: Vec::new(),
    }
}

/// Returns the compiled rules of a schema.
pub const fn rules_of(schema: &MeshSchema) -> &Schema {
    &schema.rules
}

impl MeshSchema {
    /// Returns the prefix of the keys, in which `*` stands for any text up to the next slash.
    pub fn pattern(&self) -> &str {
        &self.pattern
    }

    /// Returns the JSON Schema.
    pub fn json(&self) -> &str {
        &self.json
    }

    /// Whether the schema applies to any key below a prefix.
    pub fn concerns(&self, keys: &Prefix) -> bool {
        self.unmatched(&keys.namespace, &keys.name).is_some()
    }

    /// Whether the schema applies to a key.
    pub fn covers(&self, key: &Key) -> bool {
        self.unmatched(key.namespace(), key.name()) == Some(0)
    }

    /// Returns the length of the pattern that is left at the end of a name, unless the two differ.
    fn unmatched(&self, namespace: &str, name: &[u8]) -> Option<usize> {
        let mut rest = self
            .pattern
            .strip_prefix(namespace)?
            .strip_prefix('/')?
            .as_bytes();
        for byte in name {
            rest = match rest {
                [] => break,
                [b'*', _, after @ ..] if *byte == b'/' => after,
                [b'*', ..] => rest,
                [next, after @ ..] => (next == byte).then_some(after)?,
            };
        }
        Some(rest.len())
    }

    /// Returns the stored form. It is compressed, because a record of settings has only 16 KiB.
    pub(crate) fn encode(pattern: &str, json: &str) -> Option<Vec<u8>> {
        let mut packed = Vec::new();
        DeflateEncoder::new(json.as_bytes(), Compression::best())
            .read_to_end(&mut packed)
            .ok()?;
        Some(encode(&(pattern, packed))).filter(|it| it.len() <= 16 << 10)
    }

    /// Returns the pattern in the stored form.
    pub(crate) fn pattern_in(definition: &[u8]) -> Option<String> {
        decode::<(String, Vec<u8>)>(definition).map(|(pattern, _)| pattern)
    }

    fn decode(definition: &[u8]) -> Option<Self> {
        let ((pattern, packed), mut json) =
            (decode::<(String, Vec<u8>)>(definition)?, String::new());
        DeflateDecoder::new(&*packed)
            .take(Schema::BYTES_MAX as u64)
            .read_to_string(&mut json)
            .ok()?;
        Some(Self {
            definition: definition.into(),
            ..compile_schema(pattern, json)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_star_matches_up_to_the_next_slash() {
        let schema = MeshSchema::decode(&MeshSchema::encode("p/@*/*/v/", "{}").unwrap()).unwrap();
        for (path, expected) in [
            ("p/@ann/a/v/1/2", [true, true]),
            ("p/@*//v/1", [true, true]),
            ("p/@ann/a/v", [false, true]),
            ("p/@an", [false, true]),
            ("p/@ann/a/b/v/1", [false, false]),
            ("pp/@ann/a/v/1", [false, false]),
        ] {
            let key = Key::parse(path).unwrap();
            assert_eq!(
                [schema.covers(&key), schema.concerns(&(&key).into())],
                expected,
                "{path}"
            );
        }
    }
}
