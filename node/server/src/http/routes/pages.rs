//! The routes that `openapi.json` does not describe. Apart from the dashboard, only the API server
//! for applications has them.

use super::super::needs::RouteRight::{AnyToken, Checked};
use super::super::{dashboard, replicas, sockets, webdav};
#[cfg(test)]
use super::About;
use super::routes;

routes! {
    /// Open the dashboard
    GET "/" => dashboard::page, Page, AnyToken, About::default();

    /// Load the JavaScript client
    GET "/meshwork.js" => dashboard::client, Page, AnyToken, About::default();

    /// Load the WebAssembly of the JavaScript client
    GET "/meshwork-wasm.js" => dashboard::wasm, Page, AnyToken, About::default();

    /// Load the WebAssembly with which the JavaScript client edits texts
    GET "/meshwork-text-wasm.js" => dashboard::text_wasm, Page, AnyToken, About::default();

    /// Sync a replica of the JavaScript client
    GET "/replica" => replicas::open, Socket, AnyToken, About::default();

    /// Open the documents of clients of automerge-repo
    GET "/automerge" => sockets::automerge, Socket, AnyToken, About::default();

    /// Open the documents of a namespace
    GET "/automerge/{namespace}" => sockets::automerge, Socket, AnyToken, About::default();

    /// Open the documents below a prefix
    GET "/automerge/{namespace}/{name}" => sockets::automerge, Socket, AnyToken, About::default();

    /// Tell WebDAV clients that this server has files
    OPTIONS "/" => webdav::options, WebDav, AnyToken, About::default();

    /// Open the folder of all namespaces
    GET "/files" => webdav::answer, WebDav, Checked, About::default();

    /// Open a file or folder
    GET "/files/{namespace}/{name}" => webdav::answer, WebDav, Checked, About::default();
}
