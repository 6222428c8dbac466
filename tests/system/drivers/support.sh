# shellcheck shell=bash
# Assertions, simulated I2C chips and kernel tracing for the tests inside the emulated machine.
#
# tests/system/drivers.sh boots that machine, and guest.sh sources this file there. Solder runs as the packaged service,
# on a board named `board`. The kernel module i2c-stub provides plain memory as the registers of each chip, so a test
# plays the chip by reading and writing the registers that the real driver uses.

# Emulation on a busy host is slow. A counter, the device that counts pulses on an input, also takes a minute to publish
# its value.
timeout_seconds=150
export SOLDER_COMMAND_TIMEOUT=60s SOLDER_DIAL_TIMEOUT=60s

tracing=/sys/kernel/tracing
# i2c-stub is the machine's only I2C bus.
bus=/sys/bus/i2c/devices/i2c-0

fail() {
    echo "$*" >&2
    exit 1
}

# expect OUTPUT COMMAND...: the command must print exactly this output.
expect() {
    local output
    output=$("${@:2}" 2>&1) || fail "${*:2} failed: $output"
    [ "$output" = "$1" ] || fail "${*:2}: expected '$1', got '$output'"
}

# eventually PATTERN COMMAND...: repeats the command until its whole output matches the glob.
eventually() {
    local output deadline=$((SECONDS + timeout_seconds))
    while true; do
        output=$("${@:2}" 2>&1) || true
        # shellcheck disable=SC2053 # the pattern is a glob
        [[ $output != $1 ]] || return 0

        [ "$SECONDS" -lt "$deadline" ] || fail "${*:2}: expected '$1', got '$output'"
        sleep 0.2
    done
}

# Removes the previous test's configuration, data and chips.
reset_machine() {
    local chip
    systemctl stop solder
    rm -rf /etc/solder/conf.d/* /etc/solder/.last-start.json /var/lib/solder/* /run/solder/*

    for chip in "$bus"/0-00*; do
        [ ! -e "$chip" ] || echo "0x${chip##*-}" >"$bus/delete_device"
    done
}

# Starts the service with the config file on standard input.
start_solder() {
    cat >/etc/solder/solder.toml
    systemctl start solder
}

# state DEVICE: prints the device's state, such as `on` or `20 °C`.
state() { solder gpio get "board/$1"; }

# set_output NAME LEVEL
set_output() { solder gpio set "board/$1" "$2" >/dev/null; }

server_pid() { systemctl show --property MainPID --value solder; }

# add_chip DRIVER ADDRESS: does what a device tree overlay does on a Raspberry Pi.
add_chip() {
    echo "$1 $2" >"$bus/new_device"
    [ -e "$bus/0-00${2#0x}/driver" ] || fail "no driver accepts the $1: $(dmesg | tail -n 3)"
    udevadm settle
}

# i2c_tool TOOL ADDRESS REGISTER ARGUMENT...: runs i2cget or i2cset on bus 0, even if a driver owns the address.
i2c_tool() {
    local register
    # BusyBox reads the register as hexadecimal, even without a prefix.
    printf -v register '0x%x' "$3"
    busybox "$1" -f -y 0 "$2" "$register" "${@:4}"
}

# read_register ADDRESS REGISTER [MODE]: the modes are b (a byte, the default) and w (a word).
read_register() { i2c_tool i2cget "$@"; }

# write_register ADDRESS REGISTER VALUE... [MODE]: the mode i writes consecutive registers.
write_register() { i2c_tool i2cset "$@"; }

# start_trace FILTER EVENT...: clears the kernel's trace, and records these events from now on.
start_trace() {
    local event
    echo >"$tracing/set_event"
    echo >"$tracing/trace"

    for event in "${@:2}"; do
        echo "$1" >"$tracing/events/$event/filter"
        echo 1 >"$tracing/events/$event/enable"
    done
}

# Prints the events since `start_trace`, without the trace's header.
traced_events() { sed '/^#/d' "$tracing/trace"; }
