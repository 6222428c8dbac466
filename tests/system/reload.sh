#!/usr/bin/env bash
# Tests the installed package's reloads, its conf.d directory, and the permissions of device programs.
#
# Usage: tests/system/reload.sh PACKAGE.deb [OLD_PACKAGE.deb]
#
# With a package of the previous release, it also tests an upgrade with files in conf.d.
# Requires root. The machine is a container run by tests/tools/debian-host.
#
# Outputs, the devices that Solder switches, are programs here. Solder runs them through solder-command.socket, outside
# the server's sandbox, as defined in a copy of the configuration that only root can write. The runtime copy is in /run,
# and the durable copy survives a power cut. `solder copy-config --check` succeeds if the copy matches the files.
#
# A reload must change the server and the copy together. systemd runs `solder reload` as root ("root's command"), and:
#   1. The server retires each removed or redefined output: it switches the output off with its old program.
#   2. Root adds the new files to the durable copy, as "next".
#   3. Root replaces the runtime copy. This is the commit. If root is killed earlier, the old definitions stay.
#   4. Root replaces the durable copy, and the server applies the new definitions.
#
# The tests build on each other's files.

# shellcheck disable=SC2016 # the machine expands the variables in single quotes
set -euo pipefail
source "$(dirname "$0")/../tools/common.sh"
[ $# -ge 1 ] || usage
package=$(realpath "$1")
old_package=${2:+$(realpath "$2")}
cd "$(dirname "$0")/../.."
require_root
# Sets `host` to tests/tools/debian-host. `soon TEXT MACHINE COMMAND...` retries until the command prints TEXT.
# shellcheck source=tests/system/machines.sh
source tests/system/machines.sh
shed=reload-shed
boards=("$shed")
conf_d=/etc/solder/conf.d
runtime_copy=/run/solder-config.json
durable_copy=/etc/solder/.last-start.json
# The relay program appends each level to the file with the relay's name.
relays=/var/lib/relay
trap '"$host" rm $shed' EXIT

# run SCRIPT: runs a shell script on the machine, which must succeed. `wait_until` repeats the script until it does.
run() { on $shed sh -ec "$1" || fail "$1"; }
wait_until() { soon succeeded $shed sh -c "{ $1; } >/dev/null 2>&1 && echo succeeded"; }
# expect_error TEXT SCRIPT: the script must fail, and print the text.
expect_error() { expect "$1" $shed sh -c "! $2"; }
# expect_relay RELAY LEVEL: checks the last level that the relay was given.
expect_relay() { expect "$2" $shed tail -n 1 "$relays/$1"; }
switch_on() { soon 'is on' $shed solder gpio set "shed/$1" on; }
reload() { run 'systemctl reload solder'; }
wait_for_service() { soon SubState=running $shed systemctl show --property SubState solder; }
power_cut() { "$host" kill $shed && "$host" up $shed >/dev/null; }

# signal_service SIGNAL main|control: signals the server, or root's reload command.
signal_service() { run "systemctl kill --signal $1 --kill-who $2 solder"; }

# write_lines FILE LINE...: writes a file on the machine.
write_lines() { printf '%s\n' "${@:2}" | run "cat >$1; chmod 644 $1"; }

# define_output NAME RELAY: writes conf.d/NAME.toml, with an output that switches RELAY. This does not reload. `gpio
# list` hides arguments, so each relay gets a link to the program.
define_output() {
    run "ln -sf relay /usr/local/bin/relay-$2"
    write_lines "$conf_d/$1.toml" "[devices.$1]" "command = \"/usr/local/bin/relay-$2 $2\"" 'failsafe = "off"' 'time-limit = "40s"'
}

# define_sensor NAME SCRIPT: writes conf.d/NAME.toml, with a sensor whose value is the output of the shell script.
define_sensor() {
    write_lines "/usr/local/bin/$1" '#!/bin/sh -e' "$2"
    run "chmod 755 /usr/local/bin/$1"
    write_lines "$conf_d/$1.toml" "[devices.$1]" "sensor-command = \"/usr/local/bin/$1\"" 'time-limit = "40s"'
}

set_up() {
    "$host" rm $shed
    # The machine gets the address 10.88.0.211.
    "$host" up $shed 211 >/dev/null
    "$host" push $shed "${old_package:-$package}" /root/solder.deb
    run "groupadd -fr i2c; install -d -m 777 $relays; mkdir -m 755 /etc/solder"
    # `relay NAME LEVEL` blocks while NAME.hold exists, and shows that by creating NAME.waiting. It fails if NAME.broken
    # exists.
    write_lines /usr/local/bin/relay '#!/bin/sh' "cd $relays" \
        'while [ -e $1.hold ]; do touch $1.waiting; sleep 0.05; done' \
        '[ ! -e $1.broken ] && echo $2 >>$1'
    run 'chmod 755 /usr/local/bin/relay'
    write_lines /etc/solder/solder.toml 'name = "shed"' '[devices.heater]' 'command = "/usr/local/bin/relay heater"' 'failsafe = "off"'
    install_solder $shed
    expect 'root:root 755' $shed stat -c '%U:%G %a' $conf_d
}

# A reload must apply added, changed and removed outputs, and name the settings that it cannot apply. It must not
# rewrite an unchanged durable copy, and must work if it cannot write that copy. Leaves the pump on, at the relay `new`.
test_valid_reloads() {
    say '== an added output, and a reload without changes'
    define_output pump old
    expect pump $shed solder reload
    switch_on pump
    run "before=\$(stat -c %z $durable_copy); systemctl reload solder; [ \"\$(stat -c %z $durable_copy)\" = \"\$before\" ]"

    say '== SIGHUP stops a redefined output with its old program'
    define_output pump new
    run 'systemctl kill --signal HUP solder'
    wait_until 'solder copy-config --check'
    expect_relay old off
    switch_on pump
    expect_relay new on

    say '== settings that need a restart'
    write_lines $conf_d/data.toml 'data-dir = "/var/lib/solder/other"'
    write_lines /etc/default/solder SOLDER_LOG_LEVEL=debug
    expect data-dir $shed solder reload
    expect SOLDER_LOG_LEVEL $shed solder reload
    run "rm $conf_d/data.toml /etc/default/solder"

    say '== a read-only /etc'
    define_output fan fan
    run 'mount --bind -o ro /etc/solder /etc/solder'
    expect "cannot write $durable_copy" $shed solder reload
    run 'umount /etc/solder'
    switch_on fan
    run "rm $conf_d/fan.toml; systemctl reload solder"
    expect_relay fan off

    say '== concurrent commands'
    run 'printf "%s\n" one two three | xargs -P 3 -I NAME solder gpio add NAME --virtual'
    run 'printf "%s\n" one two three | xargs -P 3 -n 1 solder gpio remove'
}

# A reload with an unusable file must fail, say why, and leave the runtime copy and the running pump as they are.
test_invalid_reloads() {
    say '== a typo, and a file that only root can read'
    run "cp $runtime_copy /root/copy"
    write_lines $conf_d/typo.toml '[devices.lamp]' 'directon = "output"'
    run '! systemctl reload solder 2>/dev/null'
    expect_error typo.toml 'solder reload'
    soon typo.toml $shed solder status

    define_output typo typo
    run "chmod 600 $conf_d/typo.toml"
    expect_error chmod 'solder reload'
    run "cmp $runtime_copy /root/copy; rm $conf_d/typo.toml; systemctl reload solder"
    expect_relay new on
}

# Every command that would apply an edited scale must name the limits that read the sensor, and ask.
test_new_scale() {
    local command
    say '== a new scale in a config file'
    define_sensor outside 'echo -10'
    run "echo 'unit = \"°C\"' >>$conf_d/outside.toml; solder gpio add fountain --virtual"
    soon 'may be on only' $shed solder gpio limit shed/fountain --while 'shed/outside above 2°C'

    run "echo 'scale = 2' >>$conf_d/outside.toml"
    for command in reload 'gpio add other --virtual' 'gpio remove fountain'; do
        expect 'shed/fountain, limit' $shed sh -c "! echo n | script -qec 'solder $command' /dev/null"
        soon '-10 °C' $shed solder gpio get shed/outside
    done

    # Without a terminal, only a reload applies the edit.
    expect 'would also apply that edit' $shed sh -c '! solder gpio add other --virtual'
    soon '-10 °C' $shed solder gpio get shed/outside
    expect 'shed/fountain, limit' $shed solder reload
    soon '-20 °C' $shed solder gpio get shed/outside
    run "solder gpio limit shed/fountain --remove; solder gpio remove fountain; solder gpio remove outside"
}

# Each sensor's script prints its expected value only if it has the permissions under test.
test_programs() {
    say '== programs have a writable directory and the hardware groups'
    # mkfifo succeeds only in a writable working directory.
    define_sensor probe 'mkfifo pipe; id -Gn | grep i2c | grep dialout | grep -q video; echo 21'
    reload
    soon 21 $shed solder gpio get shed/probe

    say "== run-device tests an edit with the service's permissions"
    define_sensor user 'mkfifo pipe; echo "I am $(id -un)"'
    expect 'I am solder' $shed solder run-device user
    expect 'I am solder' $shed solder run-device user --config-file /etc/solder/solder.toml
    expect 'as root' $shed sh -c "cd /root; cp $conf_d/user.toml .; solder run-device user --config-file user.toml"
    # `test/NAME` is the request that run-device sends. The service's own user must not be able to send it.
    expect 'only root' $shed runuser -u solder -- perl -MIO::Socket::UNIX -e \
        '$socket = IO::Socket::UNIX->new("/run/solder-command"); print $socket "test/user\n"; print <$socket>'

    say '== a background process outlives its program'
    define_sensor user '(relay late off; echo noise; relay late on) & echo 21'
    run "touch $relays/late.hold"
    expect 21 $shed solder run-device user
    run "rm $relays/late.hold"
    wait_until "grep on $relays/late"

    say '== another user for programs'
    define_sensor user 'mkfifo pipe; echo "I am $(id -un)"'
    run 'mkdir /etc/systemd/system/solder-command@.service.d'
    write_lines /etc/systemd/system/solder-command@.service.d/user.conf '[Service]' User=daemon Group=daemon
    run 'systemctl daemon-reload'
    expect 'I am daemon' $shed solder run-device user
    run "rm -r /etc/systemd/system/solder-command@.service.d $conf_d/user.toml $conf_d/probe.toml; systemctl daemon-reload"
}

# pause_reload STEP: moves the running pump from the relay `old` to `new`, and pauses that reload.
# STEP is `retiring` (the old relay's program blocks), `before-commit` or `after-commit`. Root writes each copy to
# FILE.new first, and blocks if that file is a named pipe.
pause_reload() {
    define_output pump old
    reload
    switch_on pump
    define_output pump new

    if [ "$1" = retiring ]; then
        run "touch $relays/old.hold; systemctl reload --no-block solder"
        wait_until "rm $relays/old.waiting"
        return
    fi

    run "mkfifo $runtime_copy.new; systemctl reload --no-block solder"
    wait_until "grep '\"next\"' $durable_copy"
    if [ "$1" = after-commit ]; then
        # Root is blocked in opening the first pipe. After SIGSTOP and SIGCONT, the kernel restarts that call, which now
        # creates a regular file. Root then commits, and blocks at the second pipe.
        freeze_reload_command
        run "rm $runtime_copy.new; mkfifo $durable_copy.new"
        signal_service CONT control
        wait_until 'solder copy-config --check'
    fi
}

# Stops root's reload command with SIGSTOP, and waits until it has stopped.
freeze_reload_command() {
    signal_service STOP control
    wait_until 'grep stopped /proc/$(systemctl show --value --property ControlPID solder)/status'
}

remove_pauses() { run "rm -f $relays/old.hold $relays/old.waiting $runtime_copy.new $durable_copy.new"; }

# expect_pump_uses RELAY: the server lists this relay, and root's copy switches it.
expect_pump_uses() {
    wait_for_service
    soon "relay-$1" $shed solder gpio list
    wait_until "solder gpio set shed/pump on && tail -n 1 $relays/$1 | grep on"
}

# test_killed_reload_command STEP RELAY: kills root's command at a step of `pause_reload`. The pump must then use RELAY.
test_killed_reload_command() {
    local step=$1 relay=$2
    say "== root's command is killed: $step"
    pause_reload "$step"
    signal_service KILL control
    remove_pauses
    expect_pump_uses "$relay"
}

# A reload must apply the files as they were when it began, and not the later edit.
test_edit_during_reload() {
    say '== a file is edited during a reload'
    pause_reload retiring
    define_output pump third
    remove_pauses
    expect_pump_uses new
}

# test_killed_server STEP: kills the server at a step of `pause_reload`. The restart reads the new files.
test_killed_server() {
    say "== the server is killed: $1"
    pause_reload "$1"
    freeze_reload_command
    signal_service KILL main
    remove_pauses
    # Some versions of systemd have already stopped the command.
    on $shed systemctl kill --signal CONT solder || true
    expect_pump_uses new
    expect_relay old off
}

# The pump is on at the relay `new`, which the durable copy has only as "next". The typo makes the files unusable, so
# the boot must switch that relay off and start the server, both from the durable copy.
test_power_cut() {
    say '== a power cut and a typo, before a reload was saved'
    test_killed_reload_command after-commit new
    write_lines $conf_d/typo.toml 'nonsense = 1'
    run ": >$relays/new"
    power_cut
    soon off $shed head -n 1 $relays/new
    soon config-invalid $shed solder status
    expect_pump_uses new
    run "rm $conf_d/typo.toml; systemctl restart solder"
}

# An import moves solder.toml from the boot partition to /etc/solder. If that file defines the pump a second time, the
# status file must name the conflicting file in conf.d.
test_import() {
    say '== a config file on the boot partition is checked together with conf.d'
    run "mkdir -p /boot/firmware; cp $conf_d/pump.toml /boot/firmware/solder.toml; systemctl restart solder"
    expect $conf_d/pump.toml $shed cat /boot/firmware/solder-status.txt

    write_lines $conf_d/board.toml 'board = "none"' 'gpio = "simulated"'
    # An import normally adds `board` and `gpio` to the config file, but must not repeat settings from conf.d.
    run 'cp /etc/solder/solder.toml /boot/firmware; systemctl restart solder; sh /usr/share/solder/import repair'
    run 'test ! -e /boot/firmware/solder.toml; ! grep -E "^(board|gpio)" /etc/solder/solder.toml'
}

test_upgrade() {
    say '== after an upgrade, a reload retires an output that the previous release has loaded'
    define_output fan fan
    reload
    "$host" push $shed "$package" /root/solder.deb
    install_solder $shed
    run 'solder copy-config --check; systemctl --quiet is-active solder-reload.path'

    switch_on fan
    run "rm $conf_d/fan.toml"
    reload
    expect_relay fan off
}

# write_comment NAME SIZE: writes a drop-in that has only a comment.
write_comment() {
    run "{ head -c $2 /dev/zero | tr '\\0' '#'; echo; } >$conf_d/$1.toml; chmod 644 $conf_d/$1.toml"
}

test_mistakes() {
    local number
    say '== a drop-in that is too large, and drop-ins that are too large together'
    write_comment large 2M
    expect_error "$conf_d/large.toml: cannot read the config file: it is too large" 'solder reload'
    write_comment large 1000K
    for number in {1..5}; do
        write_comment "large-$number" 900K
    done
    expect_error "largest file is $conf_d/large.toml" 'solder reload'
    run "rm $conf_d/large*.toml"

    say "== an alert program that the server's sandbox would hide"
    write_lines $conf_d/alert.toml 'on-alert = "/home/notify"'
    reload
    soon 'cannot run /home/notify' $shed solder status
    run "rm $conf_d/alert.toml"
    reload

    say '== a second server needs its own directory or binary, and then finds the port in use'
    expect_error 'second, empty store' 'solder serve'
    expect_error 2379 'solder serve --data-dir /root/second'
    run 'cp /usr/bin/solder /root/build'
    expect_error 2379 '/root/build serve'
}

set_up
if [ -n "$old_package" ]; then test_upgrade; fi
switch_on heater
# Save the heater's list of levels. The reloads below never change the heater, so the list must stay the same.
run "cp $relays/heater /root/heater"
test_valid_reloads
test_invalid_reloads
test_mistakes
test_new_scale
test_programs
test_killed_reload_command retiring old
test_killed_reload_command before-commit old
test_edit_during_reload
say '== no reload has run the program of the unchanged heater'
run "cmp $relays/heater /root/heater"

for step in retiring before-commit after-commit; do test_killed_server $step; done
test_power_cut
test_import
say passed
