#!/usr/bin/env bash
# Runs a job on a real Nomad that uses Solder in place of Consul. lifecycle.py starts both servers. They run in new
# namespaces, which have no route and end all processes at exit, so this needs root.
#
# Usage: tests/clients/nomad/run.sh BINARY | --install
#
# BINARY is the solder binary. --install only downloads Nomad.
set -euo pipefail
source "$(dirname "$0")/../common.sh" # sets `clients` (tests/clients) and `cache_home` (~/.cache)
version=1.11.3
nomad_dir=$cache_home/solder-clients/nomad-$version

[ $# -eq 1 ] || usage
conda_install "$nomad_dir" "nomad=$version"
if [ "$1" != --install ]; then
    require_root
    require_programs dig ip unshare python3
    exec unshare --net --pid --mount-proc --kill-child \
        python3 "$clients/nomad/lifecycle.py" "$(realpath "$1")" "$nomad_dir/bin/nomad"
fi
