#!/usr/bin/env bash
# Upgrades the package on three Debian machines at the same time, and checks that no two members restart at once.
#
# Usage: tests/system/upgrades.sh PACKAGE.deb
#
# Requires root. The machines are containers run by tests/tools/debian-host.
#
# An upgrade restarts the service, and a cluster of three loses its quorum if two members are down. So the package makes
# each board wait for its turn. A board that gives up waiting prints a message with "without waiting".
set -euo pipefail
source "$(dirname "$0")/../tools/common.sh"
[ $# -ge 1 ] || usage
package=$(realpath "$1")
cd "$(dirname "$0")/../.."
require_root
host=tests/tools/debian-host
boards=(kitchen hall attic)
work=$(mktemp -d)
trap '"$host" rm "${boards[@]}" >/dev/null; rm -rf "$work"' EXIT

say() { printf '%4ds  %s\n' "$SECONDS" "$*"; }
fail() {
    say "FAILED: $*"
    for board in "${boards[@]}"; do on "$board" journalctl -u solder --no-pager -n 30; done
    exit 1
}
# on MACHINE COMMAND...: runs a command as root on a machine.
on() {
    local machine=$1
    shift
    "$host" exec "$machine" -- "$@"
}

# The same package with a later version.
dpkg-deb -R "$package" "$work/next"
sed -i 's/^Version: .*/&.1/' "$work/next/DEBIAN/control"
dpkg-deb --root-owner-group -Znone -b "$work/next" "$work/next.deb" >/dev/null

"$host" rm "${boards[@]}" >/dev/null 2>&1 || true
for board in "${boards[@]}"; do
    "$host" up "$board" >/dev/null
    "$host" push "$board" "$package" /root/solder.deb
    "$host" push "$board" "$work/next.deb" /root/next.deb
    on "$board" apt-get install -qy /root/solder.deb >"$work/$board.log" 2>&1 ||
        { cat "$work/$board.log" && fail "the package is not installed on $board"; }
done
url=$(on kitchen solder invite 2>/dev/null | tail -n 1)
for board in hall attic; do
    on "$board" sh -c "echo '$url' | solder join -" >/dev/null || fail "$board does not join"
done
# Wait up to a minute until all three boards vote.
for _ in {1..120}; do
    if on kitchen solder status | grep 'Healthy: 3 boards, tolerates' >/dev/null; then break; fi
    sleep 0.5
done
on kitchen solder status || fail "three boards are not well"
say "three boards; all upgrade now"

upgrades=()
for board in "${boards[@]}"; do
    on "$board" apt-get install -qy /root/next.deb >"$work/$board.log" 2>&1 &
    upgrades+=($!)
done
for upgrade in "${upgrades[@]}"; do wait "$upgrade" || { cat "$work"/*.log && fail "an upgrade ends with an error"; }; done
say "all are upgraded"
if grep -h 'without waiting' "$work"/*.log; then fail "a board did not wait for the others"; fi

# Print "STOPPED STARTED BOARD" for each board's last restart, sorted by time. The machines share one clock. No board
# may stop before the previous board has started.
for board in "${boards[@]}"; do
    on "$board" journalctl -u solder -o short-unix --no-pager |
        awk -v board="$board" '/Stopping/ { stopped = $1 } /Started/ { started = $1 } END { print stopped, started, board }'
done | sort -n | tee "$work/restarts"
awk '$1 < last { exit 1 } { last = $2 }' "$work/restarts" || fail "two boards restarted at the same time"
on kitchen solder status || fail "the boards are not well after the upgrade"
say "one after the other"
echo "test result: 1 passed; 0 failed"
