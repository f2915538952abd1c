//! The dashboard, the placement that it draws, and the JavaScript client that it imports.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use axum::http::{HeaderMap, header};
use axum::response::{IntoResponse, Response};
use meshwork_dht::Partition;
use meshwork_node::internals::mesh::placed;

use super::asset::Asset;
use super::guard::shown_token;
use super::tally::RouteClass;
use super::{Door, DoorFailure, Json, JsonResult};
use crate::answers::members::NamedMember;
use crate::answers::node::PlacementAnswer;
use crate::answers::tokens::DashboardLink;
use crate::client_package::{EXPORTS, MODULES, TEXT_WASM, WASM};

/// The dashboard as one file, joined from its sources. All scripts share one scope, and `start.js`
/// runs last.
const PAGE: &str = concat!(
    include_str!("dashboard/head.html"),
    "<style>\n",
    include_str!("dashboard/base.css"),
    include_str!("dashboard/page.css"),
    "</style>\n</head>\n<body>\n",
    include_str!("dashboard/body.html"),
    "<script>\n'use strict';\n",
    include_str!("dashboard/elements.js"),
    include_str!("dashboard/api.js"),
    include_str!("dashboard/health.js"),
    include_str!("dashboard/map.js"),
    include_str!("dashboard/members.js"),
    include_str!("dashboard/partitions.js"),
    include_str!("dashboard/strong.js"),
    include_str!("dashboard/names.js"),
    include_str!("dashboard/records.js"),
    include_str!("dashboard/key.js"),
    include_str!("dashboard/past.js"),
    include_str!("dashboard/content.js"),
    include_str!("dashboard/files.js"),
    include_str!("dashboard/kinds.js"),
    include_str!("dashboard/documents.js"),
    include_str!("dashboard/changes.js"),
    include_str!("dashboard/queries.js"),
    include_str!("dashboard/work.js"),
    include_str!("dashboard/access.js"),
    include_str!("dashboard/leaves.js"),
    include_str!("dashboard/usage.js"),
    include_str!("dashboard/start.js"),
    "</script>\n</body>\n</html>\n",
);
/// The page loads nothing from other servers, and no other page may embed it.
const POLICY: &str = "default-src 'none'; script-src 'self' 'unsafe-inline'; style-src 'unsafe-inline'; connect-src 'self'; img-src data: blob:; frame-ancestors 'none'; base-uri 'none'; form-action 'none'";
const SCRIPT: &str = "text/javascript; charset=utf-8";

pub(super) async fn page(request: HeaderMap) -> Response {
    static ASSET: LazyLock<Asset> = LazyLock::new(|| Asset::new("text/html; charset=utf-8", PAGE));
    let headers = [
        (header::CONTENT_SECURITY_POLICY, POLICY),
        (header::REFERRER_POLICY, "no-referrer"),
    ];
    (headers, ASSET.answer(&request)).into_response()
}

/// Serves the JavaScript client as one module, which applications can copy as one file.
pub(super) async fn client(request: HeaderMap) -> Response {
    static JOINED: LazyLock<Asset> = LazyLock::new(|| {
        let own = MODULES.iter().flat_map(|(_, text)| text.lines());
        let own = own.filter(|it| !it.starts_with("import "));
        // The modules that bundles load on demand are part of this file, too.
        let own = own.filter(|it| !it.contains("} = await import('./"));
        let own = own.map(|it| it.strip_prefix("export ").unwrap_or(it));
        let exports = EXPORTS
            .lines()
            .filter_map(|it| it.split(" from './").next());
        Asset::new(SCRIPT, Vec::from_iter(exports.chain(own)).join("\n"))
    });
    JOINED.answer(&request)
}

pub(super) async fn wasm(request: HeaderMap) -> Response {
    static ASSET: LazyLock<Asset> = LazyLock::new(|| Asset::new(SCRIPT, WASM));
    ASSET.answer(&request)
}

pub(super) async fn text_wasm(request: HeaderMap) -> Response {
    static ASSET: LazyLock<Asset> = LazyLock::new(|| Asset::new(SCRIPT, TEXT_WASM));
    ASSET.answer(&request)
}

pub(super) async fn link(door: Door, headers: HeaderMap) -> JsonResult<DashboardLink> {
    let shown = shown_token(RouteClass::Node, &headers).unwrap_or_default();
    let token = door.tokens.for_dashboard(&shown)?;
    let url = format!("{}/#token={token}", door.url);
    Ok(Json(DashboardLink { url, token }))
}

pub(super) async fn placement(door: Door) -> JsonResult<PlacementAnswer> {
    let status = door.status().await?;
    let placed = placed(&door.mesh).await.ok_or_else(DoorFailure::stopped)?;
    let (placement, [filling, leaving]) = placed;
    let names: BTreeMap<&str, &str> = status
        .members
        .iter()
        .map(|member| (member.id.as_str(), member.name.as_str()))
        .collect();
    let holders = placement.nodes().collect::<Vec<_>>();
    let members = holders.iter().map(|holder| {
        let id = holder.to_string();
        let name = names
            .get(id.as_str())
            .copied()
            .unwrap_or_default()
            .to_owned();
        NamedMember { id, name }
    });
    let index = |node| holders.iter().position(|holder| holder == node);
    let replicas = Partition::all().map(|partition| {
        let replicas = placement.replicas(partition).iter();
        replicas.filter_map(index).collect()
    });
    let numbers = |partitions: &[Partition]| partitions.iter().map(|it| it.number()).collect();
    Ok(Json(PlacementAnswer {
        members: members.collect(),
        replicas: replicas.collect(),
        filling: numbers(&filling),
        leaving: numbers(&leaving),
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The scripts write their own names in camel case, and those of the API in snake case.
    #[test]
    fn the_scripts_name_only_fields_that_the_api_has() {
        let api = concat!(
            include_str!("../openapi.json"),
            include_str!("../answers/node.rs"),
        );
        let names = PAGE.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
        let of_api = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '_';
        let names = names.filter(|name| name.chars().all(of_api) && !name.starts_with('_'));
        let mut fields = names.filter(|name| name.contains('_')).peekable();
        assert!(fields.peek().is_some(), "fields are not found any more");
        for field in fields {
            assert!(api.contains(field), "the API has no field {field}");
        }
    }
}
