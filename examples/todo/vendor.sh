#!/bin/sh
# Bundles automerge-repo for `index.html` into `vendor/automerge-repo.js`, a single ES module that
# includes its WebAssembly. `--before` fixes the versions of indirect dependencies.
#
# It also bundles the client of Meshwork. Outside of the repository, MESHWORK_JS names that file.
set -eu

here=$(cd "$(dirname "$0")" && pwd)
client=$(realpath "${MESHWORK_JS:-$here/../../node/server/js/meshwork.js}")
build=$(mktemp -d)
trap 'rm -rf "$build"' EXIT
cd "$build"

npm install --before 2026-12-20 --save-exact --no-package-lock --ignore-scripts --no-audit --no-fund \
    @automerge/automerge@3.6.0 \
    @automerge/automerge-repo@2.5.6 \
    @automerge/automerge-repo-network-websocket@2.5.6 \
    @automerge/automerge-repo-storage-indexeddb@2.5.6 \
    esbuild@0.28.2

cat > entry.js <<'END'
import { initializeBase64Wasm } from "@automerge/automerge-repo/slim"
import { automergeWasmBase64 } from "@automerge/automerge/automerge.wasm.base64"
await initializeBase64Wasm(automergeWasmBase64)
export * from "@automerge/automerge-repo/slim"
export { WebSocketClientAdapter } from "@automerge/automerge-repo-network-websocket"
export { IndexedDBStorageAdapter } from "@automerge/automerge-repo-storage-indexeddb"
END
npx esbuild entry.js --bundle --format=esm --target=es2022 --minify --legal-comments=eof \
    --log-level=warning --outfile="$here/vendor/automerge-repo.js"
npx esbuild "$client" --bundle --format=esm --external:'*-wasm.js' \
    --log-level=warning --outfile="$here/vendor/meshwork.js"
echo "wrote automerge-repo.js and meshwork.js in $here/vendor"
