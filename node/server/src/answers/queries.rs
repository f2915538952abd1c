//! Queries of SQL views.

use meshwork_node::{ViewAge, ViewInfo};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value as Json};

/// The rows of a query.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "QueryAnswer"))]
pub struct QueryAnswer<R = Map<String, Json>> {
    /// The names of the columns, in the order of the query.
    pub columns: Vec<String>,
    /// The rows. Each has a field for every column.
    pub rows: Vec<R>,
    /// True if the query has further rows. An answer has at most 10,000 rows, and 8 MiB.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub more: bool,
    /// How current the rows are.
    #[serde(flatten)]
    pub age: ViewAge,
}

/// The event `changed` of a live query: the differences from the previous answer.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ChangedRows<R = Map<String, Json>> {
    /// New rows for parts of the previous answer. They are applied in their order.
    pub splices: Vec<SplicedRows<R>>,
    /// Whether the query has further rows.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub more: bool,
    /// How current the rows are.
    #[serde(flatten)]
    pub age: ViewAge,
}

/// New rows that replace others, as `splice` of JavaScript does.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SplicedRows<R = Map<String, Json>> {
    /// The number of rows before the replaced ones.
    pub at: usize,
    /// The number of replaced rows.
    pub removed: usize,
    /// The new rows.
    pub rows: Vec<R>,
}

/// The SQL views of the mesh.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ViewList {
    /// The views, by the names of their namespaces.
    pub views: Vec<ViewInfo>,
}
