#!/usr/bin/env bash
# Checks Solder's Consul API against a real Consul. compare.py starts both servers, sends each the requests and commands
# in calls.txt and the checks in health_checks.py, and compares the results. It runs in new namespaces, as root.
#
# Usage: tests/clients/consul/run.sh BINARY | --install
#
# BINARY is the solder binary. --install only downloads Consul.
set -euo pipefail
source "$(dirname "$0")/../common.sh" # sets `clients` (tests/clients) and `cache_home` (~/.cache)
version=1.7.3
consul_dir=$cache_home/solder-clients/consul-$version

[ $# -eq 1 ] || usage
conda_install "$consul_dir" "consul=$version"
if [ "$1" != --install ]; then
    require_root
    require_programs ip mount openssl unshare python3
    exec unshare --net --mount python3 "$clients/consul/compare.py" "$(realpath "$1")" "$consul_dir/bin/consul"
fi
