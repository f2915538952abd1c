//! Sets and removes schemas, and finds the stored records that do not fit.

use std::sync::Arc;

use futures::{StreamExt, stream};
use meshwork_crdt::CausalContext;
use meshwork_schema::{InvalidSchema, Schema};
use meshwork_sync::internals::store_schema;
use meshwork_sync::{Key, List, Prefix, ReadError, SchemaViolation, SetNamespace, is_own};

use super::old_members::EnforcedSetting;
use super::patterns::with_stars;
use crate::driver::schemas::MeshSchema;
use crate::mesh::schemas::violation_of;
use crate::mesh::{Mesh, Options, RequestError};

/// A schema was not set. Nothing has changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SetSchema {
    /// The pattern is invalid.
    #[error(
        "a pattern has a namespace, a slash, and a slash after each `*` or name in braces, as in users/*/visits/"
    )]
    Pattern,
    /// The schema is malformed, or has an unsupported keyword.
    #[error(transparent)]
    Invalid(#[from] InvalidSchema),
    /// The schema does not fit into a record of settings.
    #[error("the schema exceeds 16 KiB after compression: shorten its descriptions and lists")]
    TooLarge,
    /// The mesh has too many schemas.
    #[error("a mesh can have {SCHEMAS_MAX} schemas: remove some, or use `*` in their patterns")]
    TooMany,
    /// This node cannot change settings.
    #[error(transparent)]
    Setting(#[from] SetNamespace),
}

/// One page from [`Mesh::misfits`].
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct MisfitPage {
    /// The number of records that were checked.
    pub checked: usize,
    /// The first violation of each record that does not fit.
    pub misfits: Vec<SchemaViolation>,
    /// Whether records may be missing, because they or their replicas could not be read.
    pub is_partial: bool,
    /// The `after` of the next page, if there is any.
    pub next: Option<Vec<u8>>,
}

/// Each write is compared with all patterns.
const SCHEMAS_MAX: usize = 256;

impl Mesh {
    /// Sets the JSON Schema for the keys below a pattern such as `users/*/visits/`, on all nodes.
    ///
    /// A name in braces is the same as `*`.
    ///
    /// Returns warnings about rules that are not enforced. Stored records stay as they are, and
    /// [`misfits`](Self::misfits) checks them. If the future is dropped, the schema may be set.
    ///
    /// # Errors
    /// [`SetSchema`].
    pub async fn set_schema(
        &self,
        pattern: &str,
        json: &str,
    ) -> Result<Vec<String>, RequestError<SetSchema>> {
        let pattern = &with_stars(pattern);
        fixed_part(pattern).ok_or(SetSchema::Pattern)?;
        let schema = Schema::parse(json).map_err(SetSchema::from)?;
        let compact = json
            .trim_start_matches('\u{feff}')
            .parse::<serde_json::Value>()
            .ok();
        let definition = compact.and_then(|it| MeshSchema::encode(pattern, &it.to_string()));
        if self
            .schemas()
            .iter()
            .filter(|it| it.pattern() != pattern)
            .count()
            >= SCHEMAS_MAX
        {
            return Err(SetSchema::TooMany.into());
        }
        self.store_schema(pattern, definition.ok_or(SetSchema::TooLarge)?)
            .await?;
        let mut warnings = schema.warnings();
        warnings.extend(EnforcedSetting::SCHEMAS.warning(self).await);
        if schema.is_extended() {
            warnings.extend(EnforcedSetting::EXTENDED_SCHEMAS.warning(self).await);
        }
        Ok(warnings)
    }

    /// Removes the schema of a pattern on all nodes, and returns whether there was any.
    ///
    /// # Errors
    /// [`SetSchema::Setting`].
    pub async fn remove_schema(&self, pattern: &str) -> Result<bool, RequestError<SetSchema>> {
        let is_known = self.schema(pattern).is_some();
        self.store_schema(&with_stars(pattern), Vec::new()).await?;
        Ok(is_known)
    }

    /// Returns the schemas that this node knows, in the order of their patterns.
    pub fn schemas(&self) -> Vec<Arc<MeshSchema>> {
        self.running.schemas.0.borrow().all.clone()
    }

    /// Returns the schema that was set for exactly this pattern.
    pub fn schema(&self, pattern: &str) -> Option<Arc<MeshSchema>> {
        let pattern = with_stars(pattern);
        self.schemas()
            .into_iter()
            .find(|it| it.pattern() == pattern)
    }

    /// Checks a page of the stored records against their schema. Dropping the future is safe.
    ///
    /// # Errors
    /// [`ReadError`] if the keys cannot be listed.
    pub async fn misfits(
        &self,
        schema: &MeshSchema,
        after: Option<Vec<u8>>,
    ) -> Result<MisfitPage, RequestError<ReadError>> {
        let (mesh, options @ Options { level, timeout }) =
            (&self.without_session(), Options::default());
        let (namespace, _) = schema.pattern().split_once('/').unwrap_or_default();
        let list = List {
            prefix: fixed_part(schema.pattern()),
            after,
            names_max: 1_000,
            level,
            timeout,
        };
        let listed = mesh.list(list).await?;
        let mut keys = Vec::from_iter(
            listed
                .names
                .iter()
                .filter_map(|it| Key::new(namespace, it).ok()),
        );
        keys.retain(|it| schema.covers(it));
        let mut page = MisfitPage {
            is_partial: listed.stale || listed.missing > 0,
            next: listed.next,
            ..MisfitPage::default()
        };
        let checks = stream::iter(keys).map(|key| async move {
            let found = mesh.read(&key, CausalContext::new(), options).await.ok()?;
            Some(
                schema
                    .rules
                    .check_stored(&found.object)
                    .map_err(|it| violation_of(&key, &it)),
            )
        });
        for verdict in checks.buffered(32).collect::<Vec<_>>().await {
            page.is_partial |= verdict.is_none();
            page.checked += usize::from(verdict.is_some());
            page.misfits
                .extend(verdict.and_then(Result::err).map(|it| *it));
        }
        Ok(page)
    }

    async fn store_schema(
        &self,
        pattern: &str,
        definition: Vec<u8>,
    ) -> Result<(), RequestError<SetSchema>> {
        let (pattern, feed) = (pattern.to_owned(), self.running.schemas.clone());
        let stored = self.call(move |node, _| {
            store_schema(node.replication_mut().administer(), &pattern, definition)
                .map(|()| feed.refresh(node))
        });
        Ok(stored
            .await
            .ok_or(RequestError::Stopped)?
            .map_err(SetSchema::from)?)
    }
}

/// Returns the part before the first `*`, if the pattern is valid.
fn fixed_part(pattern: &str) -> Option<Prefix> {
    let mut pieces = pattern.split('*');
    let prefix = Prefix::parse(pieces.next().filter(|it| it.contains('/'))?).ok()?;
    let is_valid = pieces.all(|it| it.starts_with('/'))
        && !pattern.contains(['{', '}'])
        && Prefix::parse(pattern).is_ok();
    (is_valid && !is_own(&prefix.namespace)).then_some(prefix)
}
