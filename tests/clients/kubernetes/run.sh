#!/usr/bin/env bash
# Runs a Kubernetes control plane on a new store, and compares its behavior with that on etcd.
#
# Usage: tests/clients/kubernetes/run.sh HOST PORT [OPTION]... | --install | --help
#
# The store is a Solder or etcd server that already runs at HOST:PORT. cluster.py runs the test, and --help lists its
# options. --install only downloads Kubernetes.
set -euo pipefail
source "$(dirname "$0")/../common.sh"
version=1.34.3
prefix=$cache_home/solder-clients/kubernetes-$version

# Debian has no Kubernetes server, so the programs come from conda-forge (600 MB).
install_client() {
    local packages=("kubernetes-server=$version" "kubernetes-client=$version")
    [ ! -f "$prefix/.ready" ] || return 0
    rm -rf "$prefix"
    if command -v micromamba >/dev/null; then
        micromamba create --yes --quiet --prefix "$prefix" --channel conda-forge "${packages[@]}" >/dev/null
    else
        python_venv rattler py-rattler==0.28.0
        "$venv/bin/python" "$clients/kubernetes/conda_install.py" "$prefix" "${packages[@]}"
    fi
    touch "$prefix/.ready"
}

install_client
if [ "$*" != --install ]; then
    exec python3 "$clients/kubernetes/cluster.py" "$prefix/bin" "$@"
fi
