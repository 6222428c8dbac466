#!/usr/bin/env bash
# Tests solder-backup.timer on a Debian machine: rotation, settings, a missing or full disk, the warnings in
# `solder status`, and the removal of the package. The scenarios build on each other.
#
# Usage: tests/system/backup-timer.sh PACKAGE.deb
#
# Requires root. The machine is a container run by tests/tools/debian-host.
set -euo pipefail
source "$(dirname "$0")/../tools/common.sh"
[ $# -eq 1 ] || usage
package=$(realpath "$1")
cd "$(dirname "$0")/../.."
require_root
# shellcheck source=tests/system/machines.sh
source tests/system/machines.sh
board=backup-timer
boards=("$board")

run() { on "$board" sh -ec "$1" || fail "$1"; }
reports() { soon "$1" "$board" solder status; }
reports_nothing() { soon none "$board" sh -c 'solder get lamp && ! solder status | grep -F "[backup-" && echo none'; }
has_files() { run "[ \$(ls $2 | wc -l) = $1 ]"; }

# fails_with TEXT: a backup must fail, and log the text.
fails_with() {
    run '! systemctl --quiet start solder-backup 2>/dev/null'
    soon "$1" "$board" journalctl --identifier solder-backup --lines 3
    reports '[backup-failed]'
}

power_cycle() {
    "$host" kill "$board"
    "$host" up "$board" >/dev/null
}

"$host" rm "$board" >/dev/null 2>&1 || true
"$host" up "$board" >/dev/null
"$host" push "$board" "$package" /root/solder.deb
install_solder "$board"

say "-- the timer is off until it is enabled"
run '! systemctl --quiet is-enabled solder-backup.timer'
run 'systemctl --quiet enable solder-backup.timer'
reports_nothing

# A container has the uptime of its host, and nothing is overdue in the first 15 minutes after a boot.
if [ "$(cut -d . -f 1 /proc/uptime)" -gt 900 ]; then
    say "-- a timer that has never run is overdue"
    run 'touch --no-dereference --date "3 days ago" /etc/systemd/system/timers.target.wants/solder-backup.timer'
    reports 'overdue, and it has never succeeded'
fi

say "-- only the last backups are kept, and only root can read them"
run 'echo KEEP=2 >/etc/solder/backup; for _ in 1 2 3; do systemctl start solder-backup; done'
has_files 2 /var/backups/solder
run '! find /var/backups/solder -perm /077 -o ! -user root | grep .'
reports_nothing

say "-- a failure deletes nothing, and is reported after a power cut, unless the timer is disabled"
run 'echo KEEP=1 >/etc/solder/backup; echo directory=/mnt >>/etc/solder/backup'
fails_with 'line 2: expected DIRECTORY='
has_files 2 /var/backups/solder
power_cycle
reports '[backup-failed]'
run 'systemctl --quiet disable --now solder-backup.timer'
reports_nothing

say "-- a backup that was missed without power is made at the next boot"
run 'rm /etc/solder/backup; systemctl --quiet enable solder-backup.timer'
run 'touch --date "3 days ago" /var/lib/systemd/timers/stamp-solder-backup.timer'
power_cycle
reports_nothing
has_files 3 /var/backups/solder

say "-- a full disk keeps its backup, and an unmounted disk does not fill the SD card"
run "printf 'DIRECTORY=\"/mnt/usb disk\"\r\nKEEP=1\r\n' >/etc/solder/backup"
fails_with 'does not exist'
run 'mount --mkdir -t tmpfs -o size=1m none "/mnt/usb disk"; systemctl start solder-backup'
run '! cp /dev/zero "/mnt/usb disk/filler" 2>/dev/null'
fails_with 'space left'
has_files 2 '/mnt/usb*'
run 'umount /mnt/usb*'
fails_with 'the disk of the last backup is not mounted'
run "printf '%s\n' 'none /mnt/usb\\040disk tmpfs noauto' >>/etc/fstab"
fails_with 'the backup disk is not mounted'
has_files 0 '/mnt/usb*'

say "-- the timer resumes after a reinstallation, and a purge keeps the backups"
run 'dpkg --remove solder >/dev/null; ! systemctl --quiet is-active solder-backup.timer'
install_solder "$board"
run 'systemctl --quiet is-active solder-backup.timer'
run 'dpkg --purge solder >/dev/null; ! find /etc /var/lib -name "*solder-backup*" | grep .'
run 'test ! -e /run/solder'
has_files 3 /var/backups/solder

"$host" rm "$board" >/dev/null
say "passed"
