#!/usr/bin/env bash
# Runs the installed package on three Debian machines through random maintenance: restores, config edits, upgrades,
# removals, power cuts, full disks and lost SD cards. After each step, authentication must still be on, no
# output may be wrongly on, every machine must have booted, and `solder status` must agree with what happened.
#
# Usage: tests/system/maintenance/run.sh PACKAGE.deb PREVIOUS.deb [--seed N] [--steps N] [--only STEP...]
#
# For example, `--only lose_card lose_all_cards` destroys one card and then all three, and recovers from the backups.
#
# Requires root and loop devices. tests/tools/previous-package builds PREVIOUS.deb, with which the boards start.
#
# An output is a relay that Solder switches, such as a heater's. maintain.py runs the test, steps.py has the steps, and
# invariants.py has the checks. The machines' SD cards are made from the base image of tests/tools/debian-host.
set -euo pipefail
here=$(dirname "$0")
source "$here/../../tools/common.sh"
[ $# -ge 2 ] || usage
require_root
require_programs python3 mkfs.ext4
umask 022

"$here/../../tools/debian-host" setup
debian_root=${DEBIAN_HOST_DIR:-$cache_home/debian-host}/base
exec unshare --mount --net python3 -B "$here/maintain.py" --debian-root="$debian_root" "$@"
