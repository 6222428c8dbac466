#!/usr/bin/env bash
# Tests the armhf package on an emulated Raspberry Pi Zero. The test loads 100,000 keys, cuts the power while a client
# writes, and joins a second member.
#
# Usage: [MB=128] [CUTS=20] tests/system/zero.sh PACKAGE.deb LIBC6_ARMEL.deb
#
# Debian has no C library for ARMv6 with hardware floating point, so the test uses armel's. The two differ only in
# functions that take floating-point arguments. The board is run by tests/tools/zero-board. Unlike a real board, it
# keeps the whole binary in memory.
#
# MB is the board's memory, and CUTS is the number of power cuts. Every acknowledged write must survive. Each call of
# zero-board boots the board again, runs a script, and succeeds if the console shows "ENDED 0". Only the SD card,
# mounted at /card, keeps its contents between boots.
set -euo pipefail
source "$(dirname "$0")/../tools/common.sh"
[ $# -eq 2 ] || usage
require_programs dpkg-deb mkfs.ext4 python3
board=$(dirname "$0")/../tools/zero-board
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
# The emulator loads its initramfs above the first 128 MB. So a smaller board boots with 136, and a file in memory takes the difference.
mb=${MB:-256}
export ZERO_CARD=$work/card.img ZERO_MB=$((mb > 136 ? mb : 136))
dpkg-deb -x "$1" "$work/package"
dpkg-deb -x "$2" "$work/libc"
mkdir -p "$work/card/load"
cp -a "$work/libc/lib/arm-linux-gnueabi" "$work/card/lib"
ln -s ld-linux.so.3 "$work/card/lib/ld-linux-armhf.so.3"
# Write 800 transactions of 125 puts to the card. A transaction may have at most 128 operations.
python3 - "$work/card/load" <<'END'
import base64, json, sys
text = lambda words: base64.b64encode(words.encode()).decode()
for part in range(800):
    puts = [{"request_put": {"key": text(f"many/{part}/{key}"), "value": text("x" * 32)}} for key in range(125)]
    json.dump({"success": puts}, open(f"{sys.argv[1]}/{part}", "w"))
END
truncate -s 256M "$ZERO_CARD"
mkfs.ext4 -q -d "$work/card" "$ZERO_CARD"

# Every boot starts with this script. It starts the server, waits until it is ready, and sets `url` and `server`.
# shellcheck disable=SC2016 # for the board's shell
start="dd if=/dev/zero of=/tmp/ballast bs=1M count=$((ZERO_MB - mb)) 2>/dev/null; "'ln -s /card/lib /lib; url=http://127.0.0.1:2379
/solder serve --board rpi-zero-w --no-mdns --data-dir /card/data >/tmp/log 2>&1 & server=$!
until wget -q -O /dev/null $url/readyz 2>/dev/null; do kill -0 $server || { cat /tmp/log; exit 1; }; sleep 1; done'

# on_board SCRIPT [TIMEOUT_SECONDS]: boots the board, starts the server, and runs the script. It tries eight times,
# because on a busy host the whole emulated board can stand still. Such a timeout is one more power cut.
on_board() {
    for _ in {1..8}; do
        "$board" "$work/package/usr/bin/solder" "$start; $1" "${2:-75}" && return
        echo 'the board was not done in time, and is started again' >&2
    done
    return 1
}

# shellcheck disable=SC2016
on_board 'for part in $(find /card/load -type f); do wget -q -O /dev/null --post-file $part $url/v3/kv/txn && rm $part || exit 1; done
    grep -h -e MemTotal -e RssAnon /proc/meminfo /proc/$server/status; kill $server; wait $server'
for cut in $(seq "${CUTS:-20}"); do
    # The client prints each key that was acknowledged. Up to 0.2 seconds after a random write, a background job reports
    # success to zero-board, and powers off without a sync while the client continues.
    on_board "for n in \$(seq 1000); do
            wget -q -O /dev/null --post-data '{\"key\":\"'\$(printf cut/$cut/\$n | base64)'\"}' \$url/v3/kv/put && echo cut/$cut/\$n
            [ \$n -ne $((5 + RANDOM % 20)) ] || { usleep $((RANDOM * 6)); echo ENDED 0; poweroff -n -f; } &
        done" | grep '^cut/' >>"$work/acknowledged"
done
on_board '/solder get --prefix cut/ --keys-only; /solder get --prefix many/ --count-only -w fields --command-timeout 5m' >"$work/found"
lost=$(grep -cvxFf "$work/found" "$work/acknowledged" || true)
echo "${CUTS:-20} power cuts: $(wc -l <"$work/acknowledged") writes were acknowledged, $lost are lost; $(grep Count "$work/found")"
[ "$lost" -eq 0 ]
grep -q '"Count" : 100000' "$work/found"

# The board has no network, so the second member runs beside the first. Invitations name an address that is not loopback's.
# shellcheck disable=SC2016
on_board 'ifconfig dummy0 10.9.0.1 up; second="--endpoints 127.0.0.1:12379 --command-timeout 5m"
    /solder serve --board rpi-zero-w --no-mdns --name second --data-dir /card/second --listen-client-urls http://127.0.0.1:12379 \
        --listen-peer-urls https://10.9.0.1:12380 --discovery "$(/solder invite --command-timeout 1m | tail -n 1)" >/tmp/second 2>&1 & joiner=$!
    until /solder $second put joined yes 2>/dev/null; do kill -0 $joiner || { cat /tmp/second; exit 1; }; sleep 2; done
    /solder $second get --consistency s --prefix many/ --count-only -w fields | grep ": 100000"' 240
echo "a second member has joined, and has all keys"
