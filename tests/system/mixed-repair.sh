#!/usr/bin/env bash
# Tests storage checks and repairs in a cluster that mixes this version with 0.3.0, whose database has no digests.
#
# Usage: tests/system/mixed-repair.sh NEW_BINARY OLD_BINARY
#
# Requires root, because the test runs in its own namespaces.
#
# Board 1 runs the new version, board 2 the old version, and board 3 changes between them. Under either leader, writes,
# compactions and copies of the store must work, and no intact board may count as damaged. Finally, board 1 must repair
# its database and its WAL from two old boards.
set -euo pipefail
source "$(dirname "$0")/../tools/common.sh"
if [ "${IN_NAMESPACE:-}" != yes ]; then
    [ $# -eq 2 ] || usage
    require_root
    require_programs ip curl
    IN_NAMESPACE=yes exec unshare --net --mount --pid --fork --kill-child --mount-proc -- \
        "$0" "$(realpath "$1")" "$(realpath "$2")"
fi
new=$1
old=$2
members=b1=http://127.0.0.1:2380,b2=http://127.0.0.2:2380,b3=http://127.0.0.3:2380
pids=()
batches=0
passed=0
work=$(mktemp -d)
trap 'for board in "${!pids[@]}"; do stop "$board" KILL; done; rm -rf "$work"' EXIT
ip link set lo up
cd "$work"

say() { printf '%4ds  %s\n' "$SECONDS" "$*"; }
fail() {
    tail -n 20 ./*.log last.out
    say "FAILED: $*"
    exit 1
}
# eventually COMMAND...: repeats the command until it succeeds, for up to two minutes.
eventually() {
    local ends=$((SECONDS + 120))
    until "$@" >last.out 2>&1; do
        [ "$SECONDS" -lt "$ends" ] || fail "$*"
        sleep 0.2
    done
}
# on BOARD ARGUMENT...: runs a solder command against a board.
on() { SOLDER_ENDPOINTS=127.0.0.$1:2379 "$new" "${@:2}"; }
# field NAME: prints a number from the JSON on the standard input.
field() { grep -oP "\"$1\":\\K\\d+"; }
# reports BOARD PATTERN: succeeds if the board's status has a condition whose code matches.
reports() { grep -E "\"code\":\"($2)\"" <<<"$(on "$1" status -w json)"; }

# start BOARD BINARY: starts a board, and waits until it has caught up.
start() {
    local host=http://127.0.0.$1
    "$2" serve --name "b$1" --data-dir "b$1" --initial-cluster "$members" --no-mdns \
        --listen-client-urls "$host:2379" --advertise-client-urls "$host:2379" \
        --listen-peer-urls "$host:2380" --initial-advertise-peer-urls "$host:2380" >>"b$1.log" 2>&1 &
    pids[$1]=$!
    if [ "${#pids[@]}" = 3 ]; then eventually on "$1" get note; fi
}
# stop BOARD SIGNAL
stop() {
    { kill "-$2" "${pids[$1]}" && wait "${pids[$1]}"; } 2>/dev/null || true
    unset "pids[$1]"
}
# lead BOARD: makes the board the leader.
lead() { eventually on "$1" move-leader "b$1"; }

# write BOARD: adds a batch of 50 keys, and leaves a deleted key for the next compaction.
write() {
    batches=$((batches + 1))
    eventually curl -fsS --fail-early --noproxy '*' -X PUT -d setting "http://127.0.0.$1:2379/kv/app/$batches/[0-50]"
    eventually on "$1" del "app/$batches/0"
}
compact() { on "$1" compaction --physical "$(on "$1" put tick 1 -w json | field revision)"; }
put_filler() { head -c 524288 /dev/zero | tr '\0' x | on "$1" put filler; }
has_all_keys() { [ "$(on "$1" get app/ --prefix --print-value-only | grep -cx setting)" = $((50 * batches)) ]; }
hashes_agree() {
    local board hashes=()
    for board in 1 2 3; do hashes[board]=$(on "$board" endpoint hashkv -w json | field hash) || return; done
    [ "${hashes[1]}" = "${hashes[2]}" ] && [ "${hashes[1]}" = "${hashes[3]}" ]
}

# Writes to every board, and lets the boards compare their data. All must have every key, without an alarm.
check_cluster() {
    local board
    for board in 1 2 3; do write "$board"; done
    eventually compact 2
    for board in 1 2 3; do eventually has_all_keys "$board"; done
    eventually hashes_agree
    eventually on 2 alarm list
    [ ! -s last.out ] || fail "the cluster has an alarm"
    passed=$((passed + 1))
}
check_undamaged_cluster() {
    check_cluster
    if reports 1 'storage-damaged|storage-repaired|card-failing'; then fail "an intact board counts as damaged"; fi
}

# copy_store LEADER BOARD BINARY changes|all: lets the board fall behind, so that it must copy from the leader's store.
copy_store() {
    lead "$1"
    stop "$2" TERM
    # The leader keeps 1 MiB of its log for a board that is offline.
    eventually reports "$1" board-offline
    write "$1"
    for _ in {1..6}; do eventually put_filler "$1"; done
    # Without its history, the leader must send everything. This can take a minute while a voter is offline.
    if [ "$4" = all ]; then eventually compact "$1"; fi

    : >"b$2.log"
    start "$2" "$3"
    eventually grep 'caught up: ' "b$2.log"
}

# damage TEXT FILE...: changes the first byte of each copy of the text.
damage() {
    local matches file offset
    matches=$(grep -Hoba "$@") || fail "found no $1 to damage"
    while IFS=: read -r file offset _; do
        printf X | dd of="$file" bs=1 seek="$offset" conv=notrunc,fsync status=none
    done <<<"$matches"
}
# has_value BOARD KEY VALUE
has_value() { [ "$(on "$1" get "$2" --print-value-only)" = "$3" ]; }

say "board 1 of an old cluster is upgraded"
for board in 1 2 3; do start "$board" "$old"; done
eventually on 1 put note nobody-reads-this
write 1
stop 1 TERM
start 1 "$new"

for extent in changes all; do
    say "a new leader sends its store to an old board: $extent"
    copy_store 1 2 "$old" "$extent"
    check_undamaged_cluster

    say "an old leader sends its store to a new board: $extent"
    copy_store 2 1 "$new" "$extent"
    check_undamaged_cluster
done

# After "write", the old version has changed only the WAL. The other steps change the database behind its digests.
stop 3 TERM
start 3 "$new"
check_undamaged_cluster
for step in write compact defrag copy; do
    say "board 3 is rolled back, killed after a $step, and upgraded again"
    stop 3 TERM
    start 3 "$old"
    write 3
    case $step in
        compact) eventually compact 3 ;;
        defrag) eventually on 3 defrag ;;
        copy) copy_store 1 3 "$old" changes ;;
    esac
    write 3
    stop 3 KILL
    start 3 "$new"
    check_undamaged_cluster
done
stop 3 KILL
start 3 "$old"

for leader in 2 1; do
    say "the database of board 1 is damaged while board $leader leads"
    lead "$leader"
    damage nobody-reads-this b1/db/data.mdb
    # The first attempt finds the damage.
    eventually on 1 endpoint hashkv
    eventually has_value 1 note nobody-reads-this
    eventually reports 2 'storage-repaired|card-failing'
    check_cluster
done

say "the WAL of board 1 loses a write"
lead 2
# Without board 3, a write is acknowledged only after board 1 has synced it.
stop 3 TERM
eventually on 2 put alarm only-in-the-wal
write 2
start 3 "$old"
stop 1 KILL
damage only-in-the-wal b1/wal/*.seg
start 1 "$new"
eventually has_value 1 alarm only-in-the-wal
lead 1
check_cluster

say "the repaired board is rolled back"
stop 1 TERM
start 1 "$old"
check_cluster
echo "test result: ok. $passed passed; 0 failed"
