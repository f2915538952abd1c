//! Judges the writes of a handle by the schemas of the mesh.
//!
//! Only the member that receives a write judges it. Replicas accept all deltas of their peers, so
//! they converge even if their schemas differ.
#![allow(missing_docs, reason = "internal")]

use std::sync::Arc;

use meshwork_crdt::Object;
use meshwork_schema::{Misfit, RecordWriter, Schema};
use meshwork_sync::internals::{Author, WriteCheck, bundle_values, is_bundle, violation};
use meshwork_sync::{Key, Prefix, SchemaViolation};
use tokio::sync::watch;

use super::Mesh;
use crate::driver::schemas::{KnownSchemas, MeshSchema};

/// The author of the writes of a handle.
#[derive(Clone, Debug, Default)]
pub enum SchemaWriter {
    /// The writes were judged before, or are copies.
    Judged,
    #[default]
    Administrator,
    Client(Arc<WriterIdentity>),
}

/// A user, token or device, as `x-creator` and `x-role` see it.
#[derive(Debug, Default)]
pub struct WriterIdentity {
    pub user: Option<String>,
    /// Each role after the prefix below which it holds. An empty prefix stands for all keys.
    /// An empty role hides the roles of other prefixes, apart from those for all keys.
    pub roles: Vec<(String, String)>,
}

/// The schemas for one key, with its writer.
#[derive(Debug)]
pub(crate) struct KeyRules {
    schemas: Vec<Arc<MeshSchema>>,
    /// `None` for an administrator.
    client: Option<Arc<WriterIdentity>>,
    roles: Vec<String>,
}

type SchemaVerdict = Result<(), Box<SchemaViolation>>;

impl Mesh {
    pub(crate) fn writing_as(&self, writer: SchemaWriter) -> Self {
        Self {
            writer,
            ..self.clone()
        }
    }

    /// Returns `None` if no schema restricts this handle's writes of a key.
    pub(crate) fn rules_for(&self, key: &Key) -> Option<KeyRules> {
        let known = self.running.schemas.0.borrow();
        let schemas = Vec::from_iter(known.all.iter().filter(|it| it.covers(key)).cloned());
        schemas.first()?;
        let client = match &self.writer {
            SchemaWriter::Judged => return None,
            SchemaWriter::Administrator => known.is_limited.then(Arc::default),
            SchemaWriter::Client(client) => Some(Arc::clone(client)),
        };
        let holds = |prefix: &str| {
            prefix.is_empty() || Prefix::parse(prefix).is_ok_and(|it| it.covers(key))
        };
        let roles = client
            .iter()
            .flat_map(|it| &it.roles)
            .filter(|it| holds(&it.0));
        let is_hidden = roles.clone().any(|it| it.1.is_empty());
        let roles = roles.filter(|it| !is_hidden || it.0.is_empty());
        let roles = roles.map(|it| it.1.clone()).collect();
        Some(KeyRules {
            schemas,
            client,
            roles,
        })
    }

    pub(super) fn author_of(&self, key: &Key) -> Author {
        match self.rules_for(key) {
            Some(rules) => Author::Checked(self.author().into(), Arc::new(rules)),
            None => self.author(),
        }
    }
}

impl KeyRules {
    /// Judges a value that replaces another without a merge.
    pub(crate) fn judge_value(
        &self,
        key: &Key,
        before: Option<&[u8]>,
        value: &[u8],
    ) -> SchemaVerdict {
        self.each(key, |it| it.judge_value(before, value, self.writer()))
    }

    /// Whether the verdict on a valid value depends on the value before.
    pub(crate) fn is_guarded(&self) -> bool {
        self.schemas
            .iter()
            .any(|it| it.rules.is_guarded(self.writer()))
    }

    fn writer(&self) -> RecordWriter<'_> {
        match &self.client {
            Some(client) => RecordWriter::Client {
                user: client.user.as_deref(),
                roles: &self.roles,
            },
            None => RecordWriter::Administrator,
        }
    }

    fn each(&self, key: &Key, check: impl Fn(&Schema) -> Result<(), Misfit>) -> SchemaVerdict {
        self.schemas
            .iter()
            .try_for_each(|it| check(&it.rules))
            .map_err(|it| violation_of(key, &it))
    }
}

impl WriteCheck for KeyRules {
    fn judge(&self, key: &Key, [before, delta]: [&Object; 2]) -> SchemaVerdict {
        if is_bundle(key) {
            let mut entries = bundle_values(delta).filter(|it| !it.1.json.is_empty());
            return entries.try_for_each(|it| self.judge_value(key, None, it.1.json));
        }
        self.each(key, |it| it.judge(before, delta, self.writer()))
    }
}

pub(crate) fn violation_of(key: &Key, misfit: &Misfit) -> Box<SchemaViolation> {
    violation(key, [&misfit.field, &misfit.rule, &misfit.to_string()])
}

pub fn set_writer(mesh: &mut Mesh, writer: SchemaWriter) {
    mesh.writer = writer;
}

pub fn follow_schemas(mesh: &Mesh) -> watch::Receiver<KnownSchemas> {
    mesh.running.schemas.0.subscribe()
}
