#!/usr/bin/env bash
# Tests that editing the configuration never leaves an output on or a board down, and that a waiting board finishes booting.
#
# Usage: tests/system/config-edits.sh PACKAGE.deb [PREVIOUS.deb [OLD.deb]]
#
# With a package of the previous release, it also tests a downgrade and an upgrade with an invalid config file. With an older
# package, whose data must be converted, it tests an upgrade and a refused downgrade in the same way.
# Requires root. The machine is a container run by tests/tools/debian-host.
#
# An output is a device that Solder switches. Here, a program writes each output's level to /var/lib/relay/NAME. When
# the service stops or crashes, Solder must switch off the heater, which has `failsafe = "off"`, and the pump, which is
# on for a limited time. The lamp has no such rule, and stays on.
#
# This must work even if the config file has become invalid. So before each start, `solder copy-config` copies the
# configuration to /run/solder-config.json, and also to the disk. Device programs and health checks
# run through solder-command.socket, and use that copy. The server starts with it too, if the files are invalid.

# shellcheck disable=SC2016 # the machine expands the variables in single quotes
set -euo pipefail
source "$(dirname "$0")/../tools/common.sh"
[ $# -ge 1 ] || usage
package=$(realpath "$1")
previous_package=${2:+$(realpath "$2")}
old_package=${3:+$(realpath "$3")}
cd "$(dirname "$0")/../.."
require_root
# Sets `host` to tests/tools/debian-host. `soon TEXT MACHINE COMMAND...` retries until the command prints TEXT.
# shellcheck source=tests/system/machines.sh
source tests/system/machines.sh
cellar=edit-cellar
boards=("$cellar")
config=/etc/solder/solder.toml
drop_ins=/etc/systemd/system/solder.service.d

trap '"$host" rm $cellar' EXIT

boot() { "$host" up $cellar >/dev/null; }

# run SCRIPT: runs a shell script on the machine. The script must succeed.
run() { on $cellar sh -ec "$1" || fail "$1"; }
add_typo() { run "echo 'directon = \"output\"' >>$config"; }
# Waits until the heater and the pump are off, and the lamp is still on.
expect_safe() { soon 'off off on' $cellar sh -c 'cd /var/lib/relay && cat heater pump lamp | xargs'; }
power_cut() { "$host" kill $cellar && boot; }

# expect_fallback TEXT: the board serves, and reports an error with this text.
expect_fallback() {
    # The status of a failed service has the text too, so first wait for the server.
    soon "is healthy" $cellar solder endpoint health
    soon "$1" $cellar solder status
    run 'solder get key; solder status -w json 2>&1 | grep -q "config-invalid[^}]*\"severity\":\"error\""'
}
expect_no_fallback() { run 'solder copy-config --check; ! solder status | grep config-invalid'; }

# scenario DESCRIPTION: restarts the service with a valid config file at `config`, and switches all outputs on. Every
# scenario starts from that state, on the same machine.
scenario() {
    say "== $1"
    run "cp /root/valid.toml $config; systemctl daemon-reload; systemctl restart solder"
    soon 'is on' $cellar solder gpio set cellar/pump on --for 1h
    run 'solder gpio set cellar/heater on; solder gpio set cellar/lamp on'
}

# expect_refused COMMAND: the command must fail to install the old package, and leave the package and the service as they are.
expect_refused() {
    local state='dpkg-query -Wf "\${Version} \${Status}" solder; systemctl show --property MainPID solder' before
    before=$(run "$state")
    expect 'sudo solder restore FILE' $cellar sh -c "! $1 /root/old.deb"
    [ "$(run "$state")" = "$before" ] || fail "$1 has changed the package or restarted the service"
}

"$host" rm $cellar >/dev/null 2>&1 || true
boot
"$host" push $cellar "${old_package:-$package}" /root/solder.deb
install_solder $cellar
# `relay NAME LEVEL` records the level. If NAME.fail-once exists, it deletes that file and fails instead. The health
# check of the service `web` uses the same program to show that it ran.
on $cellar sh -e <<'SETUP'
install -d -m 777 /var/lib/relay
mkdir -p /etc/systemd/system/solder.service.d
printf '#!/bin/sh\n! rm /var/lib/relay/$1.fail-once 2>/dev/null && echo "$2" >/var/lib/relay/$1\n' >/usr/local/bin/relay
chmod 755 /usr/local/bin/relay
cat >/root/valid.toml <<END
name = "cellar"
[service.web]
port = 80
check-command = "/usr/local/bin/relay check ran"
interval = "3s"
[devices.lamp]
command = "/usr/local/bin/relay lamp"
[devices.pump]
command = "/usr/local/bin/relay pump"
[devices.heater]
command = "/usr/local/bin/relay heater"
failsafe = "off"
END
chmod 644 /root/valid.toml
SETUP

if [ -n "$old_package" ]; then
    "$host" push $cellar "$package" /root/solder.deb
    scenario 'a typo, then an upgrade that converts the data'
    add_typo
    expect 'solder: saved /var/backups/solder/' $cellar dpkg -i /root/solder.deb
    expect off $cellar cat /var/lib/relay/pump
    expect_fallback directon
fi

if [ -n "$previous_package" ]; then
    "$host" push $cellar "$previous_package" /root/previous.deb
    run 'rm -rf /var/backups/solder'
    for file in previous.deb solder.deb; do
        scenario "a typo, then the installation of $file"
        add_typo
        run "dpkg -i /root/$file; ! test -e /var/backups/solder"
        expect off $cellar cat /var/lib/relay/pump
        expect_fallback directon
    done
fi

# The relay programs run through the socket, so it must stay available until the outputs are off.
scenario 'stopping the command socket together with the service'
run "systemctl stop solder.service solder-command.socket || true"
expect_safe

# Solder must retry the failed programs.
scenario 'a relay that fails once while the service stops'
run 'touch /var/lib/relay/pump.fail-once /var/lib/relay/heater.fail-once; systemctl stop solder'
expect_safe

# Commands and health checks must keep working with the invalid file. After the kill, the outputs must be safe before the
# service starts again. Its status must then name the typo.
run "printf '[Service]\nRestart=no\n' >$drop_ins/restart.conf"
scenario 'a typo, then kill -9'
add_typo
expect 'is off' $cellar solder gpio set cellar/heater off
run 'solder gpio set cellar/heater on; rm -f /var/lib/relay/check'
soon ran $cellar cat /var/lib/relay/check
expect 'root:solder 640' $cellar stat -c '%U:%G %a' /run/solder-config.json
run 'kill -9 $(systemctl show --value --property MainPID solder)'
expect_safe
run "rm $drop_ins/restart.conf; systemctl daemon-reload; systemctl restart solder"
soon directon $cellar systemctl show --property StatusText solder

# No config file can be found at the stop, so the outputs must be switched off from the copy.
scenario 'a deleted file and a wrong variable, then a stop'
run "rm $config; echo SOLDER_CONFIG_FILE=/missing >/etc/default/solder; systemctl stop solder; rm /etc/default/solder"
expect_safe

# The power cut loses /run, so the board must start with the copy on the disk, without writing it again.
scenario 'a typo, then a power cut'
describe_copy=(stat -c '%U %a %y' /etc/solder/.last-start.json)
copy_before=$(on $cellar "${describe_copy[@]}")
add_typo
power_cut
expect_fallback directon
soon 'is off' $cellar solder gpio set cellar/lamp off
expect off $cellar cat /var/lib/relay/lamp
expect directon $cellar sh -c "! solder serve --config-file $config"
expect directon $cellar sh -c '! solder reload'
expect_fallback directon
run "cp /root/valid.toml $config; solder reload"
expect_no_fallback

say '== an invalid value, a missing certificate and a private file do not replace the copy'
extra=/etc/solder/conf.d/extra.toml
run "echo 'log-level = \"lound\"' >$extra; chmod 644 $extra; systemctl restart solder"
expect_fallback lound
run "printf 'listen-client-urls = https://127.0.0.1:2379\ncert-file = /no.crt\nkey-file = /no.key\n' >$extra; systemctl restart solder"
expect_fallback /no.
run "echo '# private' >$extra; chmod 600 $extra; systemctl restart solder"
expect_fallback extra.toml
# Root can read that file, but the server would not get the URL.
expect extra.toml $cellar sh -c '! echo http://127.0.0.1:1/0123456789abcdef0123456789abcdef | solder join'
run "rm $extra; systemctl restart solder"
expect_no_fallback

say '== an invalid variable is an error until it is corrected'
run 'echo SOLDER_VOTERS=many >/etc/default/solder; systemctl restart solder; ! solder reload'
expect_fallback SOLDER_VOTERS
run 'rm /etc/default/solder; solder reload'
expect_no_fallback
expect "root 600 ${copy_before#root 600 }" $cellar "${describe_copy[@]}"

# The copy must not create a new cluster. The relays are still on, so the boot must switch them off without a server.
scenario 'a typo and missing data, then a power cut'
run "sed -i '1i log-level = lound' $config"
run 'mv /var/lib/solder/member.toml /root'
power_cut
expect_safe
soon lound $cellar systemctl show --property StatusText solder
soon server-down $cellar solder status -w json
run 'mv /root/member.toml /var/lib/solder'
expect_fallback lound

# Outputs that are no longer in the file must still be switched off, even if the first attempt fails.
scenario 'removed devices and a relay that is slow to boot, then a power cut'
run 'touch /var/lib/relay/heater.fail-once'
# This deletes the pump and the heater, which are the last two devices in the file.
run "sed -i '/devices.pump/,\$d' $config"
power_cut
expect_safe

scenario 'removed devices whose program keeps failing, then a power cut'
# The relay program cannot write this file. Solder gives up after 20 seconds, and reports `output-abandoned` until the
# user deletes /etc/solder/abandoned-outputs.
run "chmod 444 /var/lib/relay/heater; sed -i '/devices.pump/,\$d' $config"
power_cut
run 'systemctl start solder; systemctl restart solder'
soon output-abandoned $cellar solder status -w json
run 'chmod 644 /var/lib/relay/heater; rm /etc/solder/abandoned-outputs; systemctl restart solder'
run 'solder get key; ! solder status -w json | grep output-abandoned'

# systemd's watchdog sends SIGABRT. The heater must go off under its old name, and then work under its new name.
config=/etc/other.toml
run "printf '[Service]\nExecStart=\nExecStart=/usr/bin/solder serve --config-file $config\n' >$drop_ins/path.conf"
run 'mount --bind -o ro /etc/solder /etc/solder'
scenario "another config path, an unwritable disk and a renamed device, then the watchdog's signal"
run "sed -i s/devices.heater/devices.stove/ $config; systemctl kill --signal ABRT solder"
expect_safe
soon 'is on' $cellar solder gpio set cellar/stove on
run "rm $drop_ins/path.conf; umount /etc/solder"
config=/etc/solder/solder.toml

# A drop-in with the same name replaces the packaged one. Even without `copy-config`, a stop must be safe.
run "grep -v copy-config /usr/lib/systemd/system/solder.service.d/gpio.conf >$drop_ins/gpio.conf"
scenario 'a unit file that makes no copy'
run "systemctl stop solder; rm $drop_ins/gpio.conf"
expect_safe

if [ -n "$old_package" ]; then
    "$host" push $cellar "$old_package" /root/old.deb
    scenario 'a downgrade'
    # The downgrade must be refused with or without the copy, and with or without a valid config file.
    expect_refused 'apt-get install -qy --allow-downgrades'
    # A service that has not started since the boot has no copy of its configuration.
    run 'mv /run/solder-config.json /root'
    expect_refused 'dpkg -i'
    run 'mv /root/solder-config.json /run'
    add_typo
    expect_refused 'dpkg -i'
    run 'mv /run/solder-config.json /root'
    expect_refused 'dpkg -i'
    run 'mv /root/solder-config.json /run'
    run "cp /root/valid.toml $config"
fi

# The boot must finish, and the status file must say why the board waits. This erases the board, so it comes last.
say '== a board that waits for its cluster'
run 'systemctl daemon-reload; systemctl restart solder'
run "printf '[Service]\nWatchdogSec=10\n' >$drop_ins/watchdog.conf"
# Erase the board, and let it join by an invitation to its own erased cluster, which never responds.
run 'url=$(solder invite 2>/dev/null); systemctl stop solder; rm -r /var/lib/solder; mkdir -p /boot/firmware
    echo "discovery = \"$url\"" >/boot/firmware/solder.toml'
power_cut
soon ActiveState=active $cellar systemctl show --property ActiveState multi-user.target
soon 'has not joined the cluster yet' $cellar cat /boot/firmware/solder-status.txt
# wait-ready fails if the board still does not serve after 12 seconds. That is longer than WatchdogSec, so the next
# check shows that a waiting board keeps notifying systemd's watchdog.
run '! sh /usr/share/solder/wait-ready 12'
expect NRestarts=0 $cellar systemctl show --property NRestarts solder
expect 'has not joined the cluster yet' $cellar cat /boot/firmware/solder-status.txt
say passed
