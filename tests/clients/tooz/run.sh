#!/usr/bin/env bash
# Runs the coordination tests of tooz through its etcd3gw driver: groups, heartbeats, locks, elections, partitioning.
#
# Usage: tests/clients/tooz/run.sh HOST PORT | --install
#
# tooz is OpenStack's coordination library, and its etcd3gw driver uses etcd's JSON gateway. The server at HOST:PORT
# must already run, with an empty store. --install only installs the client. expected.txt lists the tests that must
# pass.
set -euo pipefail
source "$(dirname "$0")/../common.sh" # sets `clients` (tests/clients)

install_client() {
    # The test module imports tooz's other drivers, which need sysv_ipc, pymemcache and redis.
    python_venv tooz tooz==9.1.0 etcd3gw==2.7.0 requests==2.34.2 urllib3==2.8.0 sysv_ipc==1.2.0 pymemcache==4.0.0 \
        redis==8.1.0 fixtures==4.3.2 testtools==2.9.1 ddt==1.7.2 oslo.utils==10.2.0 pytest==9.2.0 pytest-timeout==2.4.0
}

prepare "$@" # calls install_client, and sets `host`, `port` and the temporary directory `work`
require_server
cd "$work"
export TOOZ_TEST_URL=etcd3+http://$host:$port

# With TOOZ_TEST_URL set, the IPC and File classes only repeat TestPartitioner. check.py decides the result.
timeout "${CLIENTS_TIMEOUT:-600}" "$venv/bin/python" -m pytest -q -p no:cacheprovider \
    --timeout=120 --timeout-method=signal --junitxml=junit.xml \
    -k 'TestAPI or (TestPartitioner and not IPC and not File)' \
    --pyargs tooz.tests.test_coordination tooz.tests.test_partitioner || true
python3 "$clients/check.py" junit.xml "$clients/tooz/expected.txt"
