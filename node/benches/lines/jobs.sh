# shellcheck shell=bash disable=SC2153 # `run` sets the variables.
# The jobs. Each prepares its data, and passes its direction, useful bytes and work to `measure`.
noise() { head -c "$1" /dev/urandom; }
pieces() { mkdir -p "$1" && split -b "$2" -a 4 -d - "$1/"; }
synced() { m "$@" && m "$1" sync --wait "${LIMIT}s"; }
lists() { (($(m l ls "${@:2}" | wc -l) == $1)); }
# load HOST PREFIX COUNT: writes records with about 120 bytes of key and value.
load() {
  seq "$3" | awk -v prefix="$2" '{
    printf "{\"key\":\"%s%06d\",\"value\":\"customer=%d;article=%d;", prefix, $1, rand() * 1e6, rand() * 1e5
    printf "amount=%.2f;state=ordered;note=deliver to the back door;", rand() * 500
    printf "at=2026-03-%02dT%02d:%02d:00Z\"}\n", 1 + rand() * 28, rand() * 24, rand() * 60
  }' | synced "$1" put --from -
}
on_records() { load a "$JOB/" "$KEYS" && measure down $((KEYS * 120)) "$@"; }

job_ls() { load a ls/ "$KEYS" && measure down $((KEYS * 10)) lists "$KEYS" ls/; }
job_backup() { on_records m l backup backup.json backup/; }
job_keep() { on_records mirrored; }
mirrored() { m l keep "$JOB/" --wait "${LIMIT}s" && soon lists "$KEYS" "$JOB/" --level local; }
job_away() { m l keep away/ && kill "${PID[l]}" && wait "${PID[l]}" && on_records returned; }
returned() { up l && mirrored; }
job_js() {
  on_records on l timeout "$LIMIT" node --input-type=module -e "
    import { Meshwork } from '$HERE/../../server/js/meshwork.js';
    const token = '$(m a token create js --read js/)';
    const mesh = await Meshwork.open({ url: 'http://${IP[a]}:7119', token, keep: ['js/'] });
    while (!mesh.current.hasSynced) await new Promise(done => setTimeout(done, 50));
    process.exit();"
}
job_import() {
  local keys=$((UP / 120 < KEYS ? UP / 120 : KEYS))
  measure up $((keys * 120)) load l import/ $keys
}
job_get() {
  noise $((DOWN < 5000000 ? DOWN : 5000000)) >value && synced a put v/down --file value &&
    measure down "$(wc -c <value)" m l get v/down --timeout 60s >/dev/null
}
job_put() {
  noise $((UP < 5000000 ? UP : 5000000)) >value
  measure up "$(wc -c <value)" synced l put v/up --file value --level local
}
job_values() { noise "$UP" | pieces values 40000 && measure up "$UP" synced l files put f/ values; }
job_upload() { noise "$UP" >upload && measure up "$UP" synced l files put f/ upload; }
job_download() {
  noise "$DOWN" >file && synced a files put f/ file && measure down "$DOWN" m l files get f/file -o copy
}

job_backfill() { enrol l --server && on_records joined objects "$KEYS"; }
joined() { up l && soon reaches l "$@" && soon filled l; }
job_voter() {
  local n count=$((DOWN < 8000000 ? DOWN / 20000 : 400))
  soon m a namespace create bank --strong && enrol l --server --voter || return
  for n in $(seq $count); do noise 20000 | api a "/v1/strong/keys/bank/$n" -XPUT --data-binary @-; done
  measure down $((count * 20000)) joined strong_revision "$(metric a strong_revision)"
}

# Moves the contents of the folder `new` into the laptop's folder, and waits for the server.
arrives() {
  mv new/* folder-l/ && { [[ $PASS != syncthing ]] || scan l; } &&
    soon diff -rq -x '.*' "folder-l/$1" "folder-a/$1"
}
job_texts() {
  local bytes=$((UP < 2000000 ? UP : 2000000))
  cat /usr/include/linux/*.h | head -c $bytes | pieces new/texts 2000
  measure up $bytes arrives texts
}
job_photos() {
  noise "$UP" | pieces new/photos $((UP < 1200000 ? UP / 2 : 300000))
  measure up "$UP" arrives photos
}
job_large() { noise "$UP" >new/large && measure up "$UP" arrives large; }
job_edit() { splice 100; }
job_insert() { splice 0; }
# Replaces this many bytes of the large file by 100 others.
splice() {
  [[ -e folder-l/large ]] || { noise "$UP" >new/large && arrives large; } || return
  { head -c 9000 folder-l/large && noise 100 && tail -c +$((9001 + $1)) folder-l/large; } >new/large
  measure up 100 arrives large
}

# median CLIENTS COMMAND...: the median milliseconds of the requests of curl, if all succeed.
median() {
  "${@:2}" -Z --parallel-immediate --parallel-max "$1" -o /dev/null -w '%{time_total} %{http_code}\n' |
    sort -n | awk '{ ms[NR] = int($1 * 1000); failed += $2 !~ /^2/ }
      END { print failed || !NR ? "failed" : ms[int((NR + 1) / 2)] }'
}
round_trips() {
  local ms
  ms=$(median 1 api l "/v1/$2/[1-5]${3:-}" -XPUT -d v)
  say "$1: $ms ms, $(ratio "$ms" "${LINE[0]}") round trips"
}
job_small() {
  soon m a namespace create names --claims && soon m l claim names/first v || return
  round_trips put keys/idle
  round_trips claim claims/names
  m l keep mirrored/ --wait 60s && sleep 10
  round_trips "put on a mirror" keys/mirrored
  noise $((UP * 3)) >busy
  m l files put f/ busy &
  sleep 3
  round_trips "put at quorum during an upload" keys/busy '?level=quorum'
}
job_strong() {
  local clients ours etcd
  soon m a namespace create bank --strong && start_etcd && sleep 8
  for clients in 1 16; do
    ours=$(median $clients api a "/v1/strong/keys/bank/[1-${clients}0]" -XPUT -d v)
    etcd=$(median $clients on a curl -sm 60 "127.0.0.1:2379/v3/kv/put?[1-${clients}0]" -d '{"key":"aw=="}')
    say "puts at the leader, $clients at once: $ours ms, etcd $etcd ms, $(ratio "$etcd" "$ours") of its speed"
  done
}
