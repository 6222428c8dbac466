#!/usr/bin/env bash
# Runs a seeded gRPC stress test against a new cluster of three members. BINARY is solder or etcd.
#
# Usage: tests/clients/stress/run.sh BINARY [OPTION]... | --install | --help
#
# stress.py starts the cluster and runs the test, and --help lists its options. --install only downloads the clients.
set -euo pipefail
source "$(dirname "$0")/../common.sh"

# aetcd provides the Python stubs of etcd's API.
python_venv stress aetcd==1.0.0 grpcio==1.86.1 protobuf==7.37.1
etcd=$("$clients/../tools/get-etcd")
if [ "$*" != --install ]; then
    export GRPC_VERBOSITY=NONE GRPC_ENABLE_FORK_SUPPORT=0 PYTHONDONTWRITEBYTECODE=1
    exec "$venv/bin/python" "$clients/stress/stress.py" "$(dirname "$etcd")" "$@"
fi
