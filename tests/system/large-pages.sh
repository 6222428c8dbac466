#!/usr/bin/env bash
# Cuts the power of an emulated board whose kernel has pages of 16 KiB, like a Raspberry Pi 5, while a client writes.
#
# Usage: [CUTS=3] tests/system/large-pages.sh ARM64_PACKAGE.deb
#
# The board is run by tests/tools/board-vm, with Debian's linux-image-arm64-16k and the package's binary. Each power cut also
# loses a random part of the disk's unflushed writes. Every acknowledged write must survive, and the lamp must come on again.
set -euo pipefail
source "$(dirname "$0")/../tools/common.sh"
[ $# -eq 1 ] || usage
package=$(realpath "$1")
cd "$(dirname "$0")/../.."
require_programs aarch64-linux-gnu-gcc dpkg-deb mkfs.ext4
vm=tests/tools/board-vm
board=large-pages
work=$(mktemp -d)
trap '"$vm" rm $board; rm -rf "$work"' EXIT

on_board() { "$vm" exec $board -- "$@"; }

fail() {
    "$vm" log $board | tail -n 30
    die "$*"
}

# wait_for DESCRIPTION COMMAND...: repeats a command until it succeeds, for up to three minutes.
wait_for() {
    local deadline=$((SECONDS + 180))
    until "${@:2}" >/dev/null 2>&1; do
        [ "$SECONDS" -lt "$deadline" ] || fail "timed out waiting for $1"
        sleep 0.5
    done
}

# boot [FLAG...]: starts the board and its server, and checks the size of the server's pages.
boot() {
    local server page_bytes
    "$vm" up $board "$@"
    server=$("$vm" exec -d $board -- solder serve --name shed --data-dir /var/lib/solder --config-file /etc/solder.toml)
    wait_for 'the server' on_board wget -q -O /dev/null http://127.0.0.1:2379/readyz

    # shellcheck disable=SC2016 # for awk
    page_bytes=$(on_board awk '/^KernelPageSize/ { print $2 * 1024; exit }' "/proc/$server/smaps")
    [ "$page_bytes" = 16384 ] || fail "a page has $page_bytes bytes, and not 16384"
}

# write_until_cut ROUND: prints each key whose write was acknowledged. The values range from part of a page to several pages.
write_until_cut() {
    # shellcheck disable=SC2016 # for the board's shell
    on_board sh -c 'for n in $(seq 10000); do
        key=cut/$1/$n
        value=$(head -c $((n % 10 * 5000 + 1)) /dev/urandom | base64 -w 0)
        wget -q -O /dev/null --post-data "{\"key\":\"$(printf $key | base64)\",\"value\":\"$value\"}" \
            http://127.0.0.1:2379/v3/kv/put && echo $key
    done' - "$1"
}

dpkg-deb -x "$package" "$work/package"
printf '%s\n' 'board = "rpi-5"' '[devices.lamp]' 'line = "GPIO6"' 'direction = "output"' >"$work/solder.toml"
"$vm" rm $board
boot --arch arm64-16k --ram 512 --write-log --bin "$work/package/usr/bin/solder" --file "$work/solder.toml:/etc/solder.toml"
wait_for 'the lamp' on_board solder gpio set shed/lamp on

touch "$work/acknowledged"
for cut in $(seq "${CUTS:-3}"); do
    write_until_cut "$cut" >>"$work/acknowledged" 2>/dev/null &
    wait_for 'the writes' grep -x "cut/$cut/$((20 + RANDOM % 20))" "$work/acknowledged"
    "$vm" powercut $board --lose-unflushed --seed "$cut"
    wait $! || true

    boot
    "$vm" gpio $board wait 6 1 --timeout 60 || fail "the lamp stays off after power cut $cut"
    on_board solder get --prefix cut/ --keys-only --command-timeout 1m >"$work/found"
    ! grep -vxFf "$work/found" "$work/acknowledged" || fail "power cut $cut has lost these acknowledged writes"
done

# A backup reads and checks the whole database.
on_board solder snapshot save /var/lib/snapshot --command-timeout 5m || fail 'cannot save a snapshot'
echo "${CUTS:-3} power cuts with pages of 16384 bytes: all $(wc -l <"$work/acknowledged") acknowledged writes have survived"
echo "test result: ok. 1 passed; 0 failed"
