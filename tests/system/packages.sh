#!/usr/bin/env bash
# Tests the packages in a directory. The ARM binaries run under QEMU, and the amd64 package is installed on a clean
# Debian machine. upgrades.sh tests package upgrades.
#
# Usage: tests/system/packages.sh DIRECTORY
#
# DIRECTORY holds the output of packaging/build. Run tests/tools/arm-toolchain first, which installs the emulators.
# The Debian machine is a container run by tests/tools/debian-host, which requires root.
set -euo pipefail
source "$(dirname "$0")/../tools/common.sh"
[ $# -ge 1 ] || usage
folder=$(realpath "$1")
cd "$(dirname "$0")/../.."
require_programs curl qemu-aarch64 qemu-arm
tests/system/packaged-binaries.sh "$folder"

require_root
host=tests/tools/debian-host
# `package` is the name of the container. Remove any container that an earlier run has left behind.
"$host" rm package
trap '"$host" rm package >/dev/null' EXIT
if ! "$host" up package; then
    skip "a Debian container does not boot on this machine"
    exit
fi
"$host" push package "$folder"/solder_*_amd64.deb /root/solder.deb
"$host" exec package -- apt-get install -qy /root/solder.deb
"$host" exec package -- sh -c 'solder put heating 21 && solder get heating --print-value-only && solder status'
echo 'amd64: installed on a clean Debian machine, and serves'
echo "test result: ok. 1 passed; 0 failed"
