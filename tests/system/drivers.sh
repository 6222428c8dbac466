#!/usr/bin/env bash
# Tests the installed package against real kernel drivers, on an emulated PC. Requires root.
#
# Usage: tests/system/drivers.sh PACKAGE_amd64.deb [TEST...]
#
# The tests are the functions test_NAME in tests/system/drivers. By default, all of them run.
#
# tests/tools/driver-vm boots the PC with a copy of that directory and the package, and runs guest.sh there. The chips
# behind the drivers are simulated. guest.sh reads the names of the tests to run from the file `selected-tests`.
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
