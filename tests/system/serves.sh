#!/usr/bin/env bash
# Checks that a binary serves a put and a get, and keeps the value through `kill -9`. Needs only curl, and no root.
#
# Usage: tests/system/serves.sh [EMULATOR...] BINARY
set -euo pipefail
source "$(dirname "$0")/../tools/common.sh"
[[ $# -gt 0 && $1 != -* ]] || usage
solder=("$@")
url=http://127.0.0.1:$(shuf -i 10000-29999 -n 1)
work=$(mktemp -d)
server=
trap '[ -z "$server" ] || kill -9 "$server" 2>/dev/null || true; rm -rf "$work"' EXIT

request() { curl -sf -m 30 --noproxy '*' -o /dev/null "$@"; }

start() {
    local deadline=$((SECONDS + 120))
    "${solder[@]}" serve --data-dir "$work/data" --listen-client-urls "$url" >"$work/log" 2>&1 &
    server=$!

    until request "$url/readyz"; do
        if ! kill -0 "$server" 2>/dev/null || [ "$SECONDS" -ge "$deadline" ]; then
            tail -n 20 "$work/log" >&2
            die "the server did not become ready"
        fi
        sleep 0.1
    done
}

start
request -X PUT -d 21 "$url/kv/heating" || die "the put failed"
kill -9 "$server"
wait "$server" 2>/dev/null || true

start
value=$("${solder[@]}" --endpoints "$url" --command-timeout 60s get --print-value-only heating)
[ "$value" = 21 ] || die "expected 21 after the restart, found '$value'"
kill "$server"
wait "$server"
server=
echo "ok: $* serves, and keeps its data when it is killed"
