//! The functions of a node for queries and views.

use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use meshwork_sync::{Prefix, Right};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::answer::{QueryRows, RowSet};
use super::ask::{LiveRows, run};
use super::cell::Cell;
use super::definition::ViewDefinition;
use super::error::{QueryError, SetView};
use super::local::ViewStage;
use super::node_views::NodeViews;
use super::reader::{QueryScope, TIMEOUT, TIMEOUT_MAX, ViewQuery};
use super::schema::{check, quoted};
use crate::mesh::{Mesh, RequestError};

/// A query in SQL, which runs when [`rows`](Self::rows) or [`live`](Self::live) is called.
///
/// ```no_run
/// # async fn example(mesh: meshwork_node::Mesh) -> Result<(), Box<dyn std::error::Error>> {
/// #[derive(serde::Deserialize)]
/// struct Note {
///     name: String,
///     due: Option<String>,
/// }
///
/// let query = mesh.query("notes", "SELECT name, due FROM notes WHERE owner = ? ORDER BY due");
/// for note in query.bind("ann").rows::<Note>().await? {
///     println!("{}: {:?}", note.name, note.due);
/// }
/// let count = mesh.query("notes", "SELECT count(*) FROM notes").rows::<u64>().await?;
/// println!("{} notes", count.rows[0]);
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
#[must_use = "a query runs when `rows` or `live` is called"]
pub struct Query {
    mesh: Mesh,
    query: ViewQuery,
    /// The reason why a parameter cannot be passed to SQLite.
    invalid: Option<String>,
}

/// A query that runs again after changes.
///
/// ```no_run
/// # async fn example(mesh: meshwork_node::Mesh) -> Result<(), Box<dyn std::error::Error>> {
/// let query = mesh.query("notes", "SELECT owner, count(*) FROM notes GROUP BY owner");
/// let mut live = query.live::<(String, u64)>();
/// while let Some(answer) = live.next().await {
///     println!("{:?}", answer?.rows);
/// }
/// # Ok(())
/// # }
/// ```
pub struct LiveQuery<T> {
    rows: Result<LiveRows, Option<QueryError>>,
    row: PhantomData<fn() -> T>,
}

/// An SQL view of a namespace.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct ViewInfo {
    /// The namespace.
    pub namespace: String,
    /// The columns, indexes and searched columns.
    #[serde(flatten)]
    pub definition: ViewDefinition,
    /// The state of the view on this node.
    pub state: ViewState,
    /// The number of keys that a view in the state `filling` has so far.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keys: Option<u64>,
    /// The reason for the state `stalled`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// The names of the other members that keep the view.
    #[serde(default)]
    pub members: Vec<String>,
    /// The names of up to 20 keys with values that are too long or too deep for a row. Their `value`
    /// and their fields are null.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub skipped: Vec<String>,
}

/// The state of an SQL view on a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum ViewState {
    /// The node does not mirror the namespace, and other members answer its queries.
    Absent,
    /// The rows are compared with the keys of the node. Queries wait.
    Filling,
    /// The view follows the changes.
    Current,
    /// The view cannot follow the changes, and refuses queries.
    Stalled,
}

impl Mesh {
    /// Returns a query of a namespace's SQL view.
    ///
    /// The view is a table with the name of the namespace and the columns `name`, `value`, `kind`,
    /// `siblings`, `changed_ms`, `expires_ms`, `bytes`, `version` and `id`, besides those of its
    /// [definition](ViewDefinition). If this node keeps no view of the namespace, another member
    /// answers.
    pub fn query(&self, namespace: &str, sql: &str) -> Query {
        Query {
            mesh: self.clone(),
            query: ViewQuery {
                namespace: namespace.to_owned(),
                sql: sql.to_owned(),
                parameters: Vec::new(),
                timeout: TIMEOUT,
                scope: QueryScope::default(),
            },
            invalid: None,
        }
    }

    /// Creates or changes the SQL view of a namespace. `None` removes it.
    ///
    /// All members know the definition. This node mirrors the namespace from now on, and every node
    /// that [mirrors](Self::keep) it keeps the view.
    ///
    /// # Errors
    /// [`SetView`]. Nothing has changed then.
    pub async fn set_view(
        &self,
        namespace: &str,
        definition: Option<ViewDefinition>,
    ) -> Result<(), RequestError<SetView>> {
        let name = namespace.to_owned();
        let Some(definition) = definition else {
            let remove = self.call(move |node, clock| {
                let replication = node.replication_mut();
                replication
                    .administer()
                    .set_view(clock.wall_ms, &name, None)
            });
            let removed = remove.await.ok_or(RequestError::Stopped)?;
            return Ok(removed.map_err(SetView::from)?);
        };
        if namespace.to_ascii_lowercase().starts_with("sqlite_") {
            return Err(SetView::Reserved { namespace: name }.into());
        }
        let definition = definition.complete().map_err(SetView::from)?;
        check(namespace, &definition).map_err(SetView::from)?;
        let encoded = definition.encode();
        let set = self.call(move |node, clock| {
            let replication = node.replication_mut();
            let was_kept = replication.mirror_state(&name).is_some();
            if !was_kept {
                replication.keep_namespace(clock.now, &name)?;
            }
            let mut administration = replication.administer();
            let set = administration.set_view(clock.wall_ms, &name, Some(&encoded));
            if set.is_err() && !was_kept {
                replication.let_go(clock.now, &name);
            }
            Ok::<(), SetView>(set?)
        });
        set.await.ok_or(RequestError::Stopped)??;
        NodeViews::of(self).replaced(namespace, &definition).await;
        Ok(())
    }

    /// Returns the SQL views of the mesh, or `None` if the node has stopped.
    ///
    /// A limited member lists only the namespaces in which it may read keys.
    pub async fn views(&self) -> Option<Vec<ViewInfo>> {
        let me = self.id();
        let defined = self.call(move |node, _| {
            let policies = node.replication().policies();
            let read = |name: &str| policies.granted_within(&me, Right::Read, &Prefix::whole(name));
            let views = policies.views().filter(|(name, _)| !read(name).is_empty());
            let defined = views.map(|(namespace, definition)| {
                let members = node.members_with_view(namespace);
                let members = members.map(|member| member.meta.name.clone());
                let definition = ViewDefinition::decode(definition);
                (namespace.to_owned(), definition, members.collect())
            });
            defined.collect::<Vec<(String, Option<ViewDefinition>, Vec<String>)>>()
        });
        let here = NodeViews::of(self);
        let defined = defined.await?.into_iter();
        let views = defined.map(|(namespace, definition, members)| {
            let view = here.find(&namespace);
            let stage = view.map(|view| view.progress().borrow().stage.clone());
            let (state, keys, reason) = match stage {
                None | Some(ViewStage::Ended) => (ViewState::Absent, None, None),
                Some(ViewStage::Filling { keys }) => (ViewState::Filling, Some(keys), None),
                Some(ViewStage::Following { .. }) => (ViewState::Current, None, None),
                Some(ViewStage::Stalled { reason }) => (ViewState::Stalled, None, Some(reason)),
            };
            ViewInfo {
                namespace,
                definition: definition.unwrap_or_default(),
                state,
                keys,
                reason,
                members,
                skipped: Vec::new(),
            }
        });
        let mut views: Vec<ViewInfo> = views.collect();
        for view in views
            .iter_mut()
            .filter(|view| view.state == ViewState::Current)
        {
            let table = quoted(&view.namespace);
            let sql = format!(
                "SELECT iif(typeof(name) = 'text', name, quote(name)) FROM {table} WHERE value IS NULL LIMIT 20"
            );
            let names = self
                .query(&view.namespace, &sql)
                .timeout(Duration::from_secs(1));
            view.skipped = Box::pin(names.rows())
                .await
                .map(|names| names.rows)
                .unwrap_or_default();
        }
        Some(views)
    }
}

impl Query {
    /// Passes a value for the next question mark in the query: a number, a text, a truth value or
    /// `None`. SQLite receives anything else as text in JSON.
    pub fn bind(mut self, value: impl Serialize) -> Self {
        match serde_json::to_value(value) {
            Ok(value) => self.query.parameters.push(Cell::parameter(&value)),
            Err(error) => self.invalid = Some(error.to_string()),
        }
        self
    }

    /// Returns the booleans, lists and objects in fields as such, instead of as 1, 0 and text.
    pub const fn typed(mut self) -> Self {
        self.query.scope.is_typed = true;
        self
    }

    /// Sets how long the query may run, and how long it may wait for the view. The default is 10
    /// seconds, and the maximum a minute.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.query.timeout = timeout.min(TIMEOUT_MAX);
        self
    }

    /// Runs the query, and returns its rows as a type of the application.
    ///
    /// A struct or a map takes the columns by their names, a tuple or a list takes them in their
    /// order, and any other type takes the only column.
    ///
    /// # Errors
    /// [`QueryError`].
    pub async fn rows<T: DeserializeOwned>(self) -> Result<QueryRows<T>, QueryError> {
        let rows = self.run().await?;
        typed(&rows)
    }

    /// Runs the query, and returns its rows in JSON, as an array with an object for each row.
    ///
    /// # Errors
    /// [`QueryError`].
    pub async fn json(self) -> Result<String, QueryError> {
        let rows = self.run().await?;
        serde_json::to_string(&rows.shown()).map_err(misfit)
    }

    async fn run(self) -> Result<Arc<RowSet>, QueryError> {
        match self.invalid {
            Some(reason) => Err(QueryError::Type { reason }),
            None => run(&self.mesh, self.query).await,
        }
    }

    /// Runs the query now and after each change of the namespace.
    #[must_use]
    pub fn live<T: DeserializeOwned>(self) -> LiveQuery<T> {
        let rows = match self.invalid {
            Some(reason) => Err(Some(QueryError::Type { reason })),
            None => Ok(LiveRows::new(&self.mesh, self.query)),
        };
        let row = PhantomData;
        LiveQuery { rows, row }
    }
}

impl<T: DeserializeOwned> LiveQuery<T> {
    /// Waits for an answer with other rows than the last one. Each answer contains all rows.
    ///
    /// If the view cannot follow the changes any more, this returns one error, and later answers
    /// when the view has recovered. `None` is the end: the query itself cannot be answered, or the
    /// node has stopped. Dropping the future loses no change.
    pub async fn next(&mut self) -> Option<Result<QueryRows<T>, QueryError>> {
        match &mut self.rows {
            Ok(rows) => Some(rows.next().await?.and_then(|rows| typed(&rows))),
            Err(error) => error.take().map(Err),
        }
    }
}

impl<T> fmt::Debug for LiveQuery<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LiveQuery").finish_non_exhaustive()
    }
}

fn typed<T: DeserializeOwned>(rows: &RowSet) -> Result<QueryRows<T>, QueryError> {
    rows.typed().map_err(misfit)
}

fn misfit(error: serde_json::Error) -> QueryError {
    let reason = error.to_string();
    QueryError::Type { reason }
}
