#!/usr/bin/env bash
# Tries the packages of a folder: the programs for ARM on emulated processors, and the package for amd64 on a clean Debian machine. For its upgrades
# there is tests/upgrades.sh. Usage: tests/packages.sh FOLDER
#
# The emulators are those of arm-toolchain, and the machine is that of debian-host, beside this repository.
set -euo pipefail
folder=$(realpath "${1:?usage: tests/packages.sh FOLDER}")
cd "$(dirname "$0")/.."
tools=../shared/tools
eval "$("$tools/arm-toolchain" --env)"
work=$(mktemp -d)
server=
trap '[ -z "$server" ] || kill -9 "$server" 2>/dev/null; rm -rf "$work"' EXIT

# start PROGRAM...: starts a server on the data of the one before, and waits until it serves.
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
    # A folder may have the packages of some only.
    if ! compgen -G "$folder/solder_*_$architecture.tar.gz" >/dev/null; then continue; fi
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
done

host=$tools/debian-host
if ! "$host" up package >"$work/up" 2>&1; then
    cat "$work/up"
    echo '== SKIPPED: NO PACKAGE WAS INSTALLED: no Debian machine boots here'
    exit
fi
trap '"$host" rm package >/dev/null; rm -rf "$work"' EXIT
"$host" push package "$folder"/solder_*_amd64.deb /root/solder.deb
"$host" exec package -- apt-get install -qy /root/solder.deb
"$host" exec package -- sh -c 'solder put heating 21 && solder get heating --print-value-only && solder status'
echo 'amd64: installed on a clean Debian machine, and serves'
