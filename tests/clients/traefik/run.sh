#!/usr/bin/env bash
# Checks that a real Traefik with `watch=true` notices every change of a service. watch.py starts both servers. They run
# in new namespaces, which have no route and end all processes at exit, so this needs root.
#
# Usage: tests/clients/traefik/run.sh BINARY | --install
#
# BINARY is the solder binary. --install only downloads Traefik.
set -euo pipefail
source "$(dirname "$0")/../common.sh" # sets `clients` (tests/clients) and `cache_home` (~/.cache)
version=3.7.1
traefik_dir=$cache_home/solder-clients/traefik-$version

[ $# -eq 1 ] || usage
conda_install "$traefik_dir" "traefik=$version"
if [ "$1" != --install ]; then
    require_root
    require_programs ip unshare python3
    exec unshare --net --pid --mount-proc --kill-child \
        python3 "$clients/traefik/watch.py" "$(realpath "$1")" "$traefik_dir/bin/traefik"
fi
