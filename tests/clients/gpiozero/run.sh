#!/usr/bin/env bash
# Runs gpiozero's real-pin tests against a pigpio server whose GPIO22 and GPIO27 are wired together.
#
# Usage: tests/clients/gpiozero/run.sh HOST PORT | --install
#
# expected.txt lists the tests that must pass: all those that need no SPI device.
#
# gpiozero is the Raspberry Pi's Python library for GPIO, and pigpio is the protocol with which it drives remote pins.
# Start the server with `solder serve --gpio simulated:GPIO22=GPIO27 --pigpio HOST:PORT`. RECORD=1 rewrites expected.txt
# from this run.
set -euo pipefail
source "$(dirname "$0")/../common.sh" # sets `clients` (tests/clients)
gpiozero=gpiozero==2.0.1.post3
expected=$clients/gpiozero/expected.txt

install_client() {
    python_venv gpiozero "$gpiozero" pigpio==1.78 importlib_metadata pytest==9.2.0
    # Only the source distribution contains the tests.
    if [ ! -d "$venv/src/tests" ]; then
        "$venv/bin/pip" download --quiet --disable-pip-version-check --no-deps --no-binary gpiozero \
            --dest "$venv/src" "$gpiozero"
        tar -xzf "$venv"/src/gpiozero-*.tar.gz -C "$venv/src" --strip-components=1
    fi
}

prepare "$@" # calls install_client, and sets `host`, `port` and the temporary directory `work`
cd "$venv/src"
export PIGPIO_ADDR=$host PIGPIO_PORT=$port GPIOZERO_TEST_LOCK=$work/lock
timeout 120 "$venv/bin/python" -m pytest -q -rA -p no:cacheprovider -c /dev/null --rootdir tests \
    tests/test_real_pins.py -k pigpio >"$work/output" 2>&1 || true
awk '$1 == "PASSED" { print $2 }' "$work/output" | sort -u >"$work/passed"
if [ -n "${RECORD:-}" ]; then
    cp "$work/passed" "$expected"
fi

total=$(wc -l <"$expected")
# These are the expected tests that did not pass.
mapfile -t missing < <(sort "$expected" | comm -23 - "$work/passed")
if [ "${#missing[@]}" -gt 0 ]; then
    printf 'BAD: %s did not pass\n' "${missing[@]}"
    tail -n 30 "$work/output"
    echo "RESULT: FAIL: $((total - ${#missing[@]})) of $total tests passed"
    exit 1
fi
echo "RESULT: PASS: $total of $total tests passed"
