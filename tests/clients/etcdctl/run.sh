#!/usr/bin/env bash
# Runs the etcdctl commands in calls.txt against a single-member server, and compares the output with etcd's.
#
# Usage: tests/clients/etcdctl/run.sh HOST PORT | --install
#
# The server at HOST:PORT must already run, with an empty store. --install only downloads etcdctl. To update
# expected.txt, run the script against etcd with RECORD=1.
set -euo pipefail
source "$(dirname "$0")/../common.sh" # sets `clients` (tests/clients)

# get-etcd prints the path of an etcd binary, which has etcdctl next to it.
install_client() {
    etcd=$("$clients/../tools/get-etcd")
}

prepare "$@" # calls install_client, and sets `host` and `port`
python3 "$clients/etcdctl/calls.py" "$(dirname "$etcd")" "$host:$port"
