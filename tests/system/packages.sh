#!/usr/bin/env bash
# Tests the packages in a directory. The ARM binaries run under QEMU, and the amd64 package is installed on a clean
# Debian machine. upgrades.sh tests package upgrades.
#
# Usage: tests/system/packages.sh DIRECTORY
#
# Run tests/tools/arm-toolchain first, which installs the emulators. Installing the amd64 package requires root.
#
# DIRECTORY holds the output of packaging/build: solder_VERSION_ARCHITECTURE.tar.gz for arm64 and armhf, and
# solder_VERSION_amd64.deb. Each ARM binary must keep a value through `kill -9`. The Debian machine is a container run
# by tests/tools/debian-host.
set -euo pipefail
source "$(dirname "$0")/../tools/common.sh"
[ $# -ge 1 ] || usage
folder=$(realpath "$1")
cd "$(dirname "$0")/../.."
tools=tests/tools
require_programs curl qemu-aarch64-static qemu-arm-static
passed=0
# This sets the CARGO_TARGET_*_RUNNER variables, each of which holds the QEMU command for one architecture.
eval "$("$tools/arm-toolchain" --env)"
work=$(mktemp -d)
server=
trap '[ -z "$server" ] || kill -9 "$server" 2>/dev/null; rm -rf "$work"' EXIT

# start PROGRAM...: starts a server on $port with the data in $work/data, sets `server`, and waits until it serves.
start() {
    "$@" serve --data-dir "$work/data" --listen-client-urls "http://127.0.0.1:$port" >"$work/log" 2>&1 &
    server=$!
    for _ in {1..600}; do
        if curl -sf -m 5 -o "$work/ready" "http://127.0.0.1:$port/readyz"; then return; fi
        sleep 0.1
    done
    tail -20 "$work/log" >&2
    echo "packages.sh: the server does not serve" >&2
    exit 1
}

for architecture in arm64 armhf; do
    if ! compgen -G "$folder/solder_*_$architecture.tar.gz" >/dev/null; then
        skip "$folder has no archive for $architecture"
        continue
    fi
    runner=$CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_RUNNER
    [ "$architecture" = arm64 ] || runner=$CARGO_TARGET_ARM_UNKNOWN_LINUX_GNUEABIHF_RUNNER
    rm -rf "${work:?}"/*
    tar -xzf "$folder"/solder_*_"$architecture".tar.gz -C "$work"
    port=$(shuf -i 10000-29999 -n 1)
    # shellcheck disable=SC2206 # words are wanted
    program=($runner "$work/usr/bin/solder")
    start "${program[@]}"
    curl -sf -X PUT -d 21 "http://127.0.0.1:$port/kv/heating" >"$work/put"
    kill -9 "$server"
    wait "$server" || true
    start "${program[@]}"
    value=$("${program[@]}" --endpoints "127.0.0.1:$port" get --print-value-only heating)
    [ "$value" = 21 ] || { echo "packages.sh: $architecture has lost a value after a restart: '$value'" >&2 && exit 1; }
    kill "$server"
    wait "$server"
    server=
    echo "$architecture: serves, and keeps its data when it is killed"
    passed=$((passed + 1))
done

require_root
host=$tools/debian-host
# `package` is the name of the container. Remove any container that an earlier run has left behind.
"$host" rm package
trap '"$host" rm package >/dev/null; rm -rf "$work"' EXIT
if ! "$host" up package; then
    skip "a Debian container does not boot on this machine"
    exit
fi
"$host" push package "$folder"/solder_*_amd64.deb /root/solder.deb
"$host" exec package -- apt-get install -qy /root/solder.deb
"$host" exec package -- sh -c 'solder put heating 21 && solder get heating --print-value-only && solder status'
echo 'amd64: installed on a clean Debian machine, and serves'
echo "test result: ok. $((passed + 1)) passed; 0 failed"
