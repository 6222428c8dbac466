#!/usr/bin/env bash
# Sends the calls in calls.txt to Solder and to Consul, and compares the results.
# Both servers run in a new network namespace, so this needs root.
#
# Usage: tests/clients/consul/run.sh BINARY | --install
set -euo pipefail
source "$(dirname "$0")/../common.sh"
version=1.7.3
prefix=$cache_home/solder-clients/consul-$version

# Debian has no Consul, so it comes from conda-forge.
install_client() {
    [ ! -f "$prefix/.ready" ] || return 0
    rm -rf "$prefix"
    if command -v micromamba >/dev/null; then
        micromamba create --yes --quiet --prefix "$prefix" --channel conda-forge "consul=$version" >/dev/null
    else
        python_venv rattler py-rattler==0.28.0
        "$venv/bin/python" "$clients/kubernetes/conda_install.py" "$prefix" "consul=$version"
    fi
    touch "$prefix/.ready"
}

[ $# -eq 1 ] || usage
install_client
if [ "$1" != --install ]; then
    require_root
    require_programs ip unshare python3
    exec unshare --net python3 "$clients/consul/compare.py" "$(realpath "$1")" "$prefix/bin/consul"
fi
