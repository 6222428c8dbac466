#!/usr/bin/env bash
# Runs the arm64 binary on an emulated Raspberry Pi 3, and compares its devices with the registers of the GPIO chip.
#
# Usage: tests/system/pi.sh PACKAGE_arm64.deb|BINARY
#
# tests/tools/pi-board boots twice from one SD card, with a power cut in between. The first kernel keeps a released
# output, like Raspberry Pi OS. The second turns it into an input, like Debian.
# shellcheck disable=SC2016 # the board's shell expands these variables
set -euo pipefail
source "$(dirname "$0")/../tools/common.sh"
[ -f "${1:-}" ] || usage
board=$(dirname "$0")/../tools/pi-board
work=$(mktemp -d)
export PI_BOARD_DIR=$work/board
trap '"$board" cut; rm -rf "$work"' EXIT

binary=$1
if [[ $binary == *.deb ]]; then
    dpkg-deb -x "$1" "$work/package"
    binary=$work/package/usr/bin/solder
fi

lamp=17 relay=27 float=23 pump=5 fan=6 led=29
# Lines of the I2C bus, the UART, the Wi-Fi chip and the SD card. QEMU has no Wi-Fi chip, so its line stays an input.
foreign_lines=(2 14 37 49)
foreign_functions='2=alt0 14=alt5 37=in 49=alt0'

config=$(
    cat <<END
data-dir = "/var/lib/solder"
board = "auto"
gpio = "auto"
pigpio = "127.0.0.1:8888"
[devices.lamp]
line = "pin11"
direction = "output"
[devices.relay]
line = "GPIO$relay"
active-low = true
failsafe = "off"
[devices.float]
line = "pinctrl-bcm2835:$float"
debounce = "20ms"
[devices.pump]
line = "GPIO$pump"
direction = "output"
[devices.fan]
line = "GPIO$fan"
failsafe = "on"
[devices.slip]
line = "GPIO37"
direction = "output"
[devices.led]
led = "ACT"
END
)

on_board() { "$board" sh "$1"; }

# expect WHAT EXPECTED COMMAND...: waits up to three minutes until the command prints EXPECTED.
expect() {
    local output deadline=$((SECONDS + 180))
    until output=$("${@:3}") && [ "$output" = "$2" ]; do
        if [ "$SECONDS" -ge "$deadline" ]; then
            on_board 'tail -n 30 /tmp/log' >&2
            die "$1: expected '$2', but got '$output'"
        fi
        sleep 1
    done
    echo "ok: $1"
}

boot() {
    "$board" up "$binary" "$@"
    on_board "echo '$config' >/etc/solder.toml"
    on_board 'export SOLDER_CONFIG_FILE=/etc/solder.toml RUNTIME_DIRECTORY=/run/solder; mkdir -m 700 /run/solder'
    start_server
}

start_server() {
    on_board 'solder serve 2>>/tmp/log & server=$!
until wget -qO- http://127.0.0.1:2379/readyz >/dev/null 2>&1 || ! kill -0 $server; do sleep 1; done'
}

# gpio ARGUMENTS: runs `solder gpio`. On a busy host, the emulated board can be slower than the command's timeout.
gpio() {
    for _ in {1..5}; do
        on_board "solder gpio $1 >/dev/null" && return
    done
    die "solder gpio $1 has failed"
}

switch() { gpio "set pi/$*"; }

# pigpio_read LINE: prints the result of pigpio's command 3. A request and its response are four 32-bit numbers.
pigpio_read() {
    local zeros='\0\0\0\0\0\0\0\0'
    on_board "printf '\\3\\0\\0\\0\\$(printf %o "$1")\\0\\0\\0$zeros' | nc 127.0.0.1 8888 | od -An -td4 -j12" | xargs
}

check_foreign_lines() {
    expect "pigpio reads a line of the SPI bus, which is disabled" 0 pigpio_read 9
    expect "pigpio does not read the I2C bus" -41 pigpio_read 2
    expect "pigpio does not read the UART" -41 pigpio_read 14
    expect "pigpio has no line of the SD card" -3 pigpio_read 49
    expect "the peripherals keep their lines" "$foreign_functions" "$board" pins "${foreign_lines[@]}"
}

check_safe_pulls() {
    expect "$1, pulls hold the safe levels" "$lamp=down $relay=up $pump=down $fan=down" \
        "$board" pulls "$lamp" "$relay" "$pump" "$fan"
}

echo "== With persist_gpio_outputs"
boot pinctrl_bcm2835.persist_gpio_outputs=1
expect "the profile is detected" 'board = "rpi-3b"' on_board 'solder check-config 2>/dev/null | grep -o "^board = [^ ]*"'
expect "outputs start off" "$lamp=out-low $relay=out-high $led=out-low" "$board" pins "$lamp" "$relay" "$led"
switch lamp on
switch relay on
switch led on
expect "outputs switch on" "$lamp=out-high $relay=out-low $led=out-high" "$board" pins "$lamp" "$relay" "$led"

expect "an output that fails to on is pulled up" "$fan=up" "$board" pulls "$fan"
switch fan off --keep
expect "a new pull keeps the level" "$fan=out-low" "$board" pins "$fan"
check_safe_pulls "While the server runs"

"$board" level "$float" 1
expect "an input is read without an edge" on on_board 'solder gpio get pi/float'
gpio 'limit pi/pump --while "pi/float on"'
switch pump on
expect "the limit lets the pump run" "$pump=out-high" "$board" pins "$pump"
"$board" level "$float" 0
expect "the limit stops the pump without an edge" "$pump=out-low" "$board" pins "$pump"
check_foreign_lines

expect "a write succeeds" OK on_board 'solder put last kept'
on_board 'kill -9 $server; wait $server; solder fail-safe'
expect "fail-safe switches only the relay off" "$lamp=out-high $relay=out-high" "$board" pins "$lamp" "$relay"

echo "== Without persist_gpio_outputs, after a power cut"
boot
expect "a write survives the power cut" kept on_board 'solder get last --print-value-only'
expect "the lamp is on again" "$lamp=out-high" "$board" pins "$lamp"
check_foreign_lines

switch relay on
on_board 'kill -9 $server; wait $server; true' >/dev/null
expect "a kill turns outputs into inputs" "$lamp=in $relay=in" "$board" pins "$lamp" "$relay"
check_safe_pulls "After a kill"
expect "fail-safe has no warning" "" on_board 'solder fail-safe 2>&1 >/dev/null'
check_safe_pulls "After fail-safe"

start_server
switch relay on
on_board 'kill -ABRT $server; wait $server; true' >/dev/null
check_safe_pulls "After a crash"

start_server
switch relay on
on_board 'kill $server; wait $server'
expect "a stop turns outputs into inputs" "$lamp=in $relay=in" "$board" pins "$lamp" "$relay"
check_safe_pulls "After a stop"
expect "the peripherals still have their lines" "$foreign_functions" "$board" pins "${foreign_lines[@]}"
