#!/usr/bin/env bash
# Runs serves.sh on the binary of each architecture's package. Needs no root.
#
# Usage: tests/system/packaged-binaries.sh DIRECTORY
#
# DIRECTORY holds the output of packaging/build. Requires an x86-64 machine with the packages qemu-user,
# libc6-arm64-cross and libc6-armhf-cross.
set -euo pipefail
source "$(dirname "$0")/../tools/common.sh"
[[ $# -eq 1 && -d $1 ]] || usage
folder=$1
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

# check ARCHITECTURE [EMULATOR...]
check() {
    dpkg-deb -x "$folder"/solder_*_"$1".deb "$work/$1"
    tar -xzOf "$folder"/solder_*_"$1".tar.gz usr/bin/solder | cmp - "$work/$1/usr/bin/solder"
    "$(dirname "$0")/serves.sh" "${@:2}" "$work/$1/usr/bin/solder"
}

check amd64
check arm64 qemu-aarch64 -L /usr/aarch64-linux-gnu
check armhf qemu-arm -L /usr/arm-linux-gnueabihf
