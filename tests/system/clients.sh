#!/usr/bin/env bash
# Runs the client suites in tests/clients against a server binary.
#
# Usage: tests/system/clients.sh BINARY
#
# etcdctl, Kubernetes and gpiozero each run against a new server. etcd3gw and tooz run against a single member,
# and against a follower in a cluster of three. To check the suites themselves, pass etcd as BINARY.
#
# Each suite is another project's client with its tests, and has a run.sh that takes the server's host and port. The
# script also runs tls.sh. It stops at the first suite that fails.
set -euo pipefail
source "$(dirname "$0")/../tools/common.sh"
[ $# -ge 1 ] || usage
binary=$(realpath "$1")
cd "$(dirname "$0")/../.."
suites=tests/clients
host=127.0.0.1
require_programs curl openssl python3

work=$(mktemp -d)
servers=()
stop_servers() {
    local server
    for server in "${servers[@]}"; do
        kill "$server" 2>/dev/null || true
        wait "$server" 2>/dev/null || true
    done
    servers=()
}
clean_up() {
    stop_servers
    rm -rf "$work"
}
trap clean_up EXIT

is_listening() { (exec 3<>"/dev/tcp/$host/$1") 2>/dev/null; }

# Prints a free port below the range that the kernel gives to clients.
free_port() {
    local port
    for port in $(shuf -i 10000-29999 -n 50); do
        if ! is_listening "$port"; then
            echo "$port"
            return
        fi
    done
    echo "clients.sh: no free port" >&2
    exit 1
}

# start_member NAME CLIENT_URL PEER_URL INITIAL_CLUSTER: starts one member in the background. Its log is $work/NAME.log.
start_member() {
    local flags=(--name "$1" --data-dir "$work/$1.data" --listen-client-urls "$2" --advertise-client-urls "$2"
        --listen-peer-urls "$3" --initial-advertise-peer-urls "$3" --initial-cluster "$4" --initial-cluster-token "$4")
    [ "$(basename "$binary")" = etcd ] || flags=(serve "${flags[@]}")
    "$binary" "${flags[@]}" >"$work/$1.log" 2>&1 &
    servers+=($!)
}

# wait_until_healthy URL NAME: waits until the server at URL serves.
wait_until_healthy() {
    local tries
    for ((tries = 0; ; tries++)); do
        if curl -sf -m 2 "$1/health" >/dev/null; then
            return
        fi
        if [ "$tries" -ge 200 ]; then
            echo "clients.sh: the server does not serve:" >&2
            tail -20 "$work/$2.log" >&2
            exit 1
        fi
        sleep 0.1
    done
}

# run_suite SUITE PORT NAME: runs a suite. If the suite fails, prints the end of the log of server NAME, and exits.
run_suite() {
    if ! "$suites/$1/run.sh" "$host" "$2"; then
        tail -n 20 "$work/$3.log" >&2
        exit 1
    fi
}

# run_gateway_suites PORT NAME DESCRIPTION: runs the suites that use the JSON gateway.
run_gateway_suites() {
    local suite
    for suite in etcd3gw tooz; do
        echo "== $suite against $3"
        run_suite "$suite" "$1" "$2"
    done
}

# gpiozero uses the pigpio protocol, and its tests need two lines that are wired together.
if [ "$(basename "$binary")" != etcd ]; then
    pigpio_port=$(free_port)
    "$binary" serve --data-dir "$work/pins.data" --listen-client-urls "http://$host:0" --gpio simulated:GPIO22=GPIO27 \
        --listen-peer-urls "http://$host:0" --no-mdns --pigpio "$host:$pigpio_port" >"$work/pins.log" 2>&1 &
    servers+=($!)
    for _ in {1..200}; do
        if is_listening "$pigpio_port"; then break; fi
        sleep 0.1
    done
    echo "== gpiozero against simulated lines"
    run_suite gpiozero "$pigpio_port" pins
    stop_servers
fi

# start_single_member NAME: starts a single-member cluster, waits until it serves, and sets `port` to its client port.
start_single_member() {
    port=$(free_port)
    local peer
    peer=http://$host:$(free_port)
    start_member "$1" "http://$host:$port" "$peer" "$1=$peer"
    wait_until_healthy "http://$host:$port" "$1"
}

# These suites require an empty store.
for program in etcdctl kubernetes; do
    start_single_member "$program"
    echo "== $program"
    run_suite "$program" "$port" "$program"
    stop_servers
done

if [ "$(basename "$binary")" != etcd ]; then
    echo "== TLS"
    etcd=$(tests/tools/get-etcd)
    tests/system/tls.sh "$binary" "$(dirname "$etcd")/etcdctl"
fi

start_single_member alone
run_gateway_suites "$port" alone "one member"
stop_servers

# Start a cluster of three, and find a follower.
ports=() peers=() initial_cluster=''
for member in 0 1 2; do
    ports+=("$(free_port)")
    peers+=("http://$host:$(free_port)")
    initial_cluster+=${initial_cluster:+,}m$member=${peers[$member]}
done
for member in 0 1 2; do
    start_member "m$member" "http://$host:${ports[$member]}" "${peers[$member]}" "$initial_cluster"
done
for member in 0 1 2; do
    wait_until_healthy "http://$host:${ports[$member]}" "m$member"
done
follower=''
for member in 0 1 2; do
    if curl -sf "http://$host:${ports[$member]}/metrics" | grep -x 'etcd_server_is_leader 0' >/dev/null; then
        follower=$member
    fi
done
[ -n "$follower" ] || die "no member reports that it is a follower"
run_gateway_suites "${ports[$follower]}" "m$follower" "a follower of three"
