#!/usr/bin/env bash
# Tests which files and units `solder backup --full` moves to another Debian machine, and which it leaves out.
#
# Usage: tests/system/full-backup.sh PACKAGE.deb
set -euo pipefail
source "$(dirname "$0")/../tools/common.sh"
[ $# -ge 1 ] || usage
package=$(realpath "$1")
cd "$(dirname "$0")/../.."
require_root
source tests/system/machines.sh
boards=(full-old full-new)
old=${boards[0]} new=${boards[1]}

# refuses TEXT MACHINE SCRIPT: the script must fail with this text.
refuses() { expect "$1" "$2" sh -c "! $3"; }

"$host" rm "${boards[@]}" >/dev/null 2>&1 || true
for board in "${boards[@]}"; do
    "$host" up "$board" >/dev/null
    "$host" push "$board" "$package" /root/solder.deb
    # The service's user gets another ID on the new machine.
    [ "$board" = "$old" ] || on "$board" useradd --system other
    on "$board" useradd --create-home pi
    install_solder "$board"
done

say "-- a board with programs, a template, a singleton and a drop-in"
on "$old" sh -e >/dev/null <<'SETUP'
cd /etc/solder
mkdir -p render keys /opt/pump /etc/systemd/system/solder.service.d
printf '#!/bin/sh\n' | install /dev/stdin /opt/pump/run
ln -s ../../../opt/pump/run /usr/local/bin/pump
install -o pi -g pi /opt/pump/run /home/pi/changed
printf '[devices.pump]\ncommand = "/usr/local/bin/pump"\n' | install -m 640 -g solder /dev/stdin conf.d/pump.toml
printf '[Service]\nNice=3\n' >/etc/systemd/system/solder.service.d/nice.conf
printf '[Service]\nExecStart=/bin/sleep infinity\n' >/etc/systemd/system/web.service
echo hello >/srv/site.j2
echo '/srv/site.j2 site.out --reload /home/pi/changed' >render/site
echo only-for-root | install -m 600 /dev/stdin /root/private
echo key >keys/key
ln -s /root/private keys/link
chown -hR solder:solder keys
solder reload
systemctl enable --now solder-render@site solder-singleton@web
solder access new phone 2>&1
solder access new app --token-file app.token --ca-file app-ca.crt
SETUP
soon hello "$old" cat /etc/solder/render/site.out
url=$(on "$old" solder invite 2>/dev/null | tail -n 1)
on "$old" sh -c "echo 'SOLDER_DISCOVERY=$url' >>/etc/default/solder"

say "-- the service's links lead to none of root's files"
refuses "sudo solder backup" "$old" "runuser -u pi -- solder backup --full /tmp/backup"
on "$old" ln -s /root/private /var/lib/solder/past/x.on
refuses "Permission denied" "$old" "solder backup --full /root/backup"
on "$old" rm /var/lib/solder/past/x.on
expect "site.out (rendered from the store)" "$old" solder backup --full /root/backup
refuses "" "$old" "grep -q only-for-root /root/backup"
on "$old" cat /root/backup | on "$new" install -m 600 /dev/stdin /root/backup

say "-- the new card does not take the name of a running board"
refuses "is still running" "$new" "solder join --from-backup /root/backup --dry-run"
refuses "is still running" "$new" "solder restore /root/backup"
refuses "is still running" "$new" "solder join --from-backup /root/backup '$url'"
refuses "" "$new" "test -e /opt/pump"
refuses disabled "$new" "systemctl is-enabled solder-render@site"
expect 1 "$old" sh -c 'solder member list | wc -l'

say "-- a stopped board with a typo in its config moves to the new card"
on "$old" sh -c 'echo typo >>/etc/solder/conf.d/pump.toml; systemctl stop solder'
expect "the server is stopped" "$old" solder backup --full /root/backup
expect "missing  /etc/systemd/system/web.service" "$new" solder join --from-backup /root/backup --dry-run
expect "hostnamectl set-hostname $old" "$new" solder join --from-backup /root/backup --dry-run
expect "hostnamectl set-hostname $old" "$new" solder restore /root/backup --dry-run --accesses all
on "$old" tar -cP /root/backup /etc/systemd/system/web.service | on "$new" tar -xP
expect "Board $old" "$new" solder restore /root/backup --accesses all
expect phone "$new" solder access list
expect "app was already saved" "$new" solder access new app --token-file /etc/solder/app.token --ca-file /etc/solder/app-ca.crt
expect "root:solder 640" "$new" stat -c '%U:%G %a' /etc/solder/conf.d/pump.toml
expect "solder pi " "$new" stat --printf '%U ' /etc/solder/keys/key /home/pi/changed
expect Nice=3 "$new" systemctl show --property=Nice solder
refuses "" "$new" "grep -q ^SOLDER_DISCOVERY /etc/default/solder"
soon off "$new" solder gpio get "$old/pump"
expect on "$new" solder gpio set "$old/pump" on
soon hello "$new" cat /etc/solder/render/site.out
soon SubState=running "$new" systemctl show --property=SubState web

"$host" rm "${boards[@]}" >/dev/null
say "passed"
