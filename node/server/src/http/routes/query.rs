//! The routes of SQL views.

use meshwork_sync::Right::{Admin, Read};

use super::super::needs::RouteRight::{AnyToken, Everywhere};
use super::super::query;
#[cfg(test)]
use super::About;
use super::routes;
#[cfg(test)]
use crate::answers::Done;
#[cfg(test)]
use crate::answers::queries::{QueryAnswer, ViewList};

routes! {
    /// Query a namespace with SQL
    ///
    /// The table has the rows that the token may read. If this node has no view, another
    /// member answers. If no member has one, the replicas answer aggregates and `ORDER BY` with
    /// `LIMIT` together. Errors: 400 `bad_sql` with the place of the mistake, `only_reads`,
    /// `bad_parameters`. 404 `no_view`: no reachable member has a view. 503 `filling`, `behind`,
    /// `stalled`: the view lacks changes. 504 `slow_query`: the query took longer than `timeout_ms`.
    POST "/v1/query" => query::once, Keys, AnyToken, About::default()
        .session().body::<query::AskedRows>()
        .answer::<QueryAnswer>("The rows.").fails(&[404, 504]);

    /// Follow the rows of a query, as server-sent events
    ///
    /// The query runs again after changes of the namespace. `rows`: all rows, as in the answer of
    /// `POST /v1/query`. `changed`: the differences from the previous answer; each of the `splices`
    /// replaces `removed` rows from the place `at` on by `rows`. `paused`: the view cannot follow the
    /// changes at present. `failed`: the end.
    GET "/v1/query/{namespace}" => query::live, Watch, AnyToken, About::default()
        .query::<query::LiveParameters>().session()
        .events("The events. The first one is `rows`.").fails(&[404, 504]);

    /// List the SQL views of the mesh
    GET "/v1/views" => query::views, Node, Everywhere(Read), About::default()
        .answer::<ViewList>("The views, and their states on this node.");

    /// Create or change the SQL view of a namespace
    ///
    /// This node mirrors the namespace from now on. Every node that mirrors it keeps the view.
    PUT "/v1/views/{namespace}" => query::define, Node, Everywhere(Admin), About::default()
        .body::<query::WantedView>().optional()
        .answer::<Done>("All members know the view, or learn of it.").fails(&[507]);

    /// Remove the SQL view of a namespace
    ///
    /// The nodes delete its files, and continue to mirror the namespace.
    DELETE "/v1/views/{namespace}" => query::remove, Node, Everywhere(Admin), About::default()
        .answer::<Done>("The view is removed.").fails(&[507]);
}
