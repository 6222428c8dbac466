#!/bin/bash
# Runs a unit while this board holds a lock. solder-singleton@.service calls this script. See docs/use/failover.md.
#
# Another board gets the lock when the lease is revoked or expires, so the unit and the floating IP must be gone before either:
# - Only `release` revokes the lease, after it has removed both. `solder lock` would revoke the lease as soon as its command
#   died or a signal arrived, so it runs without a command and ignores signals.
# - A renewal that is requested at time T and succeeds proves that the lease lasts until T + TTL. The unit gets SIGTERM 3 s
#   before that. SIGKILL, systemd's watchdog and the address's valid_lft are all due 2 s before it.
#
# Variables that end in _cs are in hundredths of a second.
set -euo pipefail
action=${1:?} instance=${2:?} state=${RUNTIME_DIRECTORY:?start solder-singleton@NAME instead of this script}
settings=/etc/solder/singleton/${instance%.service}
floating_ip='' interface='' ttl=10 stop_timeout=10

fail() { echo "Error: $1" >&2 && exit "${2:-1}"; }
# systemd does not restart the script after status 2.
reject() { fail "$1" 2; }
property() { systemctl show --value --property "$1" -- "$unit"; }

has_link() { [ "$(cat "/sys/class/net/$interface/carrier" 2>/dev/null)" = 1 ]; }

# The uptime, unlike the date, never jumps.
read_clock() {
    read -r now_cs _ </proc/uptime
    now_cs=$((10#${now_cs/./}))
}

# seconds NAME VALUE MIN MAX
seconds() {
    if ! [[ $2 =~ ^([1-9][0-9]{0,3})\ ?([sm]?)$ ]]; then reject "$settings: $1 is \"$2\". Write a time such as 30s"; fi
    local value=${BASH_REMATCH[1]}
    [ "${BASH_REMATCH[2]}" != m ] || value=$((value * 60))
    ((value >= $3 && value <= $4)) || reject "$settings: $1 is $2. Use $3 to $4 seconds"
    echo "$value"
}

read_settings() {
    local line number=0 name value
    [ -e "$settings" ] || return 0
    while read -r line || [ -n "$line" ]; do
        number=$((number + 1)) line=${line#$'\xef\xbb\xbf'} line=${line%$'\r'}
        [[ $line && $line != '#'* ]] || continue
        [[ $line =~ ^([A-Za-z_]+)\ *=\ *(.*)$ ]] || reject "$settings: line $number is not NAME=VALUE"
        name=${BASH_REMATCH[1]^^} value=${BASH_REMATCH[2]}
        if [[ $value == \"*\" || $value == \'*\' ]]; then value=${value:1:-1}; fi
        case $name in
            FLOATING_IP) floating_ip=$value ;;
            INTERFACE) interface=$value ;;
            TTL) ttl=$(seconds "$name" "$value" 10 300) ;;
            STOP_TIMEOUT) stop_timeout=$(seconds "$name" "$value" 1 60) ;;
            SOLDER_USER | SOLDER_PASSWORD | SOLDER_ENDPOINTS | SOLDER_CACERT | SOLDER_CERT | SOLDER_KEY) export "$name=$value" ;;
            *) reject "$settings: unknown setting $name. Use FLOATING_IP, INTERFACE, TTL, STOP_TIMEOUT or SOLDER_USER" ;;
        esac
    done <"$settings"
}

check_unit() {
    unit=${instance%.service}.service
    [ "$(property LoadState)" = loaded ] || reject "$unit is missing, masked or invalid. See: systemctl status $unit"
    # An alias must lead to the same lock.
    unit=$(property Id)
    [[ $(property UnitFileState) != enabled* ]] ||
        reject "$unit is enabled, so it would start on every board. Run: systemctl disable --now $unit"
    [[ $(property KillMode) =~ control-group|mixed ]] ||
        reject "$unit can leave processes behind when it stops. Set KillMode=mixed with: systemctl edit $unit"
    exec {claim}>"${state%/*}/$unit.lock"
    flock --wait 5 "$claim" || reject "another solder-singleton@ unit on this board already runs $unit. Disable one of them"
}

check_address() {
    local byte='(25[0-5]|2[0-4][0-9]|1[0-9][0-9]|[1-9]?[0-9])' network a b c d host_mask host
    [[ $floating_ip =~ ^($byte\.){3}$byte(/[0-9]{1,2})?$ ]] ||
        reject "$settings: FLOATING_IP is \"$floating_ip\". Write an IPv4 address such as 192.168.1.53"
    floating_ip=${floating_ip%/*}
    hash ip arping 2>/dev/null || reject "FLOATING_IP needs ip and arping. Run: apt install iproute2 iputils-arping"
    # The network may still come up, so the next four errors are retried.
    [[ ! $interface || -e /sys/class/net/$interface ]] || fail "$settings: INTERFACE $interface does not exist. See: ip link"
    read -r network interface < <(ip -4 route show match "$floating_ip" scope link ${interface:+dev "$interface"} |
        awk -v device="$interface" '$1 ~ "/" { print $1, (device ? device : $3) }') ||
        fail "$floating_ip is not in a network of this board. Check FLOATING_IP in $settings, and the network connection"
    has_link || fail "$interface has no link. Check its cable"
    [ -z "$(ip -4 address show to "$floating_ip")" ] || fail "this board already has $floating_ip. Set FLOATING_IP to an unused address"
    # Solder finds its own address by looking up the route to the network's first address.
    IFS=. read -r a b c d <<<"$floating_ip"
    host_mask=$(((1 << (32 - ${network#*/})) - 1)) host=$(((a << 24 | b << 16 | c << 8 | d) & host_mask))
    ((host > 1 && host < host_mask)) || reject "$settings: $floating_ip is reserved in $network. Set FLOATING_IP to another address"
}

# The drop-in is in /etc, so that it also applies during boot and while the singleton is stopped.
guard_unit() {
    local file=/etc/systemd/system/$unit.d/zz-solder-singleton.conf text
    text="# Written by solder-singleton@$instance. The unit starts only while this board holds the lock.
[Unit]
AssertPathExists=$state/held
[Service]
Restart=no
RestartForceExitStatus=
SendSIGKILL=yes"
    if [ "$(cat "$file" 2>/dev/null)" != "$text" ]; then
        install -D -m 644 /dev/stdin "$file" <<<"$text"
        sync "$file"
    fi
    [[ $(property DropInPaths) == *zz-solder-singleton* && $(property NeedDaemonReload) == no ]] || systemctl daemon-reload
    echo "$unit" >"$state/unit"
}

# Prints "stopped", "stopping" or "running". A unit with a pending start job counts as running.
unit_state() {
    systemctl show --property ActiveState,Job -- "$unit" | awk -F= '{ p[$1] = $2 } END {
        if (p["ActiveState"] ~ /^(inactive|failed)$/ && !p["Job"]) print "stopped"
        else print (p["ActiveState"] == "deactivating" ? "stopping" : "running") }'
}

stop_unit() {
    rm -f "$state/held"
    systemctl stop --no-block -- "$unit" || true
}

# The loop also kills the unit's ExecStop and ExecStopPost commands.
kill_unit() {
    stop_unit
    until [ "$(unit_state)" = stopped ]; do
        systemctl kill --signal KILL -- "$unit" 2>/dev/null || true
        sleep 0.1
    done
}

# Renews the lease. Only after that, it moves the deadlines of the unit and the address.
# `lease timetolive` would not be evidence, because a leader that is cut off still answers it.
renew() {
    local requested_cs=$now_cs found lifetime_s limit_cs=$((kill_at_cs - 100 - now_cs))
    limit_cs=$((limit_cs < ttl * 20 ? limit_cs : ttl * 20))
    local client=(timeout --foreground --signal KILL "$((limit_cs > 0 ? limit_cs : 1))e-2" solder)
    # The cluster may still be reachable through another interface, but the floating IP would not be.
    [ -z "$floating_ip" ] || has_link || return 1
    found=$("${client[@]}" get --keys-only "$key") || return 1
    [ -n "$found" ] || fail "the lock's key was deleted. Killing $unit"
    found=$("${client[@]}" lease keep-alive --once "${key##*/}") || return 1
    kill_at_cs=$((requested_cs + (ttl - 2) * 100))
    read_clock
    ((kill_at_cs - now_cs > 100)) || return 1
    systemd-notify "WATCHDOG_USEC=$(((kill_at_cs - now_cs) * 10000))" || fail "cannot set systemd's watchdog"
    [ -n "$floating_ip" ] || return 0
    read_clock
    lifetime_s=$(((kill_at_cs - now_cs) / 100))
    # The address still receives packets with host scope. But the kernel never picks it as a source address, which is how
    # Solder finds the addresses that it advertises. Avahi skips it too.
    ip address replace "$floating_ip/32" dev "$interface" scope host valid_lft "$lifetime_s" preferred_lft "$lifetime_s" ||
        fail "cannot add $floating_ip to $interface"
}

start_unit() {
    echo "Got the lock. Starting $unit"
    if [ -n "$floating_ip" ]; then setpriv --pdeathsig KILL arping -q -U -c 3 -I "$interface" "$floating_ip" & fi
    touch "$state/held"
    systemctl reset-failed -- "$unit" 2>/dev/null || true
    systemctl start --no-block -- "$unit"
    systemd-notify --status "Running $unit on this board"
}

# Keeps the lease alive until the unit has stopped or must be killed.
hold() {
    local started='' reason='' stopping='' renew_at_cs=0 stop_by_cs=''
    trap 'reason="Asked to stop"' TERM INT HUP
    read_clock
    kill_at_cs=$((now_cs + (ttl - 2) * 100))
    while read_clock && ((now_cs < kill_at_cs && now_cs < ${stop_by_cs:-kill_at_cs})); do
        ((now_cs < kill_at_cs - 100)) || reason="The cluster is unreachable, or the link is down"
        if [[ $reason && ! $stopping ]]; then
            echo "$reason. Stopping $unit"
            stopping=yes stop_by_cs=$((now_cs + stop_timeout * 100))
            stop_unit
        fi
        if [[ $started$stopping ]] && [[ $stopping || $now_cs -ge $renew_at_cs ]]; then
            case $(unit_state) in
                stopped) echo "$unit has stopped" && return ;;
                stopping) stop_by_cs=${stop_by_cs:-$((now_cs + stop_timeout * 100))} ;;
                running) [ -n "$stopping" ] || stop_by_cs='' ;;
            esac
        fi
        if read_clock && ((now_cs >= renew_at_cs && now_cs < kill_at_cs - 100)) && renew; then
            renew_at_cs=$((now_cs + ttl * 15))
            [[ $started$reason ]] || start_unit
            started=yes
        fi
        # This waits without starting a process. A status above 128 is a timeout, and 1 is the end of the lock's output.
        read -r -t 0.2 -u "$lock" _ || (($? > 128)) || { reason=${reason:-"solder lock has exited"} && sleep 0.2; }
    done
    echo "$unit has not stopped in time. Killing it"
}

run() {
    read_settings
    check_unit
    guard_unit
    if [ "$(unit_state)" != stopped ]; then
        echo "Stopping $unit, because this board does not hold the lock"
        timeout "$stop_timeout" systemctl stop -- "$unit" || kill_unit
    fi
    [ -z "$floating_ip" ] || check_address
    systemd-notify --ready --status "Waiting for the lock singleton/$unit"
    exec {lock}< <(trap '' TERM INT HUP && exec setpriv --pdeathsig KILL solder lock --ttl "${ttl}s" "singleton/$unit")
    read -r -u "$lock" key || fail "cannot wait for the lock. Retrying"
    echo "${key##*/} $floating_ip $interface" >"$state/lease"
    hold
}

release() {
    local lease='' address='' device=''
    [ -e "$state/unit" ] || return 0
    unit=$(<"$state/unit")
    [ ! -e "$state/lease" ] || read -r lease address device <"$state/lease" || true
    [ -z "$address" ] || ip address delete "$address/32" dev "$device" 2>/dev/null || true
    kill_unit
    # If the address is still there, it expires before the lease does.
    [[ $lease && ! ($address && $(ip -4 address show to "$address")) ]] || return 0
    read_settings
    timeout 3 solder lease revoke "$lease" >/dev/null || echo "Cannot release the lock. It expires within $ttl s"
}

case $action in
    run) run ;;
    release) release ;;
    *) reject "unknown action $action. Use run or release" ;;
esac
