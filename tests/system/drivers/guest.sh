#!/usr/bin/env bash
# Runs inside the machine that drivers.sh starts. Installs the package, and runs the tests.
#
# The working directory holds the files of tests/system/drivers, solder.deb, and `selected-tests`, a line of test names
# that is empty to select all. A test is a function test_NAME in chips.sh or reloads.sh. Each test runs in a subshell,
# after `reset_machine` has stopped Solder and removed its data and the simulated I2C chips.
set -euo pipefail
if [ ! -d /sys/module/i2c_stub ] || [ ! -f selected-tests ]; then
    echo "guest.sh: this script changes the system. Run tests/system/drivers.sh instead." >&2
    exit 2
fi

source support.sh
source chips.sh
source reloads.sh

read -ra tests <selected-tests
if [ "${#tests[@]}" -eq 0 ]; then
    mapfile -t tests < <(compgen -A function test_ | sed 's/^test_//')
fi

echo "Linux $(uname -r)"
dpkg --force-unsafe-io --install solder.deb >/dev/null

failed=0
# Bash ignores errexit inside a condition, so read each test's exit status afterwards.
set +e
for name in "${tests[@]}"; do
    started=$SECONDS
    (
        set -e
        reset_machine
        "test_$name"
    )
    status=$?

    if [ "$status" -eq 0 ]; then
        echo "test $name ... ok ($((SECONDS - started)) s)"
    else
        echo "test $name ... FAILED"
        solder gpio list
        journalctl --unit solder --no-pager --output cat --lines 15
        failed=$((failed + 1))
    fi
done

result=ok
[ "$failed" -eq 0 ] || result=FAILED
echo "test result: $result. $((${#tests[@]} - failed)) passed; $failed failed"
[ "$failed" -eq 0 ]
