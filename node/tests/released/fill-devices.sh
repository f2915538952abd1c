#!/usr/bin/env bash
# Writes the stores of devices that later releases must open, with the code of a release:
#   fill-devices.sh PROGRAM LEAF SOURCES OUT.tar.gz
# All paths are absolute. `.ci/earlier` leaves PROGRAM and SOURCES in target/earlier, and LEAF, the
# release's libmeshwork_leaf-*.rlib, below target/debug/build. The script needs GNU tar, Chromium, and
# `playwright-core` in the folder MESHWORK_BROWSER_MODULES.
#
#   hub           a server with bundled readings
#   till          a leaf with waiting readings and changes, and from 0.4.0 on with waiting uploads
#   browser.json  the IndexedDB of a browser with unsent changes
#   replica       the same replica in a folder of Node.js
#   laptop        a member that syncs `album`, and has the long files only there
set -euo pipefail
program=$1 leaf=$2 sources=$3 out=$4
here=$(cd "$(dirname "$0")" && pwd)
scratch=$(mktemp -d)
nodes=()
trap 'kill "${nodes[@]}" 2>/dev/null || true; wait; rm -rf "$scratch"' EXIT
cd "$scratch"

hub() { "$program" --dir hub "$@"; }
laptop() { "$program" --dir laptop "$@"; }

eventually() {
  local deadline=$((SECONDS + 180))
  until "$@" >/dev/null 2>&1; do
    ((SECONDS < deadline)) || { echo "never true: $*" >&2; exit 1; }
    sleep 0.2
  done
}

# set_up NODE NAME VALUE
set_up() { sed -i -e "1i $2 = $3" -e "/^$2 = /d" "$1/settings.toml"; }

start() {
  set_up "$1" nearby false
  set_up "$1" port_mapping false
  "$program" --dir "$1" up --log warn "${@:2}" >/dev/null &
  nodes+=($!)
  eventually "$1" status
}

has_only_lent_files() { [ -z "$(find laptop/content -type f)" ]; }

hub init --mesh old --name hub --server --listen 127.0.0.1:7465 --http 127.0.0.1:0
start hub --apps 127.0.0.1:0 --origin '*'

hub put config/rate 5
ticket=$(hub invite --leaf --expires 3650d --append 'readings/{name}/' --write 'state/{name}/' --read config/)
units=("${leaf%/*/*/*/*}"/*/*/out)
rustc --edition 2024 "$here/fill_leaf.rs" --extern "meshwork_leaf=$leaf" "${units[@]/#/-Ldependency=}"
./fill_leaf till "$ticket"
# The deleted reading leaves a tombstone within its bundle.
hub del "$(hub ls readings/till/air/ | sed -n 1p)"
hub log read readings/till/air >expected.txt

hub token create app --write browser/ --write replica/ --expires 3650d >app-token
for store in browser replica; do
  node "$here/replicas.mjs" fill "$store" "$sources/node/server/js" "$(<hub/apps.addr)"
done

# With one required copy and no room, the laptop drops its own copies once the hub has them.
hub namespace set album --file-copies 1
laptop join "$(hub invite)" --name laptop --listen 127.0.0.1:7466 --http 127.0.0.1:0
set_up laptop room '"0"'
start laptop

mkdir -p album/2026
echo letter >album/letter.txt
printf 'sent%.0s' {1..30000} >album/2026/sent.bin
printf 'received%.0s' {1..30000} >received.bin
hub files put album/ received.bin
laptop folder sync "$scratch/album" album/ --wait 60s
eventually cmp received.bin album/received.bin
eventually has_only_lent_files

kill "${nodes[@]}"
wait
nodes=()

# The test puts in the place to which it has unpacked the folder.
sed -i 's|"/.*/album"|"ALBUM"|' laptop/folders.json
rm -f {hub,laptop}/{lock,door.*}
# The records of the folder have times in nanoseconds, which only this format keeps.
tar --format=posix --numeric-owner --owner=0 --group=0 -czf "$out" \
  hub expected.txt till app-token browser.json replica laptop album
