#!/usr/bin/env bash
# Tests the files in packaging/prometheus with a real Prometheus, which is given the address of one board.
# Each fault must raise exactly its own alert, and a healthy cluster must raise none.
#
# Usage: tests/system/prometheus.sh BINARY [--boards N]
#
# N is between 5 (the default) and 100. Requires root, because the test runs in its own namespaces.
#
# The boards b1 to bN are Solder servers in network namespaces on one bridge. Some are voters, and the rest are
# learners, which have the data but do not count for the quorum. Prometheus discovers all boards through b1. Most alerts
# come from Solder's conditions: the problems that `solder status` lists, each with a code and a subject. The test
# shortens the shipped scrape intervals to `interval_s`, and the alerts' `for:` delays to `delay_s`.
set -euo pipefail
source "$(dirname "$0")/../tools/common.sh"
if [ "${IN_NAMESPACE:-}" != yes ]; then
    [ $# -eq 1 ] || { [ $# -eq 3 ] && [ "$2" = --boards ] && [ "$3" -ge 5 ] && [ "$3" -le 100 ]; } || usage
    require_root
    require_programs ip curl mkfs.ext4 prometheus promtool python3
    IN_NAMESPACE=yes exec unshare --net --mount --pid --fork --kill-child --mount-proc -- "$0" "$(realpath "$1")" "${3:-5}"
fi
solder=$1
board_count=$2
shipped=$(realpath "$(dirname "$0")/../../packaging/prometheus")
promtool test rules "$(dirname "$0")/prometheus-rules.yml" >/dev/null
work=$(mktemp -d)
trap 'kill -KILL "${pids[@]}" 2>/dev/null || true; wait 2>/dev/null; umount -l "$work/card" 2>/dev/null || true; rm -rf "$work"' EXIT
cd "$work"
export HOME=$work XDG_CONFIG_HOME=$work/config SOLDER_ENDPOINTS=127.0.0.1:2379
unset http_proxy https_proxy HTTP_PROXY HTTPS_PROXY

# All boards share this machine's processors, so a larger cluster gets more time.
interval_s=$((2 + board_count / 10))
delay_s=$((5 * interval_s))
timeout_s=$((90 + 5 * board_count))
prometheus_url=http://127.0.0.1:9090
# On a busy machine, these two conditions can be true.
firing='ALERTS{alertstate="firing", code!~"disk-slow|timeouts-too-short"}'
# The process IDs of the running boards, the shop and Prometheus, by name.
declare -A pids

passed() { echo "ok: $* (after $SECONDS s)"; }

# expect TEXT COMMAND...: repeats the command until it prints exactly that text.
expect() {
    local deadline=$((SECONDS + timeout_s)) output
    until output=$("${@:2}" 2>&1) && [ "$output" = "$1" ]; do
        if [ "$SECONDS" -ge "$deadline" ]; then
            tail -n 5 ./*.log
            die "$(printf '%s printed:\n%s\ninstead of:\n%s' "${*:2}" "$output" "$1")"
        fi
        sleep 0.5
    done
}

# Boards

# on BOARD ARGUMENT...: runs a command of Solder.
on() { ip netns exec "$1" "$solder" "${@:2}"; }

# retry_on BOARD ARGUMENT...: repeats a command of Solder until it succeeds, because a busy machine causes elections.
retry_on() { expect '' errors_on "$@"; }

# errors_on BOARD ARGUMENT...: runs a command of Solder, and prints its output only if it fails. The output stays in
# output.txt.
errors_on() { on "$@" >output.txt 2>&1 || { cat output.txt && false; }; }

# plug_in NUMBER: connects the board bNUMBER to the bridge. Prometheus runs in the bridge's namespace.
plug_in() {
    local board=b$1
    ip netns add "$board"
    ip link add "$board" type veth peer name eth0 netns "$board"
    ip link set "$board" master lan up
    ip -n "$board" link set lo up
    ip -n "$board" address add "10.0.0.$((4 + $1))/24" dev eth0
    ip -n "$board" link set eth0 up
    ip -n "$board" route add default via 10.0.0.1
    echo "name = \"$board\"" >"$board.toml"
}

# start BOARD [FLAG...]: starts the board's server, and waits until it is ready.
start() {
    local data_dir=$work/$1
    [ "$1" != b2 ] || data_dir=$work/card/b2
    ip netns exec "$1" "$solder" serve --data-dir "$data_dir" --config-file "$work/$1.toml" "${@:2}" >>"$1.log" 2>&1 &
    pids[$1]=$!
    expect ok ip netns exec "$1" curl -sS -m 5 http://127.0.0.1:2379/readyz
}

# stop SIGNAL NAME: stops a board, the shop or Prometheus.
stop() {
    kill "-$1" "${pids[$2]}"
    wait "${pids[$2]}" 2>/dev/null || true
    unset "pids[$2]"
}

# The service "shop" runs on b1. Any program that accepts connections will do.
start_shop() {
    ip netns exec b1 python3 -m http.server 8000 >/dev/null 2>&1 &
    pids[shop]=$!
}

# Prometheus

# Starts without data, so that Prometheus has to discover the boards again.
start_prometheus() {
    rm -rf tsdb
    prometheus --config.file=etc/prometheus.yml --storage.tsdb.path=tsdb --web.listen-address=127.0.0.1:9090 \
        >>prometheus.log 2>&1 &
    pids[prometheus]=$!
}

# query EXPRESSION: prints each series of the result as "LABELS => VALUE".
query() { promtool query instant "$prometheus_url" "$1" | sed 's/ @\[.*//; /^$/d' | sort; }

# value EXPRESSION: prints only the values of the result.
value() { query "$1" | sed 's/.*=> //'; }

# boards_with ROLE_PATTERN: prints the names of the boards with such a role, according to b1.
boards_with() {
    ip netns exec b1 curl -sS -m 10 http://127.0.0.1:2379/metrics |
        sed -nE "s/^solder_cluster_board_state\{board=\"([^\"]*)\".*role=\"($1)\".*/\1/p" | sort -V
}

# alerts SELECTOR: prints a line for each alert, with its name and what it is about.
alerts() {
    query "label_join($1, 'about', ' ', 'alertname', 'code', 'subject', 'service')" |
        sed -E 's/.*about="([^"]*)".*/\1/; s/ +/ /g; s/ $//' | sort
}

# expect_alerts [ALERT...]: waits until exactly these alerts fire, and no other alert is about to. Without arguments, no
# alert may fire.
expect_alerts() {
    local expected
    expected=$(printf '%s\n' "$@" | sort)
    expect "$expected" alerts "$firing"
    expect '' alerts "${firing/firing/pending}"
    expect "$expected" alerts "$firing"
}

# Setup

ip link set lo up
mkdir -p /run/netns
mount -t tmpfs none /run/netns
ip link add lan type bridge
ip address add 10.0.0.1/24 dev lan
ip link set lan up
for number in $(seq "$board_count"); do plug_in "$number"; done

# b1 has the address in the shipped file, and a sensor. b2 has a small disk.
echo 21 >temperature
printf '[devices.temperature]\nsensor = "%s"\ninterval = "1s"\n' "$work/temperature" >>b1.toml
mkdir card
truncate --size 96M card.img
mkfs.ext4 -q -m 0 card.img
mount -o loop card.img card

start b1
voter_count=5
[ "$board_count" -ge 7 ] || voter_count=3
retry_on b1 cluster set --voters "$voter_count" --heartbeat-interval $((100 * interval_s)) --election-timeout $((1000 * interval_s))
for number in $(seq 2 "$board_count"); do
    retry_on b1 invite
    invitation=$(grep -o 'https://[^ ]*' output.txt | sed -n 1p)
    start "b$number" --discovery "$invitation"
done
passed "$board_count boards have joined"

mkdir etc
for file in prometheus.yml solder-alerts.yml; do
    sed -E "s/(_interval:) [0-9]+[sm]$/\1 ${interval_s}s/; s/( for:) [0-9]+m$/\1 ${delay_s}s/" "$shipped/$file" >"etc/$file"
done
on b1 access new prometheus --read-only --token-file "$PWD/etc/solder-token" --ca-file "$PWD/etc/solder-ca.crt" >/dev/null

# Check the shipped files without the shortened times too.
cp -r etc unchanged
cp "$shipped"/* unchanged
promtool check config unchanged/prometheus.yml >/dev/null
start_prometheus

start_shop
retry_on b1 service add shop --port 8000 --interval 1s
count_voters() { boards_with 'leader|voter' | wc -l; }
expect "$voter_count" count_voters
learner=$(boards_with learner | grep -vx 'b[12]' | tail -n 1)
# This service survives the loss of the learner, so it must not add an alert then.
for board in b1 "$learner"; do retry_on "$board" service add clock --check off; done

# A healthy cluster

expect "$board_count" value 'sum(up{job="solder-etcd"})'
expect 1 value 'sum(up{job="solder-discovery"})'
# The three instances are the shop and the two clocks.
expect 3 value 'min(solder_cluster_services{state="healthy"})'
expect_alerts
healthy_since=$SECONDS

# promtool objects to the names that come from etcd, with status 3. Status 1 means invalid syntax.
status=0
ip netns exec b1 curl -sS http://127.0.0.1:2379/metrics | promtool check metrics >lint.txt 2>&1 || status=$?
if [[ $status != [03] ]] || grep -v '^etcd_' lint.txt; then
    die "promtool rejects the metrics"
fi

# A clean restart of the leader must not fire any alert, even briefly.
leader=$(boards_with leader)
stop TERM "$leader"
start "$leader"
# Long enough for an alert to fire that the restart has started.
sleep $((delay_s + interval_s))
expect_alerts
expect '' alerts "max_over_time(${firing}[$((SECONDS - healthy_since))s])"
# This query on etcd's metric finds each peer to which messages cannot be sent.
send_failures="sum by (To) (rate(etcd_network_peer_sent_failures_total[${delay_s}s])) > 0.01"
expect '' query "$send_failures"
passed "no alert on a healthy cluster, or while its leader restarts"

# Faults

# The faults build on each other. Four at once must fire exactly four alerts.
stop KILL "$learner"
stop KILL shop
rm temperature
# This fails when the disk is full.
cat /dev/zero >card/filler 2>/dev/null || true
expected=(
    "SolderBoardOffline board-offline $learner"
    'SolderServiceDown service-down shop'
    'SolderProblem device-failed b1/temperature'
    'SolderDiskFull disk-full b2'
)
expect_alerts "${expected[@]}"
expect 1 value "count($send_failures)"
passed "one alert each for a dead learner, a dead service, a failed sensor and a full disk"

# So far, the condition disk-full is a warning. It becomes an error only after b2 has used up the space that it had
# reserved. That must not fire a second alert.
#
# write_to_full_disk: uses up some of b2's reserved space, and prints 1 if the cluster reports that error.
write_to_full_disk() {
    head -c 1000000 /dev/zero | on b1 put large >/dev/null
    value 'solder:condition{code="disk-full", severity="error", subject="b2"}'
}
expect 1 write_to_full_disk
expect_alerts "${expected[@]}"
passed "no second alert when the full disk becomes an error"

rm card/filler
echo 21 >temperature
start_shop
start "$learner"
expect_alerts
passed "the alerts end after the repairs"

expect "$voter_count" count_voters
# Kill a majority of the voters, but not b1. A new Prometheus must still discover all boards through b1.
mapfile -t majority < <(boards_with 'leader|voter' | grep -vx b1 | tail -n $((voter_count / 2 + 1)))
expected=('SolderNoQuorum no-quorum')
for board in "${majority[@]}"; do
    stop KILL "$board"
    expected+=("SolderBoardOffline board-offline $board")
done
stop TERM prometheus
start_prometheus
expect_alerts "${expected[@]}"
expect "$board_count" value 'count(up{job="solder-etcd"})'
passed "a new Prometheus finds all boards without a quorum, and alerts"

# A running Prometheus must report b1 as offline. A new one can discover no board, and must fire SolderUnreachable.
stop KILL b1
expect 1 value 'count(ALERTS{alertstate="firing", alertname="SolderBoardOffline", subject="b1"})'
expect 0 value 'up{job="solder-discovery"}'
stop TERM prometheus
start_prometheus
expect_alerts SolderUnreachable
passed "an alert fires if the board that Prometheus was given is dead, even if Prometheus starts later"
