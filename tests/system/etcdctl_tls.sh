#!/usr/bin/env bash
# Tests etcdctl over HTTPS, with a client certificate and with an access token.
#
# Usage: tests/system/etcdctl_tls.sh BINARY ETCDCTL
#
# Requires root, because the test runs in its own network namespace.
set -euo pipefail
source "$(dirname "$0")/../tools/common.sh"
if [ "${IN_NAMESPACE:-}" != yes ]; then
    [ $# -eq 2 ] || usage
    require_root
    require_programs ip curl openssl
    IN_NAMESPACE=yes exec unshare --net -- "$0" "$(realpath "$1")" "$(realpath "$2")"
fi
binary=$1 etcdctl=$2
ip link set lo up
# An access token URL needs a non-loopback address. This network has no route out of the namespace.
ip link add board0 type veth peer name board1
ip address add 10.9.9.1/24 dev board0
ip link set board0 up
ip link set board1 up

work=$(mktemp -d)
export HOME=$work SOLDER_DATA_DIR=$work/board
running=()
clean_up() {
    kill "${running[@]}" 2>/dev/null || true
    wait
    rm -rf "$work"
}
trap clean_up EXIT
passed=0 failed=0

# check WHAT PATTERN COMMAND...: what the command prints, errors too, has to match.
check() {
    local what=$1 pattern=$2 printed
    shift 2
    printed=$(timeout 20 "$@" 2>&1) || true
    if [[ $printed =~ $pattern ]]; then
        passed=$((passed + 1))
    else
        failed=$((failed + 1))
        echo "FAILED: $what: expected $pattern, got: $printed"
    fi
}

# ready URL: waits until the server at URL serves.
ready() {
    for _ in {1..300}; do
        if curl -sf -m 2 "$1/readyz" >/dev/null; then return; fi
        sleep 0.1
    done
    echo "nothing serves at $1" >&2
    cat "$work"/*.log >&2
    exit 1
}

# A watch has to print a change while it is still open.
check_watch() {
    local what=$1 watch
    shift
    "$@" watch lamp >"$work/watched" 2>&1 &
    watch=$!
    for _ in {1..100}; do
        "$@" put lamp watched >/dev/null
        if grep -q watched "$work/watched"; then break; fi
        sleep 0.1
    done
    check "$what" PUT.*lamp.*watched cat "$work/watched"
    kill "$watch"
    wait "$watch" || true
}

# make NAME SUBJECT: a key, and a certificate of the CA for it.
make() {
    openssl req -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -keyout "$work/$1.key" -out "$work/$1.csr" -subj "/CN=$2"
    openssl x509 -req -in "$work/$1.csr" -CA "$work/ca.crt" -CAkey "$work/ca.key" -CAcreateserial -days 2 -out "$work/$1.crt" \
        -extfile <(echo "subjectAltName=IP:127.0.0.1")
}
{
    openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -keyout "$work/ca.key" -out "$work/ca.crt" -days 2 \
        -subj /CN=ca -addext basicConstraints=critical,CA:true
    make server server
    make client root
} >"$work/openssl.log" 2>&1 || { cat "$work/openssl.log" >&2 && exit 1; }

"$binary" serve --data-dir "$work/static" --listen-client-urls https://127.0.0.1:4001,http://127.0.0.1:4002 \
    --advertise-client-urls https://127.0.0.1:4001 --listen-peer-urls http://127.0.0.1:4003 \
    --initial-advertise-peer-urls http://127.0.0.1:4003 --initial-cluster default=http://127.0.0.1:4003 \
    --cert-file "$work/server.crt" --key-file "$work/server.key" --client-cert-auth --trusted-ca-file "$work/ca.crt" \
    >"$work/static.log" 2>&1 &
running+=($!)
ready http://127.0.0.1:4002
without=("$etcdctl" --command-timeout 3s --endpoints https://127.0.0.1:4001 --cacert "$work/ca.crt")
with=("${without[@]}" --cert "$work/client.crt" --key "$work/client.key")
check "a client certificate" OK "${with[@]}" put lamp on
check "a client certificate" $'lamp\non' "${with[@]}" get lamp
check_watch "a watch with a client certificate" "${with[@]}"
check "no client certificate" 'Error: context deadline exceeded|certificate required' "${without[@]}" get lamp
# The certificate's name is a user, once users are enabled.
check "a user" 'User root created' "${with[@]}" user add root --new-user-password secret
check "a role" 'Role root is granted' "${with[@]}" user grant-role root root
check "users are enabled" 'Authentication Enabled' "${with[@]}" auth enable
check "a certificate's user" $'lamp\nwatched' "${with[@]}" get lamp
check "a password" $'lamp\nwatched' "${with[@]}" --user root:secret get lamp
check "a wrong password" 'invalid user ID or password' "${with[@]}" --user root:wrong get lamp

"$binary" serve >"$work/board.log" 2>&1 &
running+=($!)
ready http://127.0.0.1:2379
invited=$("$binary" access new laptop 2>/dev/null)
url=$(grep -o 'https://[^ ]*/access/laptop#[^ ]*' <<<"$invited" | head -1)
"$binary" login "$url" >"$work/login.log" 2>&1 || { cat "$work/login.log" >&2 && exit 1; }
secret=$(sed -n 's/.*laptop:\([0-9a-f]*\) .*/\1/p' "$work/login.log" | head -1)
board=$(sed -n 's/.*\(https:\/\/[0-9.]*:[0-9]*\)\/.*/\1/p' "$work/login.log" | head -1)
laptop=("$etcdctl" --command-timeout 3s --endpoints "$board" --cacert "$work/.config/solder/ca.crt")
check "an access" OK "${laptop[@]}" --user "laptop:$secret" put lamp on
check "an access" $'lamp\non' "${laptop[@]}" --user "laptop:$secret" get lamp
check_watch "a watch of an access" "${laptop[@]}" --user "laptop:$secret"
check "no access" 'user name is empty' "${laptop[@]}" get lamp
check "a wrong secret" 'invalid user ID or password' "${laptop[@]}" --user "laptop:${secret//[0-9]/0}" get lamp
"$binary" access revoke laptop
check "a revoked access" 'Error: ' "${laptop[@]}" --user "laptop:$secret" get lamp

echo "test result: $passed passed; $failed failed"
[ "$failed" -eq 0 ]
