#!/usr/bin/env bash
# Follows docs/operate/upgrading.md with the packages of earlier releases, on three Debian machines.
#
# Usage: tests/system/versions.sh PACKAGE.deb [SCENARIO...]
#
# The scenarios are rolling, converted, single, refused and stopped. By default, all of them run. `rolling` starts from the
# previous release, whose data needs no conversion. The others start from older releases.
#
# Requires root. The machines are containers run by tests/tools/debian-host. tests/tools/previous-package builds the
# earlier packages.
#
# Each board has a thermometer, which reads /var/lib/house/temperature, and the outputs heater, pump and lamp. A
# program appends each level of an output to /var/lib/house/OUTPUT. The heater follows the thermometer. Where the pump has a rule,
# a limit blocks that rule, so a pump that was ever on means that a limit was lost.

# shellcheck disable=SC2016 # the machines expand the variables in single quotes
set -euo pipefail
source "$(dirname "$0")/../tools/common.sh"
[ $# -ge 1 ] || usage
package=$(realpath "$1")
shift
[ $# -gt 0 ] || set -- rolling converted single refused stopped
cd "$(dirname "$0")/../.."
require_root
# shellcheck source=tests/system/machines.sh
source tests/system/machines.sh
kitchen=ver-kitchen hall=ver-hall attic=ver-attic
house=/var/lib/house
backup='/var/backups/solder/before-upgrade-*.backup'
saved='solder: saved /var/backups/solder/before-upgrade-'
install_new='dpkg --force-unsafe-io --install /root/new.deb'
install_old='dpkg --force-unsafe-io --install /root/old.deb'
trap '"$host" rm $kitchen $hall $attic' EXIT

# run BOARD SCRIPT: runs a shell script on a board. The script must succeed.
run() {
    local output
    output=$(on "$1" sh -ec "$2" 2>&1) || fail "$1: $2: $output"
}

# in_parallel FUNCTION ARGUMENT...: calls the function for all boards at the same time, with the board as first argument.
in_parallel() {
    local board job jobs=()
    for board in "${boards[@]}"; do
        "$1" "$board" "${@:2}" &
        jobs+=($!)
    done
    for job in "${jobs[@]}"; do wait "$job"; done
}

# set_up_board BOARD OLD_PACKAGE
set_up_board() {
    "$host" up "$1" >/dev/null
    "$host" push "$1" "$2" /root/old.deb
    "$host" push "$1" "$package" /root/new.deb
    on "$1" sh -e <<SETUP
install -d -m 777 $house
echo 25 >$house/temperature
printf '#!/bin/sh\necho \$2 >>$house/\$1\n' | install /dev/stdin /usr/local/bin/relay
printf '[Service]\nExecStart=sleep infinity\n' >/etc/systemd/system/radio.service
install -D -m 644 /dev/stdin /etc/solder/solder.toml <<END
[devices.temperature]
sensor = "$house/temperature"
interval = "1s"
[devices.heater]
command = "/usr/local/bin/relay heater"
[devices.pump]
command = "/usr/local/bin/relay pump"
[devices.lamp]
command = "/usr/local/bin/relay lamp"
END
SETUP
    run "$1" "$install_old"
}

# set_up VERSION BOARD...: creates a cluster with what every release supports, and sets `token` to an access token's URL.
# An empty version selects the previous release.
set_up() {
    local old_package board
    old_package=$(tests/tools/previous-package "$1")
    boards=("${@:2}")
    "$host" rm $kitchen $hall $attic
    in_parallel set_up_board "$old_package"
    join_others --fresh

    run $kitchen 'solder put recipe soup'
    token=$(on $kitchen solder access new phone 2>/dev/null | tail -n 1)
    for board in "${boards[@]}"; do
        soon 25 "$board" solder gpio get "$board/temperature"
        run "$board" "solder gpio wire $board/temperature $board/heater --below 20 --until 21
            solder service add web --port 80 --check off"
    done
}

# join_others FLAGS: joins the other boards to the kitchen.
join_others() {
    local board url
    [ ${#boards[@]} -gt 1 ] || return 0
    url=$(on $kitchen solder invite 2>/dev/null | tail -n 1)
    for board in "${boards[@]:1}"; do run "$board" "solder join $1 '$url'"; done
    wait_for_voters
}

# Versions before 0.6 print "one may fail".
wait_for_voters() {
    soon voting $kitchen sh -c "solder status | grep -E 'one may fail|Healthy: .* tolerates 1' && echo voting"
}
upgrade() { expect "$saved" "$1" sh -c "$install_new"; }

add_limit_and_singleton() {
    run "$1" "solder gpio limit $1/pump --while '$1/temperature below 5'
        solder gpio rule $1/pump circulate --while '$1/temperature above 10'
        systemctl enable --now solder-singleton@radio"
}

check_thermostat() {
    run "$1" "echo 15 >$house/temperature"
    soon on "$1" tail -n 1 $house/heater
    run "$1" "echo 25 >$house/temperature"
    soon off "$1" tail -n 1 $house/heater
}

# Checks everything that `set_up` has created.
check_board() {
    soon soup "$1" solder get recipe
    soon soup "$1" solder --endpoints "$token" get recipe
    soon "instances: ${#boards[@]}" "$1" sh -c 'echo "instances: $(solder service resolve web | wc -l)"'
    check_thermostat "$1"
}

check_limit_and_singleton() {
    expect circulate "$1" solder gpio automations
    soon blocked-by-limit "$1" solder gpio set "$1/pump" on -w json
    run "$1" "! grep -sx on $house/pump"
    soon ActiveState=active "$1" systemctl show --property ActiveState solder-singleton@radio
    soon '"is_running":true' "$1" curl -s localhost:2379/singletons
}

# check_commands_for BOARD: each board switches the lamp of this board.
check_commands_for() {
    local sender
    for sender in "${boards[@]}"; do
        soon "$1/lamp is on" "$sender" solder gpio set "$1/lamp" on
        expect on "$1" tail -n 1 $house/lamp
        expect "$1/lamp is off" "$sender" solder gpio set "$1/lamp" toggle
        expect off "$1" tail -n 1 $house/lamp
    done
}

# The writer records each key whose write was acknowledged.
start_writer() {
    on "$1" sh -c 'cat >/root/writer' <<'END'
while sleep 0.1; do
    key=writes/$HOSTNAME/$((++count))
    if curl -sf -m 10 -o /dev/null -X PUT -d 1 "localhost:2379/kv/$key"; then echo "$key" >>/root/acknowledged; fi
done
END
    run "$1" 'touch /root/acknowledged; systemd-run --unit writer bash /root/writer'
}

wait_for_writes() {
    local count
    count=$(on "$1" sh -c 'wc -l </root/acknowledged')
    soon writes/ "$1" tail -n "+$((count + 10))" /root/acknowledged
}

check_writes() {
    run "$1" 'systemctl stop writer; solder get writes/ --prefix --keys-only >/root/stored
        ! grep -vxFf /root/stored /root/acknowledged'
}

check_downgrade_is_refused() {
    say '== a downgrade is refused, and changes nothing'
    local state='dpkg-query -Wf "\${Version} \${Status}" solder; systemctl show --property MainPID solder' before
    before=$(on $kitchen sh -c "$state")
    expect 'sudo solder restore FILE' $kitchen sh -c '! apt-get install -qy --allow-downgrades /root/old.deb'
    expect "$before" $kitchen sh -c "$state"
    expect soup $kitchen solder get recipe
}

# Follows "Go back" in the manual, for data that was converted.
go_back() {
    in_parallel run 'apt-get remove -qy solder; ! systemctl is-active radio'
    in_parallel run "$install_old; ! solder endpoint health"
    run $kitchen "solder restore $backup"
    join_others "--from-backup $backup"
}

# replace_package BOARD COMMAND: installs another version while the writers run, and checks the mixed cluster.
replace_package() {
    run "$1" "$2"
    in_parallel wait_for_writes
    wait_for_voters
    in_parallel check_board
    in_parallel check_commands_for
}

test_rolling() {
    local board
    say '== three boards upgrade from the previous release, one at a time and under writes'
    set_up '' $kitchen $hall $attic
    in_parallel add_limit_and_singleton
    in_parallel start_writer
    for board in "${boards[@]}"; do
        replace_package "$board" "$install_new"
    done
    in_parallel check_limit_and_singleton
    in_parallel run "! ls $backup"

    say '== three boards go back one at a time, and keep all writes'
    for board in "${boards[@]}"; do
        replace_package "$board" 'apt-get install -qy --allow-downgrades /root/old.deb'
    done
    in_parallel check_writes
    in_parallel check_limit_and_singleton
}

test_converted() {
    say '== three stopped boards upgrade from 0.4.0'
    set_up 0.4.0 $kitchen $hall $attic
    in_parallel add_limit_and_singleton
    in_parallel run "systemctl stop 'solder-singleton@*' solder"
    in_parallel upgrade
    in_parallel run 'systemctl start solder-singleton@radio'
    wait_for_voters
    in_parallel check_board
    in_parallel check_limit_and_singleton

    say '== the backup is private, and neither the timer nor a second installation touches it'
    run $kitchen "echo KEEP=1 >/etc/solder/backup; systemctl start solder-backup; $install_new"
    run $kitchen "test \"\$(stat -c %U:%a $backup)\" = root:600"

    check_downgrade_is_refused

    say '== three boards go back'
    run $kitchen 'solder put recipe stew'
    go_back
    in_parallel check_board
    in_parallel check_limit_and_singleton
}

test_single() {
    say '== a single board with users and another hostname upgrades from 0.4.0, and goes back'
    set_up 0.4.0 $kitchen
    add_limit_and_singleton $kitchen
    run $kitchen 'solder user add root:secret; solder user grant-role root root; solder auth enable; hostname renamed'
    upgrade $kitchen
    run $kitchen "sed -i '1i name = \"$kitchen\"' /etc/solder/solder.toml"
    go_back
    run $kitchen '! solder get recipe'
    run $kitchen 'solder --user root:secret auth disable; systemctl restart solder-singleton@radio'
    check_board $kitchen
    check_limit_and_singleton $kitchen

    say '== without space for a backup, the upgrade stops unless the backup is skipped'
    run $kitchen 'mount -t tmpfs -o size=1m none /var/backups/solder'
    expect 'cannot save a backup' $kitchen sh -c "! $install_new"
    expect 'solder 0.4.0' $kitchen solder --version
    check_board $kitchen
    expect 'without a backup' $kitchen sh -c "SKIP_SOLDER_BACKUP=1 $install_new"
    check_board $kitchen
}

test_refused() {
    say '== a running member with 0.4.0 is refused, and both sides keep their devices'
    set_up 0.4.0 $kitchen $hall $attic
    expect 'stop all boards' $kitchen sh -c "$install_new"
    soon 'stop all boards' $kitchen sh -c 'journalctl -u solder | tr A-Z a-z'
    soon 'fix: upgrade every board' $kitchen sh -c 'solder status || true'
    in_parallel check_thermostat

    upgrade $hall
    soon OK $kitchen solder put lamp bright
    run $attic '! solder get lamp'
    check_thermostat $attic

    say '== the member returns after its upgrade'
    run $attic "$install_new"
    soon bright $attic solder get lamp
    in_parallel check_board
}

test_stopped() {
    say '== three stopped boards upgrade from 0.2.0'
    set_up 0.2.0 $kitchen $hall $attic
    in_parallel run "systemctl stop 'solder-singleton@*' solder"
    in_parallel upgrade
    wait_for_voters
    in_parallel check_board
    run $kitchen "solder snapshot status $backup; test -s $backup.authority"

    in_parallel add_limit_and_singleton
    in_parallel check_limit_and_singleton
}

for scenario; do "test_$scenario"; done
echo "test result: ok. $# passed; 0 failed"
