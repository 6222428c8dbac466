#!/usr/bin/env bash
# Tests the installed package against real kernel drivers, on an emulated PC. Requires root.
#
# Usage: tests/system/drivers.sh PACKAGE_amd64.deb [TEST...]
#
# The tests are the functions test_NAME in tests/system/drivers. By default, all of them run.
set -euo pipefail
here=$(dirname "$0")
source "$here/../tools/common.sh"
[ -f "${1:-}" ] || usage
require_root

files=$(mktemp -d)
trap 'rm -rf "$files"' EXIT
cp "$here"/drivers/* "$files"
cp "$1" "$files/solder.deb"
echo "${@:2}" >"$files/selected-tests"

"$here/../tools/driver-vm" run "$files" guest.sh
