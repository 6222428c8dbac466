#!/usr/bin/env bash
# Boots the package while the router is down, as after a power cut. Devices and rules must start immediately. Everything
# else must work once the router hands out addresses, without a restart of Solder. The scenarios build on each other.
#
# Usage: tests/system/boot.sh PACKAGE.deb
#
# Requires root. The machines are containers run by tests/tools/debian-host, with Debian 13, NetworkManager and cloud-init.
# `shed` starts as a single board, and `hall` joins it.
#
# On each board, a rule runs the heater while /var/lib/house/temperature is low. A program writes the heater's level to
# /run/heater/level, which a reboot deletes.

# shellcheck disable=SC2016 # the machines expand the variables in single quotes
set -euo pipefail
source "$(dirname "$0")/../tools/common.sh"
[ $# -eq 1 ] || usage
package=$(realpath "$1")
cd "$(dirname "$0")/../.."
require_root
# shellcheck source=tests/system/machines.sh
source tests/system/machines.sh
export DEBIAN_HOST_IMAGE=cloud-init
shed=boot-shed hall=boot-hall
boards=("$shed" "$hall")
floating_ip=10.88.0.240
work=$(mktemp -d)
trap '"$host" rm $shed $hall; rm -rf "$work"' EXIT

# run BOARD SCRIPT: runs a shell script on a board. The script must succeed.
run() {
    local output
    output=$(on "$1" sh -ec "$2" 2>&1) || fail "$1: $2: $output"
}

address_of() { "$host" list | awk -v board="$1" '$1 == board { print $2 }'; }

set_up_board() {
    "$host" up "$1" >/dev/null
    "$host" push "$1" "$package" /root/solder.deb
    "$host" push "$1" "$work"/iputils-arping_*.deb /root/arping.deb
    run "$1" 'dpkg --force-unsafe-io --install /root/arping.deb /root/solder.deb'

    on "$1" sh -e <<'SETUP'
install -D -m 644 /dev/stdin /var/lib/house/temperature <<END
15
END
echo 'd /run/heater 0777' >/etc/tmpfiles.d/heater.conf
printf '#!/bin/sh\necho $1 >/run/heater/level\n' | install /dev/stdin /usr/local/bin/relay
install -m 644 /dev/stdin /etc/solder/conf.d/house.toml <<END
[devices.temperature]
sensor = "/var/lib/house/temperature"
max-age = "never"
interval = "1s"
[devices.heater]
command = "/usr/local/bin/relay"
END
SETUP
}

# Makes the next boot the first, as on a card whose image has the package.
reset_to_image() {
    run "$1" 'systemctl stop solder; rm -r /var/lib/solder /etc/solder/.last-start.json
        cloud-init clean; echo raspberrypi >/etc/hostname'
}

# cut_power BOARD...: the boards return, but the router does not.
cut_power() {
    local board
    "$host" router down
    for board; do
        run "$board" 'rm -f /var/lib/NetworkManager/*.lease; : >/etc/resolv.conf'
        "$host" kill "$board"
        "$host" power-on "$board"
    done
}

# Fails unless the boot is still waiting for DHCP. Otherwise, the checks before it would prove nothing.
expect_offline() {
    expect 'NetworkManager-wait-online.service' "$1" systemctl list-jobs
    run "$1" '[ -z "$(ip -4 address show dev host0)" ]'
}

start_router() {
    "$host" router up
    for board; do soon "$(address_of "$board")/" "$board" ip address; done
}

expect_no_restart() { expect NRestarts=0 "$1" systemctl show --property NRestarts solder; }
add_rule() { run "$1" "solder gpio rule $1/heater warm --while '$1/temperature below 20'"; }

test_first_boot() {
    say '== a new board has its devices before it has an address'
    on $shed sh -e <<SETUP
cat >/etc/solder/solder.toml <<END
mqtt = "mqtt://$hall.lan"
pigpio = "$(address_of $shed):8888"
pigpio-allow = "$(address_of $hall)"
dns = "$(address_of $shed):53"
[service.web]
port = 80
check = "off"
END
printf '[Service]\nExecStart=sleep infinity\n' >/etc/systemd/system/radio.service
echo FLOATING_IP=$floating_ip | install -D -m 644 /dev/stdin /etc/solder/singleton/radio
systemctl --quiet enable solder-singleton@radio
SETUP
    run $hall 'systemd-run --property StandardOutput=file:/run/broker nc -dkl 1883'
    reset_to_image $shed
    cut_power $shed

    # The device's name shows that Solder has waited for cloud-init to set the host name.
    soon 15 $shed solder gpio get $shed/temperature
    add_rule $shed
    soon on $shed cat /run/heater/level
    expect_offline $shed
    soon 'does not have the address' $shed solder status

    say '== the address arrives after the boot has given up waiting for it'
    soon ActiveState=active $shed systemctl show --property ActiveState network-online.target
    start_router $shed
    soon "$(address_of $shed):80" $shed solder service resolve web
    soon "$(address_of $shed)" $hall getent ahostsv4 web.local
    run $hall "nc -z $shed.lan 8888; nc -z $shed.lan 53"
    soon "$floating_ip/" $shed ip address
    soon MQTT $hall sh -c 'tr -d "\0" </run/broker'
    expect_no_restart $shed
}

test_card() {
    local url
    say '== a card joins once it has an address'
    url=$(on $shed solder invite 2>/dev/null | tail -n 1)
    reset_to_image $hall
    run $hall "echo 'discovery = \"$url\"' >/boot/firmware/solder.toml"
    cut_power $hall
    soon 'has not joined the cluster yet' $hall cat /boot/firmware/solder-status.txt
    expect_offline $hall

    start_router $hall
    soon 'Solder is running' $hall cat /boot/firmware/solder-status.txt
    soon "https://$(address_of $hall):2380" $shed solder member list
    soon 15 $shed solder gpio get $hall/temperature
    add_rule $hall
    soon on $hall cat /run/heater/level
    expect_no_restart $hall
}

test_power_cut() {
    local board
    say '== after a power cut, the rules of all members run without a network'
    cut_power "${boards[@]}"
    for board in "${boards[@]}"; do
        soon on "$board" cat /run/heater/level
        expect_offline "$board"
    done

    start_router "${boards[@]}"
    soon OK $hall solder put lamp on
    soon "$floating_ip/" $shed ip address
    for board in "${boards[@]}"; do expect_no_restart "$board"; done
}

test_shutdown() {
    local order
    say '== a shutdown stops the singleton, then Solder, then the network'
    on $shed systemctl poweroff || true
    until "$host" list | grep -q "^$shed .* down"; do sleep 0.3; done
    "$host" up $shed >/dev/null

    order=$(on $shed journalctl --boot -1 --output cat _PID=1 |
        grep -oE '^Stopp(ing|ed) (solder-singleton@radio|solder|NetworkManager)\.service' | tail -n 6 | xargs)
    [ "$order" = "$(echo Stopp{ing,ed}\ solder-singleton@radio.service Stopp{ing,ed}\ solder.service Stopp{ing,ed}\ NetworkManager.service)" ] ||
        fail "the order is: $order"
}

(cd "$work" && apt-get -qq -o APT::Sandbox::User=root download iputils-arping)
"$host" rm $shed $hall
set_up_board $shed
set_up_board $hall
test_first_boot
test_card
test_power_cut
test_shutdown
echo "test result: ok. 4 passed; 0 failed"
