#!/usr/bin/env bash
# Tests programs of other projects: etcdctl and Kubernetes by gRPC; the test suites of etcd3gw and tooz against a new server, and against a
# follower in a cluster of three; gpiozero's tests of real pins against simulated lines. Usage: tests/clients.sh BINARY
#
# The suites are not part of this project. They are in ../shared/clients, and need Python and its package index. Without them, the
# script prints that it is skipped. BINARY may be etcd itself, to check the suite.
set -euo pipefail
binary=$(realpath "${1:?usage: tests/clients.sh BINARY}")
cd "$(dirname "$0")/.."
suites=${CLIENT_SUITES:-../shared/clients}
host=127.0.0.1

if ! [ -x "$suites/etcd3gw/run.sh" ]; then
    echo "== SKIPPED: OTHER PEOPLE'S CLIENTS WERE NOT TRIED: $suites is missing"
    exit 0
fi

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

# Prints a free port below the range that the kernel gives to clients.
free_port() {
    local port
    for port in $(shuf -i 10000-29999 -n 50); do
        if ! (exec 3<>"/dev/tcp/$host/$port") 2>/dev/null; then
            echo "$port"
            return
        fi
    done
    echo "clients.sh: no free port" >&2
    exit 1
}

# start NAME URL PEER LIST: starts one member.
start() {
    local flags=(--name "$1" --data-dir "$work/$1.data" --listen-client-urls "$2" --advertise-client-urls "$2"
        --listen-peer-urls "$3" --initial-advertise-peer-urls "$3" --initial-cluster "$4" --initial-cluster-token "$4")
    [ "$(basename "$binary")" = etcd ] || flags=(serve "${flags[@]}")
    "$binary" "${flags[@]}" >"$work/$1.log" 2>&1 &
    servers+=($!)
}

# serves URL NAME: waits until the server at URL serves.
serves() {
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

# try PORT NAME WHAT: runs the suites against the server at this port.
try() {
    local suite
    for suite in etcd3gw tooz; do
        echo "== $suite against $3"
        "$suites/$suite/run.sh" "$host" "$1" && continue
        tail -20 "$work/$2.log" >&2
        exit 1
    done
}

# gpiozero speaks pigpiod's protocol, with lines of which two are joined by a cable.
if [ -x "$suites/gpiozero/run.sh" ] && [ "$(basename "$binary")" != etcd ]; then
    pins=$(free_port)
    "$binary" serve --data-dir "$work/pins.data" --listen-client-urls "http://$host:0" --gpio simulated:GPIO22=GPIO27 \
        --pigpio "$host:$pins" >"$work/pins.log" 2>&1 &
    servers+=($!)
    for _ in {1..200}; do (exec 3<>"/dev/tcp/$host/$pins") 2>/dev/null && break || sleep 0.1; done
    echo "== gpiozero against simulated lines"
    "$suites/gpiozero/run.sh" "$host" "$pins" || { tail -20 "$work/pins.log" >&2 && exit 1; }
    stop_servers
fi

# alone NAME: starts a member of its own, and sets `port`.
alone() {
    port=$(free_port)
    local peer=http://$host:$(free_port)
    start "$1" "http://$host:$port" "$peer" "$1=$peer"
    serves "http://$host:$port" "$1"
}

# Each needs a server of its own, and says when it lacks something.
for program in etcdctl kubernetes; do
    if [ "$program" = kubernetes ] && ! command -v micromamba >/dev/null; then
        echo "== SKIPPED: KUBERNETES WAS NOT TRIED: micromamba, which installs it, is missing"
    elif [ -x "$suites/$program/run.sh" ]; then
        alone "$program"
        echo "== $program"
        "$suites/$program/run.sh" "$host" "$port" || { tail -20 "$work/$program.log" >&2 && exit 1; }
        stop_servers
    fi
done

# Brought by the suite of etcdctl.
etcdctl=${ETCD_DIR:-${XDG_CACHE_HOME:-$HOME/.cache}/etcd}/etcdctl
if [ -x "$etcdctl" ] && [ "$(basename "$binary")" != etcd ]; then
    echo "== etcdctl by https"
    tests/etcdctl_tls.sh "$binary" "$etcdctl"
fi

alone alone
try "$port" alone "one member"
stop_servers

ports=() peers=() list=
for place in 0 1 2; do
    ports+=("$(free_port)")
    peers+=("http://$host:$(free_port)")
    list+=${list:+,}m$place=${peers[$place]}
done
for place in 0 1 2; do
    start "m$place" "http://$host:${ports[$place]}" "${peers[$place]}" "$list"
done
for place in 0 1 2; do
    serves "http://$host:${ports[$place]}" "m$place"
done
for place in 0 1 2; do
    if curl -sf "http://$host:${ports[$place]}/metrics" | grep -qx 'etcd_server_is_leader 0'; then
        try "${ports[$place]}" "m$place" "a follower of three"
        exit
    fi
done
echo "clients.sh: all three lead" >&2
exit 1
