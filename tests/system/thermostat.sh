#!/usr/bin/env bash
# Tests automations on emulated boards with a real kernel. A sensor on one board switches a GPIO line on another, while each
# of the two loses power in turn. A time window relies on the emulated RTC, and a counter gets pulses from a kernel GPIO line.
#
# Usage: tests/system/thermostat.sh ARM64_BINARY
#
# The kernel has no sensor drivers. So the hwmon chip is a directory mounted in /sys/class, with another number after each boot.
# Its value is an attribute of the kernel: the level of GPIO9, which reads as 19 or 22 degrees.
# CUTS sets the number of power cuts of each board (default: 3). The boards are run by tests/tools/board-vm.
#
# An automation is a rule that switches an output. A wire makes cellar's heater (GPIO6) follow hall's sensor: on below
# 20 degrees, off at 21, and off while the sensor's board is offline. A time window keeps cellar's lamp (GPIO7) on all day,
# but only if Solder trusts the clock. `board-vm gpio` drives and reads the lines in a board's kernel.
set -euo pipefail
source "$(dirname "$0")/../tools/common.sh"
[ $# -ge 1 ] || usage
binary=$(realpath "$1")
cd "$(dirname "$0")/../.."
require_programs aarch64-linux-gnu-gcc mkfs.ext4
vm=tests/tools/board-vm
boards=(hall cellar shed)
boots=0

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

# on BOARD COMMAND...: runs a command on a board.
on() {
    local board=$1
    shift
    "$vm" exec "$board" -- env SOLDER_COMMAND_TIMEOUT=60s "$@"
}

# soon TEXT BOARD COMMAND...: repeats a command until it prints the text.
soon() {
    local text=$1 end=$((SECONDS + 180)) output
    shift
    until output=$(on "$@" 2>&1 || true) && [[ $output == *"$text"* ]]; do
        [ "$SECONDS" -lt "$end" ] || fail "$*: expected \"$text\", got \"$output\""
        sleep 0.2
    done
}

# heater_is 0|1: waits until the heater's line has that level.
heater_is() { "$vm" gpio cellar wait 6 "$1" --timeout 180 || fail "the heater's line is not $1"; }

# set_warm 0|1: sets hall's sensor to 19 or 22 degrees.
set_warm() { "$vm" gpio hall set-pull 9 "$1"; }

# pulse LINE COUNT: sends pulses to a line of shed, as fast as possible.
pulse() {
    on shed sh -c "for _ in \$(seq $2); do for pull in up down; do echo pull-\$pull >\$0; done; done" \
        "/sys/devices/platform/gpio-sim.0/gpiochip0/sim_gpio$1/pull"
}

# serve BOARD [FLAG...]: starts Solder in the background. On hall, it first creates the fake hwmon chip.
serve() {
    if [ "$1" = hall ]; then
        boots=$((boots + 1))
        on hall sh -ec "mount -t tmpfs none /sys/class; mkdir -p /sys/class/hwmon/hwmon$boots; cd /sys/class/hwmon/hwmon$boots
            echo lm75 >name; ln -s /sys/devices/platform/gpio-sim.0/gpiochip0/sim_gpio9/value temp1_input"
    fi
    # Emulated boards are slow.
    "$vm" exec -d "$1" -- solder serve --data-dir /var/lib/solder --config-file /var/lib/solder.toml \
        --heartbeat-interval 500 --election-timeout 5000 --name "$@" >/dev/null
}

# configure BOARD TEXT: writes the board's config file.
configure() { on "$1" sh -c "printf '%s\n' '$2' >/var/lib/solder.toml; sync"; }

"$vm" rm "${boards[@]}" >/dev/null 2>&1 || true
for board in "${boards[@]}"; do
    # --write-log records the disk's writes, which `powercut --lose-unflushed` needs. --clock sets the board's time.
    "$vm" up "$board" --write-log --clock now --bin "$binary:solder" >/dev/null
done
# hwmon values are thousandths of a degree, so this scale makes the level 1 count as 3 degrees.
configure hall '[devices.temp]
sensor = "lm75/temperature"
scale = 3000
offset = 19
interval = "1s"'
configure cellar '[devices.heater]
line = "GPIO6"
direction = "output"
[devices.lamp]
line = "GPIO7"
direction = "output"'
configure shed '[devices.meter]
line = "GPIO5"
counter = true
[devices.button]
line = "GPIO4"'

serve hall
soon OK hall solder put ready yes
url=$(on hall solder invite 2>/dev/null | grep -o 'https\?://[^ ]*' | head -n 1)
serve cellar --discovery "$url"
serve shed --discovery "$url"
# Wait for three voters. The last column of `member list` says whether the member is a learner.
soon 3 hall sh -c "solder member list | grep -c ', false'"
soon "Sensors found on hall: lm75/temperature" shed solder gpio list
soon "switches cellar/heater" hall solder gpio rule cellar/heater warm --while 'hall/temp below 20 until 21'
on hall solder gpio rule cellar/lamp always --while 00:00-24:00
# The sensor starts at 19 degrees, so the heater must be on. It must go off at 22, and on again at 19.
heater_is 1
set_warm 1
heater_is 0
set_warm 0
heater_is 1
say "hall's sensor switches cellar's heater"

for seed in $(seq "${CUTS:-3}"); do
    # Without its sensor, the heater must go off. It must come on again when hall is back, with another hwmon number.
    "$vm" powercut hall --lose-unflushed --seed "$seed"
    cut=$SECONDS
    heater_is 0
    say "hall has lost power, and the heater went off after $((SECONDS - cut)) s"
    "$vm" up hall >/dev/null
    serve hall
    heater_is 1

    # In odd rounds, the room gets warm while cellar is off. Its heater must then not come on, even briefly.
    "$vm" powercut cellar --lose-unflushed --seed "$seed"
    is_warm=$((seed % 2))
    set_warm "$is_warm"
    soon $((19 + 3 * is_warm)) hall solder gpio get hall/temp
    "$vm" up cellar >/dev/null
    serve cellar
    "$vm" gpio cellar wait 7 1 --timeout 180 || fail "the time window does not trust the RTC"
    if [ "$is_warm" = 1 ]; then
        soon "off until 20" cellar solder gpio automations
        on cellar solder get devices/cellar/heater/info | grep -q '"changes":0' || fail "the heater came on in a warm room"
        set_warm 0
    fi
    heater_is 1
    say "cellar has lost power, and continues with the state that applies now"
done

# Edges that wait in the kernel's queue must all be read, or the input would keep a wrong level.
on shed killall -STOP solder
pulse 4 3
on shed killall -CONT solder
soon '"presses":3,"changes":6' shed solder get devices/shed/button/info
say "shed has read every edge of a bouncing button"

# The counter must miss no pulse, and a count that another board has seen must survive a power cut.
pulse 5 3000
soon '"state":"3000"' hall solder gpio get shed/meter -w json
"$vm" powercut shed --lose-unflushed --seed 1
"$vm" up shed >/dev/null
serve shed
soon '"state":"3000"' shed solder gpio get shed/meter -w json
say "shed has counted a burst of 3000 pulses, and kept the count through a power cut"
