#!/usr/bin/env bash
# Builds two programs with solder-client and Tokio outside the workspace, and runs them against a server: checks.rs, and
# the program in docs/use/rust.md.
#
# Usage:
#   tests/clients/tokio/run.sh BINARY
#   tests/clients/tokio/run.sh --install   Only build the programs
#
# Requires root. The server runs in a new network namespace, so that the programs can use the default port.
set -euo pipefail
# shellcheck source=tests/clients/common.sh
source "$(dirname "$0")/../common.sh"
repository=$(realpath "$clients/../..")
package=$cache_home/solder-clients/tokio

build() {
    mkdir -p "$package"
    sed "s|@SOLDER@|$repository|" "$clients/tokio/Cargo.toml.in" >"$package/Cargo.toml"
    cp "$clients/tokio/checks.rs" "$repository/Cargo.lock" "$package"
    awk '/^```rust$/ { on = 1; next } on && /^```$/ { exit } on' "$repository/docs/use/rust.md" >"$package/porch.rs"
    cargo build --quiet --manifest-path "$package/Cargo.toml" --target-dir "$package/target"
}

# wait_for PATH TEXT: waits until the server's response contains the text.
wait_for() {
    for _ in {1..300}; do
        [[ $(curl -s "http://127.0.0.1:2379/$1") != *"$2"* ]] || return 0
        sleep 0.1
    done
    die "/$1 does not contain $2. The server's log: $(cat server.log)"
}

run_programs() {
    work=$(mktemp -d)
    pids=()
    trap 'kill "${pids[@]}"; wait; rm -rf "$work"' EXIT
    cd "$work"

    ip link set lo up
    printf '[devices.lamp]\nline = "GPIO17"\ndirection = "output"\n' >solder.toml
    "$binary" serve --name kitchen --gpio simulated --config-file solder.toml --no-mdns 2>server.log &
    pids+=($!)
    wait_for devices/kitchen/lamp '"state":"off"'

    "$package/target/debug/checks"

    "$package/target/debug/porch" &
    pids+=($!)
    wait_for services/porch 8080
    "$binary" --endpoints 127.0.0.1:2379 put porch/light on >/dev/null
    wait_for devices/kitchen/lamp '"state":"on"'
    echo "tokio: both programs work"
}

[ $# -eq 1 ] || usage
if [ "$1" = --install ]; then
    build
    exit
fi
binary=$(realpath "$1")

# The script runs itself again in a new network namespace.
if [ -z "${TOKIO_NAMESPACE:-}" ]; then
    require_root
    require_programs cargo curl ip unshare
    build
    TOKIO_NAMESPACE=yes exec unshare --net "$0" "$@"
fi
run_programs
