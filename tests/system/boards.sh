#!/usr/bin/env bash
# Tests devices on three emulated boards with a real kernel. A button on one board switches a lamp on another,
# one board is disconnected from the network, and one board loses power.
#
# Usage: tests/system/boards.sh ARM64_BINARY [ARMHF_BINARY]
#
# CUTS sets the number of power cuts (default: 20). The boards are run by tests/tools/board-vm.
#
# Each board has a button on GPIO5 and a lamp on GPIO6. `board-vm gpio` drives and reads these lines in the board's
# kernel, independently of Solder. The lamp has a failsafe: it goes off when its board has been cut off from the cluster
# for 10 seconds. The key `devices/BOARD/lamp/set` holds the last command, and `devices/BOARD/lamp` the state.
set -euo pipefail
source "$(dirname "$0")/../tools/common.sh"
[ $# -ge 1 ] || usage
arm64=$(realpath "$1")
armhf=$(realpath "${2:-$1}")
cd "$(dirname "$0")/../.."
require_programs aarch64-linux-gnu-gcc arm-linux-gnueabihf-gcc mkfs.ext4
vm=tests/tools/board-vm
boards=(hall kitchen shed)

say() { printf '%4ds  %s\n' "$SECONDS" "$*"; }
fail() {
    say "FAILED: $*"
    for board in "${boards[@]}"; do
        echo "== $board"
        "$vm" log "$board" | grep -v '^\[' | tail -n 20
    done
    exit 1
}
trap '"$vm" rm "${boards[@]}" >/dev/null 2>&1 || true' EXIT

# Runs a command on a board.
on() {
    local board=$1
    shift
    "$vm" exec "$board" -- "$@"
}

# until_true DESCRIPTION COMMAND...: repeats a command until it succeeds, for up to three minutes.
until_true() {
    local what=$1 end=$((SECONDS + 180))
    shift
    until "$@" >/dev/null 2>&1; do
        [ "$SECONDS" -lt "$end" ] || fail "$what"
        sleep 0.2
    done
}

# lamp_is BOARD 0|1: checks the level of the lamp's line.
lamp_is() { [ "$("$vm" gpio "$1" get 6)" = "$2" ]; }
# value_is BOARD KEY VALUE: checks the board's own copy of a key.
value_is() { [ "$(on "$1" solder get "$2" --print-value-only --consistency=s)" = "$3" ]; }

milliseconds() { echo $(($(date +%s%N) / 1000000)); }

# serve BOARD [FLAG...]: starts Solder in the background, with the board's name as the member name.
serve() {
    "$vm" exec -d "$1" -- solder serve --data-dir /var/lib/solder --config-file /var/lib/solder.toml --name "$@" >/dev/null
}

# pull_and_wait BUTTON_LEVEL LAMP_LEVEL: sets hall's button, and prints the milliseconds until kitchen's lamp has
# LAMP_LEVEL. Most of that time is the overhead of the two board-vm commands.
pull_and_wait() {
    local begun
    begun=$(milliseconds)
    "$vm" gpio hall set-pull 5 "$1"
    "$vm" gpio kitchen wait 6 "$2" --timeout 30 || fail "kitchen's lamp does not follow hall's button"
    echo $(($(milliseconds) - begun))
}

"$vm" rm "${boards[@]}" >/dev/null 2>&1 || true
"$vm" up hall --ram 256 --bin "$arm64:solder" >/dev/null
# The power cuts below use `--lose-unflushed`, which needs a board that was started with `--write-log`.
"$vm" up kitchen --ram 256 --write-log --bin "$arm64:solder" >/dev/null
"$vm" up shed --ram 256 --arch "$([ "$armhf" = "$arm64" ] && echo arm64 || echo armhf)" --bin "$armhf:solder" >/dev/null
settings='[devices.button]
line = "GPIO5"
[devices.lamp]
line = "GPIO6"
direction = "output"
failsafe = "off"
failsafe-after = "10s"
'
for board in "${boards[@]}"; do
    on "$board" sh -c "printf '%s' '$settings' > /var/lib/solder.toml; sync"
done
say "three boards run: hall, kitchen, shed"

# The scenarios below share this cluster, and run in order. The other boards join with an invitation from hall.
serve hall
until_true "hall serves" on hall solder put ready yes
url=$(on hall solder invite 2>/dev/null | grep -o 'https\?://[^ ]*' | head -n 1)
serve kitchen --discovery "$url"
serve shed --discovery "$url"
for board in kitchen shed; do
    until_true "$board joins" on "$board" solder put ready "$board"
    until_true "$board publishes its lamp" on hall solder gpio set "$board/lamp" off
done
# The last column of `member list` says whether the member is a learner, which does not vote.
until_true "all vote" sh -c "[ \$('$vm' exec hall -- solder member list | grep -c ', false') = 3 ]"
say "kitchen and shed have joined by hall's URL"

# A wire is a rule by which an input switches an output. With --toggle, each press inverts the lamp. Releasing the
# button changes nothing, so the release measures the overhead alone.
on hall solder gpio wire hall/button kitchen/lamp --toggle >/dev/null
times=() commands=()
for level in 1 0 1 0 1; do
    times+=("$(pull_and_wait 1 "$level")")
    commands+=("$(pull_and_wait 0 "$level")")
done
say "hall's button switches kitchen's lamp: ms with the emulator's commands ${times[*]}, and these alone ${commands[*]}"

# A board that is cut off must apply its failsafe, but still obey a command given on the board itself. When the network
# returns, it must send that command to the cluster, and leave the lamp on.
on hall solder gpio set shed/lamp on >/dev/null
until_true "shed's lamp is on" lamp_is shed 1
"$vm" link shed lan down
cut=$(milliseconds)
"$vm" gpio shed wait 6 0 --timeout 60 || fail "shed's failsafe"
say "shed is cut off: its failsafe came after $((($(milliseconds) - cut) / 100))00 ms"
answer=$(on shed solder gpio set shed/lamp on)
[[ $answer == *"Applied locally"* ]] || fail "a command on shed says: $answer"
until_true "shed obeys its own command" lamp_is shed 1
"$vm" link shed lan up
until_true "shed's command is shared" value_is hall devices/shed/lamp/set on
lamp_is shed 1 || fail "shed's lamp changed when the network came back"
say "shed obeyed a command of its own, and shared it when the network was back"

# The same again, but the cluster gets a later command in the meantime, which must win.
"$vm" link shed lan down
"$vm" gpio shed wait 6 0 --timeout 60 || fail "shed's failsafe"
on shed solder gpio set shed/lamp on >/dev/null
until_true "shed obeys its own command" lamp_is shed 1
on hall solder put devices/shed/lamp/set off >/dev/null
"$vm" link shed lan up
until_true "the newer command of the cluster counts" lamp_is shed 0
until_true "the cluster knows it" value_is hall devices/shed/lamp off
say "shed was cut off again, and the cluster's newer command counted"

# Each power cut happens during writes. Of the disk writes that were not flushed, a random part is lost or torn.
# After each boot, kitchen must have all `count` acknowledged writes, and its lamp must return to its last command.
count=0
for seed in $(seq "${CUTS:-20}"); do
    level=$((seed % 2))
    on hall solder gpio set kitchen/lamp "$([ "$level" = 1 ] && echo on || echo off)" >/dev/null
    until_true "kitchen's lamp obeys" lamp_is kitchen "$level"
    # Large values, so that the cut meets one on its way to the disk.
    "$vm" exec -d kitchen -- sh -c 'while head -c 1000000 /dev/urandom | solder put busy; do :; done' >/dev/null
    for key in 1 2 3; do
        on kitchen solder put "cut/$seed/$key" acknowledged >/dev/null || fail "a put at kitchen"
        count=$((count + 1))
    done
    "$vm" powercut kitchen --lose-unflushed --seed "$seed"
    "$vm" up kitchen >/dev/null
    # Record every change of the lamp's line, which is 0 after the boot. The only allowed change is to its old level.
    changes=$(mktemp)
    (
        last=0
        while :; do
            now=$("$vm" gpio kitchen get 6 2>/dev/null || echo "$last")
            [ "$now" = "$last" ] || echo "$now" >>"$changes"
            last=$now
        done
    ) &
    watcher=$!
    serve kitchen
    until_true "kitchen is back" on kitchen solder put ready again
    until_true "kitchen's lamp has its level again" lamp_is kitchen "$level"
    # The check above can see the change before the watcher does.
    [ "$level" = 0 ] || until_true "the lamp's change is recorded" test -s "$changes"
    kill "$watcher"
    wait "$watcher" 2>/dev/null || true
    seen=$(paste -sd' ' "$changes")
    rm "$changes"
    [ "$seen" = "$([ "$level" = 1 ] && echo 1 || true)" ] || fail "power cut $seed: the lamp went: $seen"
    have=$(on kitchen solder get --prefix cut/ --count-only --write-out=fields | grep -o '"Count" : [0-9]*' | grep -o '[0-9]*$')
    [ "$have" = "$count" ] || fail "power cut $seed: $have of $count acknowledged writes are there"
done
say "kitchen lost its power ${CUTS:-20} times: each time its lamp went straight to its level, and all $count acknowledged writes are there"
