#!/usr/bin/env bash
# Tests service discovery on Debian machines with systemd, avahi and nss-mdns: three boards that run the package,
# and a laptop that does not.
#
# Usage: tests/system/services.sh PACKAGE.deb
#
# Requires root. The machines are containers run by tests/tools/debian-host.
#
# kitchen (10.88.0.1) and hall (10.88.0.2) each register an instance of the service `web`, whose page is the board's
# name. attic (10.88.0.3) has no instance. Solder publishes the healthy instances as web.local over multicast DNS, and
# as web.solder.internal on its DNS port, 8600. An instance must disappear when its server, its board or its network
# fails, and return afterwards.
set -euo pipefail
source "$(dirname "$0")/../tools/common.sh"
[ $# -ge 1 ] || usage
package=$(realpath "$1")
cd "$(dirname "$0")/../.."
require_root
# Sets `host` to tests/tools/debian-host.
source tests/system/machines.sh
boards=(kitchen hall attic)
kitchen_web=10.88.0.1:8080
hall_web=10.88.0.2:8080

# wait_for DESCRIPTION COMMAND...: repeats a command until it succeeds, and prints how long it took.
wait_for() {
    local what=$1 started_at=$SECONDS
    shift
    until "$@" >/dev/null 2>&1; do
        [ "$((SECONDS - started_at))" -lt 90 ] || fail "timed out waiting until $what"
        sleep 0.2
    done
    say "$what: after $((SECONDS - started_at)) s"
}

# service_addresses BOARD: prints the sorted addresses that the board has for the service, each followed by a space.
service_addresses() { on "$1" solder service resolve web 2>/dev/null | sort | tr '\n' ' '; }
# resolves_to BOARD ADDRESSES: succeeds if the board has exactly these addresses for the service.
resolves_to() { [ "$(service_addresses "$1")" = "$2" ]; }
# gets_page MACHINE PATTERN: succeeds if the machine gets a matching page from web.local.
gets_page() { on "$1" curl -sS --max-time 3 http://web.local:8080/ | grep -q "$2"; }

"$host" rm "${boards[@]}" laptop >/dev/null 2>&1 || true
for machine in "${boards[@]}" laptop; do "$host" up "$machine" >/dev/null; done
for board in "${boards[@]}"; do
    "$host" push "$board" "$package" /root/solder.deb
    install_solder "$board"
done
install_from_debian laptop python3-requests
install_from_debian attic bind9-dnsutils
install_from_debian kitchen bind9-dnsutils
url=$(on kitchen solder invite 2>/dev/null | tail -n 1)
for board in hall attic; do
    on "$board" sh -c "echo '$url' | solder join -" >/dev/null || fail "$board could not join the cluster"
done
say "three boards have joined by URL"

# A web server that needs no packages: systemd starts the script for each connection.
files=$(mktemp -d)
trap 'rm -rf "$files"; "$host" rm "${boards[@]}" laptop >/dev/null' EXIT
printf '[Socket]\nListenStream=8080\nAccept=yes\n' >"$files/web.socket"
printf '[Service]\nExecStart=/bin/sh /root/page\nStandardInput=socket\n' >"$files/web@.service"
cat >"$files/page" <<'PAGE'
end=$(printf '\r')
while read -r line && [ "$line" != "$end" ]; do :; done
printf 'HTTP/1.0 200 OK\r\n\r\n'
cat /etc/hostname
PAGE
for board in kitchen hall; do
    "$host" push "$board" "$files/web.socket" /etc/systemd/system/web.socket
    "$host" push "$board" "$files/web@.service" /etc/systemd/system/web@.service
    "$host" push "$board" "$files/page" /root/page
    on "$board" sh -c 'systemctl daemon-reload && systemctl start web.socket && solder service add web --port 8080 --check /'
done
wait_for "attic lists both instances" resolves_to attic "$kitchen_web $hall_web "
for machine in attic laptop; do
    wait_for "curl on $machine gets a page from web.local" gets_page "$machine" 'kitchen\|hall'
    wait_for "getent on $machine resolves web.local" on "$machine" getent hosts web.local
done
wait_for "Python on laptop gets a page from web.local" on laptop python3 -c 'import requests; requests.get("http://web.local:8080/", timeout=3).raise_for_status()'
wait_for "dig on attic resolves web.solder.internal" on attic sh -c 'dig +short @127.0.0.1 -p 8600 web.solder.internal | grep -q 10.88'

on attic solder service add typo --check unit:ngnix.service | grep 'does not exist' >/dev/null ||
    fail "the check does not report a misspelled unit"
on attic solder service remove typo >/dev/null

# The packaged service must be able to serve DNS on port 53, so that the laptop can use attic as its name server.
on attic sh -c 'echo SOLDER_DNS=127.0.0.1:8600,10.88.0.3:53 >>/etc/default/solder && systemctl restart solder' ||
    fail "the packaged unit cannot use port 53"
on laptop sh -c 'rm -f /etc/resolv.conf && echo nameserver 10.88.0.3 >/etc/resolv.conf'
wait_for "laptop resolves web.solder.internal through attic's port 53" on laptop getent hosts web.solder.internal
# nss-mdns asks the DNS server about `.local` first, so it would wait for attic once attic is off.
on laptop sh -c ': >/etc/resolv.conf'

# Three failures follow: a stopped web server, a power cut and a cut cable. Each time, attic must list only the other
# instance, and both instances after the repair.
on kitchen systemctl stop web.socket
wait_for "attic lists only hall after kitchen's web server stops" resolves_to attic "$hall_web "
wait_for "laptop gets hall's page" gets_page laptop hall
on kitchen systemctl start web.socket
wait_for "attic lists both instances after kitchen's web server restarts" resolves_to attic "$kitchen_web $hall_web "

"$host" kill hall
wait_for "attic lists only kitchen after hall loses power" resolves_to attic "$kitchen_web "
wait_for "laptop gets kitchen's page" gets_page laptop kitchen
"$host" up hall >/dev/null
on hall systemctl start web.socket
wait_for "attic lists both instances after hall boots" resolves_to attic "$kitchen_web $hall_web "

"$host" link hall down
wait_for "attic lists only kitchen after hall is disconnected" resolves_to attic "$kitchen_web "
"$host" link hall up
wait_for "attic lists both instances after hall is reconnected" resolves_to attic "$kitchen_web $hall_web "

# kitchen is left without a quorum, and must still publish its own instance.
"$host" kill hall
"$host" kill attic
wait_for "laptop gets kitchen's page while there is no quorum" gets_page laptop kitchen
# shellcheck disable=SC2016 # the machine's shell expands this
wait_for "kitchen's DNS returns only kitchen's address" on kitchen sh -c '[ "$(dig +short @127.0.0.1 -p 8600 web.solder.internal)" = 10.88.0.1 ]'
say "passed"
