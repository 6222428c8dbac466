#!/usr/bin/env bash
# Tests nginx, HAProxy and Caddy with the configurations in docs/operate/security.md. Each proxy must reject a request without
# credentials, serve a request with credentials, and stream a watch.
#
# Usage: tests/system/proxies.sh BINARY
#
# Requires root, because the test runs in its own network namespace.
#
# Solder trusts a client on its own board without credentials, and a proxy on the board connects from loopback too. The
# manual's configurations must not pass that trust on to the proxy's clients. The credential is an access token named
# `tester`.
set -euo pipefail
source "$(dirname "$0")/../tools/common.sh"
if [ "${IN_NAMESPACE:-}" != yes ]; then
    [ $# -eq 1 ] || usage
    require_root
    require_programs ip curl
    IN_NAMESPACE=yes exec unshare --net -- "$0" "$(realpath "$1")"
fi
binary=$1
cd "$(dirname "$0")/../.."
ip link set lo up
# An access token URL needs a non-loopback address. This network has no route out of the namespace.
ip link add board0 type veth peer name board1
ip address add 10.9.9.1/24 dev board0
ip link set board0 up
ip link set board1 up

work=$(mktemp -d)
running=()
clean_up() {
    local process
    for process in "${running[@]}"; do
        kill "$process" 2>/dev/null || true
        wait "$process" 2>/dev/null || true
    done
    rm -rf "$work"
}
trap clean_up EXIT
passed=0 failed=0

# manual_block LANGUAGE: prints the manual's code block that is marked with this language.
manual_block() {
    awk -v language="$1" '$0 == "```" language { on = 1; next } /^```$/ { on = 0 } on' docs/operate/security.md | grep . ||
        {
            echo "docs/operate/security.md has no block of $1" >&2
            exit 1
        }
}

# check DESCRIPTION EXPECTED ACTUAL: counts the result in `passed` or `failed`, and continues.
check() {
    if [ "$2" = "$3" ]; then
        passed=$((passed + 1))
    else
        failed=$((failed + 1))
        echo "FAILED: $1: expected $2, got $3"
    fi
}

# http_status CURL_ARGUMENT...: prints the HTTP status, or 000 if nothing responds.
http_status() {
    curl -s -m 10 -o /dev/null -w '%{http_code}' "$@"
}

# wait_for_response URL: waits until a server responds there, with any status.
wait_for_response() {
    for _ in {1..300}; do
        if [ "$(http_status "$1" || true)" != 000 ]; then return; fi
        sleep 0.1
    done
    echo "nothing answers at $1" >&2
    cat "$work"/*.log >&2
    exit 1
}

# watch_behavior CURL_ARGUMENT...: opens a watch with curl, and changes the key `lamp`. Prints "streams" if the event
# arrives while the watch is still open, and otherwise "silent", as with a proxy that buffers.
watch_behavior() {
    local out watch
    # A shared file would show the previous watch's output until curl's process has truncated it.
    out=$(mktemp -p "$work")
    curl -sN -m 20 "$@" >"$out" &
    watch=$!
    for _ in {1..100}; do
        if grep -q -e created -e watching "$out"; then break; fi
        sleep 0.1
    done
    curl -s -m 10 -X PUT -d on "http://127.0.0.1:2379/kv/lamp" >/dev/null
    for _ in {1..50}; do
        if grep -q -e '"events"' -e 'event: put' "$out"; then break; fi
        sleep 0.1
    done
    if kill "$watch" 2>/dev/null && grep -q -e '"events"' -e 'event: put' "$out"; then echo streams; else echo silent; fi
    wait "$watch" 2>/dev/null || true
}

# check_proxy NAME URL: runs all checks through one proxy. "bGFtcA==" is "lamp" in base64.
check_proxy() {
    local name=$1 url=$2 credential=(-u "tester:$secret")
    wait_for_response "$url/version"
    check "$name, without a credential" 401 "$(http_status "$url/kv/lamp")"
    check "$name, v3 without a credential" 401 "$(http_status -d '{"key":"bGFtcA=="}' "$url/v3/kv/range")"
    check "$name, with a wrong credential" 401 "$(http_status -u "tester:${secret//[0-9]/0}" "$url/kv/lamp")"
    check "$name, with a credential" 200 "$(http_status "${credential[@]}" "$url/kv/lamp")"
    check "$name, v3 with a credential" 200 "$(http_status "${credential[@]}" -d '{"key":"bGFtcA=="}' "$url/v3/kv/range")"
    check "$name, a watch" streams "$(watch_behavior "${credential[@]}" -d '{"create_request":{"key":"bGFtcA=="}}' "$url/v3/watch")"
    check "$name, server-sent events" streams "$(watch_behavior "${credential[@]}" "$url/kv/lamp?watch")"
    # This is just below Solder's request limit of 1.5 MiB, and above nginx's default limit of 1 MiB.
    head -c 1400000 /dev/zero >"$work/value"
    check "$name, a large value" 200 "$(http_status "${credential[@]}" -X PUT --data-binary "@$work/value" "$url/kv/large")"
}

is_installed_or_skip() {
    if ! command -v "$1" >/dev/null; then
        skip "$1 is not installed"
        return 1
    fi
}

"$binary" serve --data-dir "$work/data" >"$work/solder.log" 2>&1 &
running+=($!)
wait_for_response http://127.0.0.1:2379/version
curl -s -m 10 -X PUT -d off http://127.0.0.1:2379/kv/lamp
secret=$("$binary" access new tester 2>/dev/null | sed -n 's/.*access\/tester#\([0-9a-f]*\).*/\1/p')
# Without a proxy, loopback needs no credential. So a 401 below is the effect of the proxy's configuration.
check "a command on the board" 200 "$(http_status http://127.0.0.1:2379/kv/lamp)"

if is_installed_or_skip nginx; then
    {
        echo "daemon off; user root; pid $work/nginx.pid; error_log $work/nginx.log; events {}"
        echo "http { access_log off; client_body_temp_path $work/body; proxy_temp_path $work/proxy; fastcgi_temp_path $work/fastcgi;"
        echo "uwsgi_temp_path $work/uwsgi; scgi_temp_path $work/scgi; server { listen 127.0.0.1:8001;"
        manual_block nginx
        echo '} }'
    } >"$work/nginx.conf"
    nginx -c "$work/nginx.conf" 2>>"$work/nginx.log" &
    running+=($!)
    check_proxy nginx http://127.0.0.1:8001
fi
if is_installed_or_skip haproxy; then
    {
        printf 'defaults\n    mode http\n    timeout connect 5s\n    timeout client 1h\n    timeout server 10s\n'
        printf 'frontend clients\n    bind 127.0.0.1:8002\n    default_backend solder\n'
        manual_block haproxy
    } >"$work/haproxy.conf"
    haproxy -db -f "$work/haproxy.conf" >"$work/haproxy.log" 2>&1 &
    running+=($!)
    check_proxy haproxy http://127.0.0.1:8002
fi
if is_installed_or_skip caddy; then
    {
        printf '{\n    admin off\n    auto_https off\n}\nhttp://127.0.0.1:8003 {\n'
        manual_block caddyfile
        echo '}'
    } >"$work/Caddyfile"
    HOME=$work caddy run --adapter caddyfile --config "$work/Caddyfile" >"$work/caddy.log" 2>&1 &
    running+=($!)
    check_proxy caddy http://127.0.0.1:8003
fi
echo "test result: proxies. $passed passed; $failed failed"
[ "$failed" = 0 ]
