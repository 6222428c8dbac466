#!/usr/bin/env bash
# Tests the packaged units with a real systemd: an EnvironmentFile from the manual's template, `auth enable` and
# `auth disable` on another board, shutdowns while a reload command runs, and a purge. The scenarios build on each other.
#
# Usage: tests/system/units.sh PACKAGE.deb
#
# Requires root. The machines are containers run by tests/tools/debian-host. `hall` and `shed` form a cluster, and the
# units run on `shed`. `cabin` is another site.
set -euo pipefail
source "$(dirname "$0")/../tools/common.sh"
[ $# -eq 1 ] || usage
package=$(realpath "$1")
cd "$(dirname "$0")/../.."
require_root
# shellcheck source=tests/system/machines.sh
source tests/system/machines.sh
hall=units-hall shed=units-shed cabin=units-cabin
boards=("$hall" "$shed" "$cabin")

run() { on "$1" bash -ec "$2" || fail "$2"; }
# write PATH: copies standard input to a file on `shed`.
write() { on "$shed" install -D -m 644 /dev/stdin "$1"; }
as_root() { on "$hall" solder --user root:secret "$@" >/dev/null; }
main_pids() { on "$shed" systemctl show --property=MainPID solder-render@port solder-mirror@cabin solder-singleton@radio radio lamp; }

# units_follow NUMBER: changes the keys, and waits until each unit has acted on the change.
units_follow() {
    as_root put port "$1"
    on "$cabin" solder put cabin/level "$1" >/dev/null
    soon "port=$1" "$shed" cat /etc/port.conf
    soon "$1" "$shed" cat /run/lamp
    soon "$1" "$hall" solder --user root:secret get cabin/level
    soon "running on $shed" "$hall" solder --user root:secret status
}

# restarts_quickly: a deadlock would end only with systemd's timeout of 90 s.
restarts_quickly() {
    local started_at=$SECONDS
    on "$shed" systemctl poweroff || true
    until "$host" list | grep -q "$shed .* down"; do
        [ "$((SECONDS - started_at))" -lt 60 ] || fail "the shutdown hangs: $(on "$shed" systemctl list-jobs)"
        sleep 0.3
    done
    say "shut down after $((SECONDS - started_at)) s"
    "$host" up "$shed" >/dev/null
}

for board in "${boards[@]}"; do
    "$host" rm "$board" >/dev/null 2>&1 || true
    "$host" up "$board" >/dev/null
    "$host" push "$board" "$package" /root/solder.deb
    install_solder "$board"
done
on "$hall" solder invite --role replica 2>/dev/null | on "$shed" solder join >/dev/null 2>&1 || fail "$shed does not join"
run "$hall" 'solder user add root:secret && solder user grant-role root root' >/dev/null

say "-- a program gets exactly the stored value through an EnvironmentFile"
# shellcheck disable=SC1003,SC2016 # the values are meant literally
values=(
    '' "it's" '"quoted"' "'single'" 'a\b\\c\n' 'ends with \' '$HOME ${HOME} $$' '%h %% 100%' '#hash ;semi' '`id` $(id)'
    '  spaces  ' $'\ttab\t' $'two\nlines\n' $'a\\\nb' $'x"\nINJECTED="y' $'a\n#b\n;c' $'cr\r\nlf\r' $'\e[1m\x01\x7f'
    'pässwörd 密码 😀' $'\xe2\x80\xa8\xc2\x85'
)
for value in "${values[@]}"; do
    printf %s "$value" | write /root/expected
    on "$shed" solder put app/password -- "$value" >/dev/null
    run "$shed" 'solder render --env app/ /root/app.env --once 2>/dev/null
        systemd-run --quiet --wait --pipe --property EnvironmentFile=/root/app.env printenv --null PASSWORD >/root/actual
        { cat /root/expected; printf "\0"; } | cmp - /root/actual'
done

say "-- commands read the service's environment file as systemd does"
# shellcheck disable=SC1003 # the backslashes are for printf
for file in '# caf\xe9\nV="a" b\\\n c # d\r\n' '\xef\xbb\xbfV=a\n' 'V=a\n# \\\nV=b\nexport V=c\n' 'V=a\nX=\xe9\n'; do
    printf %b "${file//V=/SOLDER_INITIAL_CLUSTER_TOKEN=}" | write /etc/default/solder
    run "$shed" 'systemd-run --quiet --wait --pipe --property EnvironmentFile=-/etc/default/solder \
        --setenv CONFIGURATION_DIRECTORY=/etc/solder solder check-config | grep ^initial-cluster-token >/root/expected
        solder check-config | grep ^initial-cluster-token | diff /root/expected -'
done
run "$shed" 'rm /etc/default/solder'

say "-- the units run"
echo "port={{ get('port') | int }}" | write /etc/solder/render/port.j2
echo "port.j2 /etc/port.conf --min-interval 0s --reload 'solder get port >/run/hook 2>&1; true'" | write /etc/solder/render/port
echo "'$(on "$cabin" solder access new mirror --read-only 2>/dev/null | grep -o 'https://[^ ]*/access/[^ ]*')' --prefix cabin/" |
    write /etc/solder/mirror/cabin
# Like a VPN or a firewall, this service stops after the network, and so after its singleton.
printf '%s\n' '[Unit]' Before=network.target '[Service]' 'ExecStart=/bin/sleep infinity' \
    'ExecStopPost=/bin/sh -c "printenv EXIT_STATUS >/root/radio-signal"' | write /etc/systemd/system/radio.service
# shellcheck disable=SC2016 # for systemd
sed -e '/^ExecStartPre/d' -e 's/watch lamp .*/watch port --now -- sh -c "echo $$SOLDER_WATCH_VALUE >\/run\/lamp"/' systemd/lamp.service |
    write /etc/systemd/system/lamp.service
run "$shed" 'systemctl --quiet enable --now solder-render@port solder-mirror@cabin solder-singleton@radio lamp'
units_follow 1001

say "-- auth enable names only the commands that cannot continue"
write /etc/systemd/system/by-hand.service <<'END'
[Service]
User=nobody
ExecStart=/usr/bin/solder render /opt/port.j2 /tmp/by-hand.conf
END
run "$shed" 'cp /etc/solder/render/port.j2 /opt; systemctl start by-hand'
soon port=1001 "$shed" cat /tmp/by-hand.conf
pids=$(main_pids)
warning=$(on "$hall" solder auth enable 2>&1 | grep '^  ')
[ "$warning" = "  $shed: solder render /tmp/by-hand.conf (by-hand.service)" ] || fail "auth enable names: $warning"

say "-- the units continue, and a hook gets no rights"
units_follow 1002
soon 'authentication is enabled' "$shed" cat /run/hook
soon 'was not updated' "$shed" journalctl --unit by-hand
soon 'by-hand.service)` has no credential' "$shed" solder --user root:secret status
run "$shed" 'systemctl stop by-hand; ! solder render /opt/port.j2 - 2>/dev/null'

say "-- a template's failure appears in the status"
as_root put port none
soon 'is not a number' "$hall" solder --user root:secret status

say "-- the units outlast a restart of the server, and auth disable"
run "$shed" 'systemctl restart solder'
units_follow 1003
as_root auth disable
units_follow 1004
# A slow restart of the server may have cost the singleton its lock, so only the others are compared.
[ "$(main_pids | head -n 3)" = "$(head -n 3 <<<"$pids")" ] || fail "a unit has restarted"
as_root auth enable 2>/dev/null

say "-- a shutdown does not wait for a reload that waits for the shutdown"
printf '%s\n' '[Unit]' After=network-online.target Wants=network-online.target '[Service]' 'ExecStart=/bin/sleep infinity' \
    ExecReload=/bin/true '[Install]' WantedBy=multi-user.target | write /etc/systemd/system/proxy.service
echo "{{ get('site', 'old') | word }}" | write /etc/solder/render/site.j2
# While /run/hold exists, the reload waits until the shutdown has begun.
write /etc/solder/render/site <<'END'
site.j2 /etc/site.conf --reload 'while [ -e /run/hold ] && [ "$(systemctl is-system-running)" != stopping ]; do sleep 0.1; done
systemctl reload proxy'
END
run "$shed" 'systemctl --quiet enable --now proxy; systemctl --quiet enable --now solder-render@site'
soon 'was written and reloaded' "$shed" journalctl --unit solder-render@site
run "$shed" 'touch /run/hold'
as_root put site new
soon new "$shed" cat /etc/site.conf
soon "running on $shed" "$hall" solder --user root:secret status
run "$shed" 'rm -f /root/radio-signal'
restarts_quickly
expect TERM "$shed" cat /root/radio-signal

say "-- the units start at boot while authentication is enabled"
soon new "$shed" cat /etc/site.conf
units_follow 1005

say "-- auth enable names another machine that has used no credential"
run "$cabin" 'sed -i s/127.0.0.1:2379/0.0.0.0:4001/ /etc/solder/solder.toml; systemctl restart solder
    solder user add root:secret; solder user grant-role root root' >/dev/null
address_of() { on "$1" hostname -I | cut -d ' ' -f 1; }
expect 1005 "$hall" solder --endpoints "$(address_of "$cabin"):4001" get cabin/level
expect "a program on $(address_of "$hall")," "$cabin" solder auth enable

say "-- a purge of the only voter tells how to continue"
expect "\`sudo solder recover\` on $shed" "$hall" dpkg --purge solder
run "$hall" 'test ! -e /var/lib/solder'

"$host" rm "${boards[@]}" >/dev/null
say "passed"
