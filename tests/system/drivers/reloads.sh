# shellcheck shell=bash
# Reloads the configuration 100 times, while two outputs are on and a counter receives pulses.
#
# Sampling a line could miss a short glitch. The kernel therefore traces every call that sets the
# level or the direction of the two outputs, and there must be none.
#
# guest.sh sources this file in an emulated PC that has the package installed. The helpers are in support.sh:
# `start_solder` takes the config file as its input, `state` prints a device's state, and `start_trace FILTER EVENT...`
# starts the trace. `expect OUTPUT COMMAND...` checks a command's output once, and `eventually` retries.

drop_in=/etc/solder/conf.d/fan.toml
# The reloads write keys, so the store's buffers are still filling. About 600 kB is normal.
memory_growth_kb_max=1000

# Creates a chip with the lines GPIO0 to GPIO7. Sets `lines` to the prefix of their directories,
# and `first_gpio` to the number that GPIO0 has in the trace.
add_gpio_chip() {
    local line chip config=/sys/kernel/config/gpio-sim/header
    mkdir -p "$config"/bank/line{0..7}
    echo 8 >"$config/bank/num_lines"
    for line in {0..7}; do
        echo "GPIO$line" >"$config/bank/line$line/name"
    done

    echo 1 >"$config/live"
    udevadm settle

    chip=$(<"$config/bank/chip_name")
    lines=/sys/bus/gpio/devices/$chip/sim_gpio
    first_gpio=$(sed -n "s/^$chip: GPIOs \([0-9]*\)-.*/\1/p" /sys/kernel/debug/gpio)
}

# level LINE: prints 0 or 1, as the simulated chip sees the line.
level() { echo "$(<"$lines$1/value")"; }

# Sends up to five pulses a second to GPIO2 until /run/stop-pulses exists, and prints their number.
send_pulses() {
    local count=0
    # Reading from an empty pipe sleeps without starting a process, which is slow under emulation.
    exec 3<> <(:)

    until [ -e /run/stop-pulses ]; do
        # gpio-sim lets an input follow its pull, so this is the rising edge of a pulse.
        echo pull-up >"${lines}2/pull"
        read -rt 0.1 -u 3 || true
        echo pull-down >"${lines}2/pull"
        read -rt 0.1 -u 3 || true
        count=$((count + 1))
    done
    echo "$count"
}

# define_fan LINE: writes the file in conf.d that every reload adds, changes or removes.
define_fan() { printf '[devices.fan]\nline = "%s"\ninitial = "on"\n' "$1" >"$drop_in"; }

reload_by_systemctl() { systemctl --quiet reload solder; }

# Prints systemd's record of the last reload. It includes the start time and the PID, so it changes with each reload.
last_reload() { systemctl show --property ExecReload --value solder; }

# Prints the exit status of the reload after PREVIOUS, once that reload has finished.
next_reload_status() {
    local current
    current=$(last_reload)
    if [[ $current != "$1" && $current =~ code=exited\ \;\ status=([0-9]+) ]]; then
        echo "${BASH_REMATCH[1]}"
    fi
}

# The server asks systemd for the reload, so systemd knows the result.
reload_by_signal() {
    local previous
    previous=$(last_reload)
    kill -HUP "$pid"

    eventually '[0-9]*' next_reload_status "$previous"
    [ "$(next_reload_status "$previous")" = 0 ]
}

# four_reloads RELOAD: adds an output, redefines it, breaks its file, and removes it.
four_reloads() {
    local reload=$1
    define_fan GPIO3
    "$reload"
    eventually 1 level 3

    # A changed output first goes to its safe level, so the old line must be low when the reload returns. Commands
    # fail during the change, so the next command is retried until it prints no error.
    define_fan GPIO4
    "$reload"
    expect 0 level 3
    eventually '' set_output fan on

    # A rejected reload must leave the fan as it is.
    echo 'not valid' >"$drop_in"
    ! "$reload" || fail "an invalid file was accepted"
    expect 1 level 4

    rm "$drop_in"
    "$reload"
    expect 0 level 4
}

# Sockets are included, so the number is higher while a client is connected.
descriptor_count() {
    local descriptors=("/proc/$pid/fd"/*)
    echo "${#descriptors[@]}"
}

# descriptors_above COUNT: prints how many more descriptors than COUNT the server has, or 0.
descriptors_above() {
    local count
    count=$(descriptor_count)
    echo $((count > $1 ? count - $1 : 0))
}

memory_kb() { awk '$1 == "RssAnon:" { print $2 }' "/proc/$pid/status"; }

test_reloads_cause_no_edge_and_lose_no_pulse() {
    local round sender warm_descriptors warm_memory_kb growth_kb
    local methods=(reload_by_signal reload_by_systemctl)
    add_gpio_chip
    start_solder <<END
[devices.pump]
line = "GPIO0"
failsafe = "off"
longest-on = "2h"

[devices.lamp]
line = "GPIO1"
direction = "output"

[devices.meter]
line = "GPIO2"
counter = true
END
    pid=$(server_pid)
    eventually 0 state meter
    set_output pump on
    set_output lamp on

    start_trace "gpio == $first_gpio || gpio == $((first_gpio + 1))" gpio/gpio_{value,direction}
    trap 'touch /run/stop-pulses' EXIT
    send_pulses >/run/pulse-count &
    sender=$!

    for round in {1..25}; do
        four_reloads "${methods[round % 2]}"
        [ $((round % 5)) -ne 0 ] || echo "$((round * 4)) reloads"

        # Leaks are measured from here, after 20 reloads have warmed up the server.
        if [ "$round" -eq 5 ]; then
            warm_descriptors=$(descriptor_count)
            warm_memory_kb=$(memory_kb)
        fi
    done

    touch /run/stop-pulses
    wait "$sender"
    growth_kb=$(($(memory_kb) - warm_memory_kb))
    echo "100 reloads during $(</run/pulse-count) pulses; memory grew by $growth_kb kB"

    expect "$pid" server_pid
    expect '' traced_events
    expect 1 level 0
    expect 1 level 1

    [ "$(</run/pulse-count)" -ge 100 ] || fail "too few pulses were sent"
    eventually "$(</run/pulse-count)" state meter

    eventually 0 descriptors_above "$warm_descriptors"
    [ "$growth_kb" -le "$memory_growth_kb_max" ] || fail "reloads leak memory"

    # An empty trace could also mean that tracing is broken. A restart switches the pump off because of its `failsafe`,
    # and the trace must show that edge.
    systemctl restart solder
    eventually "*gpio_value: $first_gpio set 0*" traced_events
}
