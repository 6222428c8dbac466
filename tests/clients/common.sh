# shellcheck shell=bash
# Sourced by each run.sh, which defines `install_client` and then calls `prepare "$@"`.
#
# Each directory in tests/clients has a run.sh that tests a server with another project's client. `install_client`
# downloads that client into the cache, and must do nothing if the client is already there. The runners that start their
# own servers do not call `prepare`.

clients=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
# shellcheck source=tests/tools/common.sh
source "$clients/../tools/common.sh"

# prepare --install | HOST PORT: installs the client. With --install, the script then exits.
# Otherwise this sets `host`, `port` and `work`, a temporary directory.
# shellcheck disable=SC2034 # the calling script uses the variables
prepare() {
    if [ "$*" = --install ]; then
        install_client
        exit
    fi
    [ $# -eq 2 ] || usage
    host=$1
    port=$2
    install_client
    work=$(mktemp -d)
    trap 'rm -rf "$work"' EXIT
}

# conda_install DIRECTORY PACKAGE...: installs programs that Debian lacks from conda-forge, unless they are there.
conda_install() { with_lock "${1%/*}" create_conda_environment "$@"; }

create_conda_environment() {
    local directory=$1
    shift
    [ ! -f "$directory/.ready" ] || return 0
    rm -rf "$directory"
    if command -v micromamba >/dev/null; then
        micromamba create --yes --quiet --prefix "$directory" --channel conda-forge "$@" >/dev/null
    else
        python_venv rattler py-rattler==0.28.0 # sets `venv`
        "$venv/bin/python" "$clients/kubernetes/conda_install.py" "$directory" "$@"
    fi
    touch "$directory/.ready"
}

# The Python suites skip their tests when no server responds, so check for a server first.
require_server() {
    local version
    version=$(curl -sSf -m 5 --noproxy '*' "http://$host:$port/version") || die "no server responds at $host:$port"
    echo "endpoint: $host:$port $version"
}
