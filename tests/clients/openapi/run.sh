#!/usr/bin/env bash
# Generates a client from the server's /openapi.json with openapi-python-client, and runs generated_calls.py with it.
#
# Usage: tests/clients/openapi/run.sh BINARY | --install
#
# Requires root, because the server runs in a new network namespace. --install only installs the generator.
set -euo pipefail
source "$(dirname "$0")/../common.sh" # sets `clients` (tests/clients)
url=http://127.0.0.1:2379

[ $# -eq 1 ] || usage
python_venv openapi openapi-python-client==0.29.1 # sets `venv`
[ "$1" != --install ] || exit 0
binary=$(realpath "$1")

# The script runs itself again in a new network namespace.
if [ -z "${OPENAPI_NAMESPACE:-}" ]; then
    require_root
    require_programs curl ip unshare
    OPENAPI_NAMESPACE=yes exec unshare --net "$0" "$@"
fi
ip link set lo up
# A board issues access tokens only if it has an address besides the loopback address.
ip link add lan type veth peer name switch
ip address add 192.168.1.21/24 dev lan
ip link set lan up
ip link set switch up
unset {http,https,all}_proxy {HTTP,HTTPS,ALL}_PROXY

work=$(mktemp -d)
cd "$work"
cat >solder.toml <<'END'
[devices.lamp]
line = "GPIO17"
direction = "output"

[devices.dimmer]
command = "/bin/true"

[devices.target]
virtual = true
min = 5
max = 30
unit = "°C"
END
"$binary" serve --name kitchen --gpio simulated --config-file solder.toml --no-mdns --max-connections 16 2>server.log &
server=$!
trap 'kill "$server"; wait; rm -rf "$work"' EXIT

is_ready() { curl -sf "$url/readyz" "$url/devices/kitchen/lamp" --fail-early >/dev/null; }
for _ in {1..300}; do
    ! is_ready || break
    sleep 0.1
done
is_ready || die "the server did not start: $(cat server.log)"
"$binary" --endpoints "$url" access new guest --device kitchen/lamp --token-file token >access.log 2>&1 || die "$(cat access.log)"

# The generator formats its output with the ruff in its virtual environment.
PATH=$venv/bin:$PATH openapi-python-client generate --url "$url/openapi.json" --output-path solder_api --meta none \
    --fail-on-warning
PYTHONPATH=$work timeout "${CLIENTS_TIMEOUT:-300}" "$venv/bin/python" -B "$clients/openapi/generated_calls.py"
