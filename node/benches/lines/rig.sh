# shellcheck shell=bash disable=SC2034 # The other files read the variables.
# Hosts in network namespaces without a way out, the lines between them, and their nodes.
declare -A IP=() PID=()
MESHWORK=$(realpath -e "${MESHWORK:-$HERE/../../../target/release/meshwork}") || exit
export MESHWORK LC_ALL=C no_proxy='*'

# Builds the emulator in the folder WORK, which is removed when the shell exits.
workspace() {
  WORK=$(mktemp -d) || exit
  export WORK
  trap 'rm -r "$WORK"' EXIT
  mkdir "$WORK/mnt" && cc -O2 -o "$WORK/wire" "$HERE/wire.c" || exit
}

# launch SCENE: runs the calling script again, as process 1 of new namespaces.
launch() {
  SCENE=$1 unshare --net --pid --kill-child --mount-proc "$(realpath "$0")" 3>&1 &>>"${LOG:-/dev/null}" </dev/null ||
    { echo "FAILED in the scene '$1': set LOG to a file for the details" && exit 1; }
}

# Starts the network, in a working folder in memory. Its processes end with the PID namespace.
rig() {
  mount -t tmpfs none /run && mount -t tmpfs -o size=4g none "$WORK/mnt" && cd "$WORK/mnt" || exit
  mkfifo commands answers
  "$WORK/wire" <commands >answers &
  exec 8>commands 9<answers
}
wire() { echo "$*" >&8 && read -r ANSWER <&9; }
on() { nsenter --net="/run/netns/$1" "${@:2}"; }

# host SITE NAME...
host() {
  local name n
  for name in "${@:2}"; do
    n=$((${#IP[@]} + 1))
    IP[$name]=10.77.$1.$n
    wire host eth0 "$1" $n && ip netns add "$name" && ip link set eth0 netns "$name" || exit
    printf '%s\n' "link set lo up" "addr add ${IP[$name]}/16 dev eth0" \
      "link set eth0 txqueuelen 10000 up" "route replace 10.77.0.0/16 dev eth0 congctl cubic" |
      ip -n "$name" -b -
    on "$name" sysctl -qw net.ipv4.tcp_no_metrics_save=1
  done
}

# line SITE ROUND_TRIP_MS JITTER_MS LOSS_% DOWN_KBIT UP_KBIT QUEUE_MS
line() {
  wire lane "$1" 0 $(($2 / 2)) "$3" "$4" "$6" "$7"
  wire lane "$1" 1 $(($2 - $2 / 2)) "$3" "$4" "$5" "$7"
}

# Repeats a command until it succeeds, for up to LIMIT seconds.
soon() {
  local end=$((SECONDS + LIMIT))
  until "$@" &>/dev/null; do
    ((SECONDS < end)) && sleep 0.1 || return
  done
}

# A node has the name of its host.
m() { on "$1" timeout "$LIMIT" "$MESHWORK" --dir "$PWD/$1" "${@:2}"; }
api() {
  on "$1" curl -sf -m 60 -H "Authorization: Bearer $(<"$1/door.token")" "127.0.0.1:7118$2" "${@:3}"
}
metric() { api "$1" /metrics | awk -v n="meshwork_$2" 'index($1, n) == 1 { s += $2 } END { print s + 0 }'; }
reaches() { (($(metric "$1" "$2") >= $3)); }
filled() { ! reaches "$1" 'partitions{state="filling"}' 1; }
sees() { m "$1" status --json | jq -e "[.status.members[] | select(.me or .connected)] | length >= $2"; }
# boot NAME [OPTION...]
boot() {
  sed -i -e '1i nearby = false\nport_mapping = false' -e '/^\(nearby\|port_mapping\) /d' "$1/settings.toml"
  nsenter --net="/run/netns/$1" "$MESHWORK" --dir "$PWD/$1" up "${@:2}" &
  PID[$1]=$!
  soon m "$1" status
}
up() { boot "$1" --apps "${IP[$1]}:7119" --in-clear; }
enrol() { m "$1" join "$(m a invite)" --name "$1" --listen "${IP[$1]}:7117" "${@:2}"; }

# Founds a mesh on the host a. The host l joins as a laptop, and others as voting servers.
mesh() {
  local name
  m a init --mesh bench --name a --listen "${IP[a]}:7117" --server --voter && up a || exit
  for name in "$@"; do
    if [[ $name = l ]]; then enrol l; else enrol "$name" --server --voter; fi && up "$name" || exit
  done
  for name in a "$@"; do soon sees "$name" $(($# + 1)) && soon filled "$name" || exit; done
}

# Shares the folders folder-l and folder-a, without discovery, relays or reports.
start_syncthing() {
  local name off option
  local -A id
  for option in {globalAnnounce,localAnnounce,relays,nat,crashReporting}Enabled setLowPriority; do
    off+="<$option>false</$option>"
  done
  for name in a l; do
    id[$name]=$(on $name syncthing generate --home $name --no-default-folder |& grep -oE '[A-Z0-9-]{63}')
  done
  for name in a l; do
    cat >$name/config.xml <<END
<configuration version="36"><folder id="f" path="$PWD/folder-$name" fsWatcherEnabled="false">
<device id="${id[l]}"/><device id="${id[a]}"/></folder>
<device id="${id[l]}"/><device id="${id[a]}"><address>tcp://${IP[a]}:22000</address></device>
<gui enabled="true"><address>127.0.0.1:8384</address><apikey>bench</apikey></gui>
<options><listenAddress>tcp://${IP[$name]}:22000</listenAddress>$off<urAccepted>-1</urAccepted>
<stunKeepaliveStartS>0</stunKeepaliveStartS></options></configuration>
END
    STHASHING=standard on $name syncthing serve --home $name --no-browser --no-restart --no-upgrade &
    soon scan $name || exit
  done
}
scan() { on "$1" curl -sf -XPOST -H 'X-API-Key: bench' '127.0.0.1:8384/rest/db/scan?folder=f'; }

# Starts etcd on the hosts a, b and c, with a as its leader.
start_etcd() {
  local name url all=a=http://${IP[a]}:2380,b=http://${IP[b]}:2380,c=http://${IP[c]}:2380
  for name in a b c; do
    url=http://${IP[$name]}:2380
    on $name etcd --name $name --listen-peer-urls "$url" --initial-advertise-peer-urls "$url" \
      --initial-cluster "$all" &
  done
  for name in b c; do
    soon on $name etcdctl put k v || exit
    on $name etcdctl move-leader "$(on a etcdctl endpoint status | awk -F', ' '{ print $2 }')"
  done
}

ms() { echo $((${EPOCHREALTIME/./} / 1000)); }
quantiles() {
  sort -g | awk '{ v[NR] = $1 * 1000 }
    END { printf "%.2f ms (p50), %.2f ms (p99) of %d", v[int(NR / 2) + 1], v[int(NR * .99) + 1], NR }'
}
# puts KEYS [OPTION...]: the seconds of each successful quorum put. KEYS has a range, such as [1-9].
puts() {
  api a "/v1/keys/$1?level=quorum" -XPUT -d v -o /dev/null -w '%{http_code} %{time_total}\n' "${@:2}" |
    awk '/^2/ { print $2 }'
}
