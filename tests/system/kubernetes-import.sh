#!/usr/bin/env bash
# Moves a Kubernetes control plane with 200 custom resource definitions from etcd to Solder's rpi-4b profile.
#
# Usage: sudo tests/system/kubernetes-import.sh BINARY
#
# No object's resource version may change. The test runs in its own network namespace, and needs 2 GB of memory.
# A profile, which --board selects, is a set of defaults, such as memory limits, for one model of board.
#
# tests/clients/kubernetes/run.sh runs the control plane on etcd and creates the objects. It then stops the API server,
# calls this script's `move_to_solder`, starts the API server again, and compares the objects. The objects and the
# assertions are in the function `move` of cluster.py, next to run.sh.
set -euo pipefail
source "$(dirname "$0")/../tools/common.sh"
[ $# -eq 1 ] || usage
require_root
require_programs curl ip openssl python3 unshare
solder=$(realpath "$1")
tests=$(realpath "$(dirname "$0")/..")
etcd=$("$tests/tools/get-etcd")

if [ -z "${IN_NAMESPACE:-}" ]; then
    "$tests/clients/kubernetes/run.sh" --install
    IN_NAMESPACE=1 exec unshare --net "$0" "$@"
fi
ip link set lo up

work=$(mktemp -d)
trap 'stop_store; rm -rf "$work"' EXIT

is_serving() { curl -sf -m 5 --noproxy '*' http://127.0.0.1:2379/health >/dev/null; }

# start_store COMMAND...: starts a server that holds store.lock until it exits.
start_store() {
    flock --no-fork "$work/store.lock" "$@" >"$work/store.log" 2>&1 &
    echo $! >"$work/store.pid"
    for _ in {1..600}; do
        if is_serving; then return; fi
        sleep 0.1
    done
    tail "$work/store.log" >&2
    return 1
}

# Stops the server, and waits for its lock. `wait` would not work, because another shell may have started the server.
stop_store() {
    kill "$(cat "$work/store.pid")" || true
    flock "$work/store.lock" true
}

move_to_solder() {
    "$(dirname "$etcd")/etcdctl" snapshot save "$work/etcd.db" 2>/dev/null
    stop_store
    "$solder" snapshot restore "$work/etcd.db" --data-dir "$work/solder" --board rpi-4b
    start_store "$solder" serve --data-dir "$work/solder" --board rpi-4b
}

# The runner calls move_to_solder in a new bash process.
export etcd solder work
export -f is_serving start_store stop_store move_to_solder
start_store "$etcd" --data-dir "$work/etcd"
# --no-steps skips the runner's usual comparison of Kubernetes' behavior with a recorded run on etcd.
"$tests/clients/kubernetes/run.sh" 127.0.0.1 2379 --no-steps --move move_to_solder
