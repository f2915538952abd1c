//! The files of the JavaScript client. The node serves them, and new apps get a copy.

/// The path of a file within the npm package, and its content.
pub type PackageFile = (&'static str, &'static str);

macro_rules! files {
    ($($path:expr),+) => { &[$(($path, include_str!(concat!("../js/", $path)))),+] };
}
macro_rules! modules {
    ($($name:literal)+) => { files!($(concat!("src/", $name, ".js")),+) };
}

/// The modules of the client, each after those that it imports.
pub(crate) static MODULES: &[PackageFile] = modules!(
    "types" "errors" "data" "store" "transport" "change" "order" "undo" "last-seen" "outbox"
    "streams" "lock" "live-keys" "automerge" "core" "log" "socket" "paths" "pending" "outcome"
    "local-changes" "eviction" "folder-log" "schema" "rules" "refusals" "writes" "engine"
    "live-list" "shape" "collection" "splices" "text-merge" "text-history" "text-field" "text"
    "blobs" "files" "live-file" "sharing"
    "handles" "custom" "transaction" "replica" "client" "ended-sign-in" "sign-in"
);
pub(crate) static EXPORTS: &str = include_str!("../js/meshwork.js");
pub(crate) static WASM: &str = include_str!("../js/src/meshwork-wasm.js");
pub(crate) static TEXT_WASM: &str = include_str!("../js/src/meshwork-text-wasm.js");

/// Returns all files of the npm package `meshwork`, except for the launcher of the program.
pub fn client_package() -> Vec<PackageFile> {
    let served = [
        ("meshwork.js", EXPORTS),
        ("src/meshwork-wasm.js", WASM),
        ("src/meshwork-text-wasm.js", TEXT_WASM),
    ];
    let others: &[PackageFile] = files!(
        "package.json",
        "meshwork.d.ts",
        "react.js",
        "react.d.ts",
        "vue.js",
        "vue.d.ts"
    );
    let licences = [
        ("LICENSE-APACHE", include_str!("../LICENSE-APACHE")),
        ("LICENSE-MIT", include_str!("../LICENSE-MIT")),
    ];

    [MODULES, &served, others, &licences].concat()
}
