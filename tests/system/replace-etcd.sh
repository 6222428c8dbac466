#!/usr/bin/env bash
# Replaces Debian's etcd, with TLS and users, by Solder under the same unit and /etc/default/etcd.
# The commands are those in docs/operate/moving-from-etcd.md.
#
# Usage: tests/system/replace-etcd.sh BINARY
#
# Requires root. The machine is a container run by tests/tools/debian-host.
#
# Started under the name `etcd`, Solder runs as a server and reads etcd's ETCD_ variables. It cannot open etcd's data
# directory, so the data moves in a snapshot.
set -euo pipefail
source "$(dirname "$0")/../tools/common.sh"
[ $# -eq 1 ] || usage
binary=$(realpath "$1")
cd "$(dirname "$0")/../.."
require_root
# Sets `host` to tests/tools/debian-host. `soon TEXT MACHINE COMMAND...` retries until the command prints TEXT.
# shellcheck source=tests/system/machines.sh
source tests/system/machines.sh

machine=replace-etcd
work=$(mktemp -d)
etcdctl=(etcdctl --endpoints https://127.0.0.1:2379 --cacert /etc/etcd/ca.crt --cert /etc/etcd/client.crt --key /etc/etcd/client.key)
root=("${etcdctl[@]}" --user root:secret)
app=("${etcdctl[@]}" --user app:other)

clean_up() {
    [ $? -eq 0 ] || on "$machine" journalctl -u etcd --no-pager -n 30 || true
    "$host" rm "$machine"
    rm -rf "$work"
}
trap clean_up EXIT

# certificate NAME [OPENSSL_OPTION...]: creates NAME.key and NAME.crt in /etc/etcd. Without -CA, it is self-signed.
certificate() {
    on "$machine" openssl req -x509 -newkey rsa:2048 -nodes -subj "/CN=$1" \
        -keyout "/etc/etcd/$1.key" -out "/etc/etcd/$1.crt" "${@:2}" 2>/dev/null
}

say "-- Debian's etcd runs with TLS and users"
"$host" rm "$machine"
"$host" up "$machine" >/dev/null
(cd "$work" && apt-get -qq download etcd-server etcd-client 2>/dev/null) || fail "cannot download etcd"
for package in "$work"/*.deb; do
    "$host" push "$machine" "$package" "/root/${package##*/}"
done
on "$machine" sh -c 'dpkg -i /root/*.deb' >/dev/null 2>&1 || fail "cannot install etcd"
on "$machine" sh -c 'systemctl stop etcd && rm -rf /var/lib/etcd/default && mkdir /etc/etcd'

certificate ca
for name in server client; do
    certificate "$name" -CA /etc/etcd/ca.crt -CAkey /etc/etcd/ca.key \
        -addext basicConstraints=CA:FALSE -addext subjectAltName=IP:127.0.0.1
done
on "$machine" chown -R etcd /etc/etcd
on "$machine" tee /etc/default/etcd >/dev/null <<'SETTINGS'
ETCD_LISTEN_CLIENT_URLS="https://127.0.0.1:2379"
ETCD_ADVERTISE_CLIENT_URLS="https://127.0.0.1:2379"
ETCD_CERT_FILE=/etc/etcd/server.crt
ETCD_KEY_FILE=/etc/etcd/server.key
ETCD_TRUSTED_CA_FILE=/etc/etcd/ca.crt
ETCD_CLIENT_CERT_AUTH=true
ETCD_LISTEN_PEER_URLS=https://127.0.0.1:2380
ETCD_INITIAL_ADVERTISE_PEER_URLS=https://127.0.0.1:2380
ETCD_PEER_CERT_FILE=/etc/etcd/server.crt
ETCD_PEER_KEY_FILE=/etc/etcd/server.key
ETCD_PEER_TRUSTED_CA_FILE=/etc/etcd/ca.crt
ETCD_SNAPSHOT_COUNT=10000
SETTINGS
on "$machine" systemctl start etcd

# The two puts create revisions 2 and 3. Changes of users and roles create no revision.
while read -ra command; do
    on "$machine" "${etcdctl[@]}" "${command[@]}" >/dev/null </dev/null
done <<'COMMANDS'
put app/lamp first
put app/lamp second
user add root:secret
role add root
user grant-role root root
user add app:other
role add app
role grant-permission app readwrite app/ --prefix
user grant-role app app
auth enable
COMMANDS

say "-- Solder takes the place of etcd's binary"
expect "Snapshot saved" "$machine" "${root[@]}" snapshot save etcd.db
on "$machine" systemctl stop etcd
"$host" push "$machine" "$binary" /usr/local/bin/solder
# This renames Debian's binary to etcd.distrib, and keeps package upgrades from overwriting the link that replaces it.
on "$machine" dpkg-divert --rename /usr/bin/etcd
on "$machine" ln -s /usr/local/bin/solder /usr/bin/etcd

say "-- it refuses etcd's files, and the command that it prints imports the snapshot"
! on "$machine" systemctl start etcd 2>/dev/null || fail "Solder has started on etcd's files"
soon "solder snapshot restore" "$machine" journalctl -u etcd
# The logged command is in backticks, and starts with the `mv` that moves etcd's files out of the way.
import=$(on "$machine" journalctl -u etcd | grep -o 'mv [^`]*' | tail -n 1)
expect "at revision 3" "$machine" env PATH=/usr/local/bin:/usr/bin sh -c "$import"
on "$machine" systemctl start etcd
expect "serving clients" "$machine" systemctl show --property=StatusText etcd

say "-- users keep their passwords and roles, and a watch resumes"
expect OK "$machine" "${app[@]}" put app/lamp third
soon "permission denied" "$machine" "${app[@]}" get private
soon "authentication failed" "$machine" "${etcdctl[@]}" --user app:wrong get app/lamp
# Revision 3 is the put of "second" on etcd. A watch never exits, so `timeout` ends it.
soon $'second\nPUT\napp/lamp\nthird' "$machine" timeout 10 "${app[@]}" watch app/lamp --rev 3

on "$machine" systemctl restart etcd
expect first "$machine" "${app[@]}" get app/lamp --rev 2
say "passed"
