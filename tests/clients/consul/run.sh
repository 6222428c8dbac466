#!/usr/bin/env bash
# Checks Solder's Consul API against a real Consul. compare.py starts both servers, sends each the requests and commands
# in calls.txt, and compares the results. The servers run in a new network namespace, so this needs root.
#
# Usage: tests/clients/consul/run.sh BINARY | --install
#
# BINARY is the solder binary. --install only downloads Consul.
set -euo pipefail
source "$(dirname "$0")/../common.sh" # sets `clients` (tests/clients) and `cache_home` (~/.cache)
version=1.7.3
consul_dir=$cache_home/solder-clients/consul-$version

# Debian has no Consul, so it comes from conda-forge.
install_client() {
    [ ! -f "$consul_dir/.ready" ] || return 0
    rm -rf "$consul_dir"
    if command -v micromamba >/dev/null; then
        micromamba create --yes --quiet --prefix "$consul_dir" --channel conda-forge "consul=$version" >/dev/null
    else
        python_venv rattler py-rattler==0.28.0 # sets `venv`
        "$venv/bin/python" "$clients/kubernetes/conda_install.py" "$consul_dir" "consul=$version"
    fi
    touch "$consul_dir/.ready"
}

[ $# -eq 1 ] || usage
install_client
if [ "$1" != --install ]; then
    require_root
    require_programs ip unshare python3
    exec unshare --net python3 "$clients/consul/compare.py" "$(realpath "$1")" "$consul_dir/bin/consul"
fi
