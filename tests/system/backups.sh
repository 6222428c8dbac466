#!/usr/bin/env bash
# Tests plain snapshots, restore, member removal and rejoining on two Debian machines.
# Full backups are tested by backup-timer.sh and by the maintenance test.
#
# Usage: tests/system/backups.sh PACKAGE.deb
#
# Requires root. The machines are containers run by tests/tools/debian-host.
#
# `solder access new NAME` creates an access token. `solder restore` starts a new cluster on one board from a backup, so
# the other board must join again. `solder join` takes the URL that `solder invite` prints, and --fresh first moves the
# board's old data to a backup.
set -euo pipefail
source "$(dirname "$0")/../tools/common.sh"
[ $# -ge 1 ] || usage
package=$(realpath "$1")
cd "$(dirname "$0")/../.."
require_root
# Sets `host` to tests/tools/debian-host. `soon TEXT MACHINE COMMAND...` retries until the command prints TEXT.
# shellcheck source=tests/system/machines.sh
source tests/system/machines.sh
boards=(backup-kitchen backup-hall)
kitchen=${boards[0]} hall=${boards[1]}

# Prints a new invite URL of kitchen's cluster.
invite() { on "$kitchen" solder invite 2>/dev/null | tail -n 1; }

"$host" rm "${boards[@]}" >/dev/null 2>&1 || true
for board in "${boards[@]}"; do
    "$host" up "$board" >/dev/null
    "$host" push "$board" "$package" /root/solder.deb
    install_solder "$board"
done
expect "is a member of the cluster: $hall, $kitchen" "$hall" sh -c "echo '$(invite)' | solder join"

# The scenarios build on each other. The first saves a key, two access tokens and a service to `file`.
say "-- a snapshot from a cron job"
on "$kitchen" mkdir -p /mnt/backup /etc/cron.daily
on "$kitchen" sh -c 'cat >/etc/cron.daily/solder; chmod +x /etc/cron.daily/solder' <<'CRON'
#!/bin/sh
exec solder snapshot save "/mnt/backup/solder-$(date +%u)"
CRON
on "$kitchen" solder put lamp on >/dev/null
on "$kitchen" solder access new phone >/dev/null 2>&1
on "$kitchen" solder access new lost >/dev/null 2>&1
on "$kitchen" solder service add web --port 8080 --check off >/dev/null
expect "Snapshot saved" "$kitchen" /etc/cron.daily/solder
file=$(on "$kitchen" sh -c 'echo /mnt/backup/solder-*')
# The backup still contains this token. A restore on this board must not make it valid again.
on "$kitchen" solder access revoke lost >/dev/null

# The restore must bring back the key, the token `phone` and the service, but not the revoked token.
say "-- all keys are deleted by mistake, and restored"
on "$kitchen" solder del '' --prefix >/dev/null
# --accesses chooses which of the backup's access tokens stay valid. Even `all` must leave out the revoked one.
expect "restored: " "$kitchen" solder restore "$file" --accesses all
expect on "$kitchen" solder get lamp
expect phone "$kitchen" solder access list
[[ $(on "$kitchen" solder access list) != *lost* ]] || fail "a revoked access is back"
soon healthy "$kitchen" solder service list

say "-- the other board joins the restored cluster"
expect "is a member of the cluster: $hall, $kitchen" "$hall" sh -c "echo '$(invite)' | solder join --fresh"
soon on "$hall" solder get lamp

# A removed board must report its removal, even after a restart, and must be able to join again.
say "-- a removed board waits, and comes back"
on "$kitchen" solder member remove "$hall" >/dev/null
soon "was removed from the cluster" "$hall" systemctl show --property=StatusText solder
expect active "$hall" timeout 20 sh -c 'systemctl restart solder && systemctl is-active solder'
soon "was removed from the cluster" "$hall" systemctl show --property=StatusText solder
# The service of a removed board must stay up and wait. If it exited, systemd would keep restarting it.
restarts=$(on "$hall" systemctl show --property=NRestarts solder)
sleep 10
[ "$restarts" = "$(on "$hall" systemctl show --property=NRestarts solder)" ] || fail "the service restarts for ever"
expect "is a member of the cluster: $hall, $kitchen" "$hall" sh -c "echo '$(invite)' | solder join --fresh"
soon on "$hall" solder get lamp

# A newly installed kitchen must get the latest value from the backup alone, and pass it on to hall.
say "-- the first board gets a new card; only the backup is left"
on "$kitchen" solder put lamp off >/dev/null
expect "Snapshot saved" "$kitchen" /etc/cron.daily/solder
backup=$(mktemp)
trap 'rm -f "$backup"' EXIT
on "$kitchen" cat "$file" >"$backup"
"$host" rm "$kitchen" >/dev/null
"$host" up "$kitchen" >/dev/null
"$host" push "$kitchen" "$package" /root/solder.deb
"$host" push "$kitchen" "$backup" /root/backup
install_solder "$kitchen"
# The service's registration was lost with the old SD card, so the restore prints the command that adds it again.
# Hall still runs, so the restore needs --yes to go back to the backup.
expect "solder service add web --port 8080" "$kitchen" solder restore /root/backup --yes
expect off "$kitchen" solder get lamp
expect "is a member of the cluster: $hall, $kitchen" "$hall" sh -c "echo '$(invite)' | solder join --fresh"
soon off "$hall" solder get lamp

"$host" rm "${boards[@]}" >/dev/null
say "passed"
