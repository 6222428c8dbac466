#!/usr/bin/env bash
# Runs the functional tests of etcd3gw, OpenStack's client for etcd's JSON gateway.
#
# Usage: tests/clients/etcd3gw/run.sh HOST PORT | --install
#
# The server at HOST:PORT must already run, with an empty store. --install only installs the client. expected.txt lists
# the tests that must pass.
set -euo pipefail
source "$(dirname "$0")/../common.sh" # sets `clients` (tests/clients)

install_client() {
    python_venv etcd3gw etcd3gw==2.7.0 requests==2.34.2 urllib3==2.8.0 oslotest==6.1.1 testtools==2.9.1 \
        pytest==9.2.0 pytest-timeout==2.4.0
}

prepare "$@" # calls install_client, and sets `host`, `port` and the temporary directory `work`
require_server
cd "$work"

# The suite reads the port from the environment, but always connects to localhost. This plugin changes the default host.
cat >endpoint_plugin.py <<'END'
import os

from etcd3gw.client import Etcd3Client

init = Etcd3Client.__init__
init.__defaults__ = (os.environ["ENDPOINT_HOST"], *init.__defaults__[1:])
END
export ENDPOINT_HOST=$host TOOZ_TEST_HTTP_URL=http://$host:$port TOOZ_TEST_ETCD_PORT=$port PYTHONPATH=$work

# check.py decides the result.
timeout "${CLIENTS_TIMEOUT:-300}" "$venv/bin/python" -m pytest -q -p endpoint_plugin -p no:cacheprovider \
    --timeout=60 --timeout-method=signal --junitxml=junit.xml --pyargs etcd3gw.tests.test_etcd3gw || true
python3 "$clients/check.py" junit.xml "$clients/etcd3gw/expected.txt"
