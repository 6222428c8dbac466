#!/usr/bin/env bash
# Checks that outputs ride out bad Wi-Fi, and go off on a link that delivers only small packets.
#
# Usage: tests/system/bad-links.sh BINARY [GAPS]
#
# Requires root. The three boards are network namespaces with no way out, and all of them vote. GAPS defaults to 3.
#
# tank has a thermometer and a button. house has a heater whose limit reads that thermometer, a pump with a failsafe,
# and a lamp that the button toggles.
set -euo pipefail
source "$(dirname "$0")/../tools/common.sh"
[ $# -ge 1 ] || usage
binary=$(realpath "$1")
gaps=${2:-3}

if [ -z "${IN_NAMESPACES:-}" ]; then
    require_root
    apt_install iproute2 nftables
    exec env IN_NAMESPACES=1 timeout -k 5 $((300 + 40 * gaps)) \
        unshare -n -m -u -p -f --kill-child --mount-proc bash "$0" "$binary" "$gaps"
fi

mount -t tmpfs none /run
work=$(mktemp -d)
trap 'kill_namespace_processes; rm -rf "$work"' EXIT
export HOME=$work
boards=(shed tank house)

on() { ip netns exec "$1" "$binary" "${@:2}"; }
calls() { wc -l <"$work/relay.$1"; }
is() { [ "$(tail -n 1 "$work/relay.$1")" = "$2" ]; }

fail() {
    tail -n 30 "$work"/*.log
    die "FAILED: $1"
}

# succeeds_within SECONDS COMMAND...
succeeds_within() {
    local deadline=$((SECONDS + $1))
    until "${@:2}" >/dev/null 2>&1; do
        [ "$SECONDS" -lt "$deadline" ] || return 1
        sleep 0.2
    done
}

# expect SECONDS DESCRIPTION COMMAND...
expect() {
    succeeds_within "$1" "${@:3}" || fail "$2"
    printf '%4ds  %s\n' "$SECONDS" "$2"
}

# start_board NAME NUMBER [FLAG...]
start_board() {
    ip netns add "$1"
    ip link add "$1" type veth peer name eth0 netns "$1"
    ip link set "$1" master lan up
    ip -n "$1" link set lo up
    ip -n "$1" address add "10.7.0.$2/24" dev eth0
    # A virtual cable ignores the MTU for packets that the kernel has merged.
    ip -n "$1" link set eth0 gso_max_segs 1 up
    ip -n "$1" route add default dev eth0

    on "$1" serve --name "$1" --data-dir "$work/$1" --config-file "$work/$1.toml" "${@:3}" >"$work/$1.log" 2>&1 &
    expect 60 "$1 is ready" on "$1" put ready yes
}

# set_loss BOARD PERCENT: drops this share of the packets that reach a board. At 100, it also drops what the board sends.
set_loss() {
    local incoming="numgen random mod 100 < $2 drop" outgoing=accept
    if [ "$2" -eq 100 ]; then
        incoming=drop outgoing=drop
    fi
    ip netns exec "$1" nft -f - <<END
flush ruleset
add table inet wifi
add chain inet wifi incoming { type filter hook input priority 0; }
add chain inet wifi outgoing { type filter hook output priority 0; }
add rule inet wifi incoming iifname eth0 $incoming
add rule inet wifi outgoing oifname eth0 $outgoing
END
}

has_three_voters() { [ "$(on shed status -w json | grep -oE '"role": ?"(voter|leader)"' | wc -l)" -eq 3 ]; }

start_cluster() {
    local invitation
    cat >"$work/relay" <<'END'
#!/bin/sh
echo "$2" >>"$0.$1"
END
    chmod +x "$work/relay"
    echo 18 >"$work/temp"

    touch "$work/shed.toml"
    cat >"$work/tank.toml" <<END
gpio = "simulated"
devices.button = { line = "GPIO5" }
devices.temp = { sensor = "$work/temp", interval = "1s", max-age = "never" }
END
    cat >"$work/house.toml" <<END
gpio = "simulated"
devices.heater = { command = "$work/relay heater" }
devices.pump = { command = "$work/relay pump", failsafe = "off" }
devices.lamp = { command = "$work/relay lamp" }
END

    ip link add lan up type bridge
    start_board shed 1
    invitation=$(on shed invite 2>/dev/null | grep -o 'https://[^ ]*' | sed -n 1p)
    start_board tank 2 --discovery "$invitation"
    start_board house 3 --discovery "$invitation"
    expect 90 'all boards vote' has_three_voters

    expect 20 'the lamp is wired' on house gpio wire tank/button house/lamp --toggle
    expect 20 'the heater has a limit' on house gpio limit house/heater --while 'tank/temp below 26 until 28'
    expect 20 'the heater is on' on house gpio set house/heater on
    expect 20 'the pump is on' on house gpio set house/pump on
}

has_toggled_since() { [ "$(calls lamp)" -eq $(($1 + 1)) ]; }

# Each board in turn has a gap of five seconds, in the middle of which the button is pressed.
check_wifi() {
    local board gap before lost=0 switches
    switches="$(calls heater) $(calls pump)"
    for board in "${boards[@]}"; do
        set_loss "$board" 15
    done

    for ((gap = 0; gap < gaps; gap++)); do
        board=${boards[gap % 3]}
        before=$(calls lamp)
        set_loss "$board" 100
        sleep 2.5
        echo $((19 + gap % 2)) >"$work/temp.new" && mv "$work/temp.new" "$work/temp"
        on tank gpio press tank/button >/dev/null 2>&1 &
        sleep 2.5
        set_loss "$board" 15

        if ! succeeds_within 15 has_toggled_since "$before"; then
            echo "a press was lost in a gap of $board"
            lost=$((lost + 1))
        fi
        sleep 8
    done

    for board in "${boards[@]}"; do
        set_loss "$board" 0
    done
    [ "$switches" = "$(calls heater) $(calls pump)" ] || fail 'a limit has tripped, or a failsafe has acted'
    [ "$lost" -eq 0 ] || fail "$lost of $gaps presses were lost"
    printf '%4ds  %s\n' "$SECONDS" "$gaps gaps with 15% packet loss had no effect"
}

shed_leads() { on shed move-leader shed; }
is_house_unhealthy() { ! on house status; }

check_wrong_mtu() {
    expect 30 'shed leads' shed_leads
    ip link set house mtu 1400
    on shed put note "$(head -c 6000 /dev/urandom | base64 -w0)" >/dev/null
    echo 40 >"$work/temp"

    expect 17 'with a wrong MTU, the limit trips' is heater off
    expect 25 'the failsafe stops the pump' is pump off
    expect 10 'the status reports a problem' is_house_unhealthy

    ip link set house mtu 1500
    echo 18 >"$work/temp"
    expect 40 'the heater works again on a good link' on shed gpio set house/heater on
}

start_cluster
check_wifi
check_wrong_mtu
