#!/usr/bin/env bash
# Runs a seeded gRPC stress test against a new cluster of three members. BINARY is solder or etcd.
#
# Usage: tests/clients/stress/run.sh BINARY [OPTION]... | --install | --help
#
# This script downloads the clients: grpcio, and etcd's programs for their Go client. stress.py then starts the cluster,
# and overloads it during leader changes. No acknowledged write may be lost or applied twice, no watch may miss an event,
# and no member may exit. --install stops after the download. --help lists the options of stress.py.
set -euo pipefail
source "$(dirname "$0")/../common.sh" # sets `clients` (tests/clients)

# aetcd provides the Python stubs of etcd's API.
python_venv stress aetcd==1.0.0 grpcio==1.86.1 protobuf==7.37.1 # sets `venv`
etcd=$("$clients/../tools/get-etcd")
if [ "$*" != --install ]; then
    export GRPC_VERBOSITY=NONE GRPC_ENABLE_FORK_SUPPORT=0 PYTHONDONTWRITEBYTECODE=1 PYTHONPATH=$clients/../tools
    exec "$venv/bin/python" "$clients/stress/stress.py" "$(dirname "$etcd")" "$@"
fi
