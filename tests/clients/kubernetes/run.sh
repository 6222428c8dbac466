#!/usr/bin/env bash
# Checks that Kubernetes behaves the same on Solder as on etcd.
#
# Usage: tests/clients/kubernetes/run.sh HOST PORT [OPTION]... | --install | --help
#
# A Solder or etcd server must already run at HOST:PORT, with no keys from an earlier run.
#
# This script downloads Kubernetes, unless it is cached, and then runs cluster.py. That program starts a control plane
# that keeps its data in the server, and runs a fixed list of kubectl commands and API requests. The test fails if a
# result differs from expected.txt, which was recorded with etcd, or if a Kubernetes process exits unexpectedly.
#
# --install stops after the download. --help lists the options of cluster.py, which add checks such as server restarts.
set -euo pipefail
source "$(dirname "$0")/../common.sh" # sets `clients` (tests/clients) and `cache_home` (~/.cache)
version=1.34.3
kubernetes_dir=$cache_home/solder-clients/kubernetes-$version

# Debian has no Kubernetes server, so the programs come from conda-forge (600 MB).
conda_install "$kubernetes_dir" "kubernetes-server=$version" "kubernetes-client=$version"
if [ "$*" != --install ]; then
    exec python3 "$clients/kubernetes/cluster.py" "$kubernetes_dir/bin" "$@"
fi
