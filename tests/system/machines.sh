# shellcheck shell=bash
# Helpers for scripts that run commands on Debian machines. The script sets `boards` to the machines whose logs a failure prints.
#
# A machine is a container with systemd, which tests/tools/debian-host runs. Source this file from the repository's
# root, after tests/tools/common.sh.
host=tests/tools/debian-host
boards=()

say() { printf '%4ds  %s\n' "$SECONDS" "$*"; }
# fail MESSAGE: prints the message and Solder's log on each machine in `boards`, and exits.
fail() {
    say "FAILED: $*"
    for board in "${boards[@]}"; do
        echo "== $board"
        "$host" exec "$board" -- journalctl -u solder --no-pager -n 30 || true
    done
    exit 1
}

# on MACHINE COMMAND...: runs a command as root on a machine.
on() {
    local machine=$1
    shift
    "$host" exec "$machine" -- "$@"
}

# expect TEXT MACHINE COMMAND...: the command must succeed, and its output or error output must contain the text.
expect() {
    local text=$1 output
    shift
    output=$(on "$@" 2>&1) || fail "$*: $output"
    [[ $output == *"$text"* ]] || fail "$*: no \"$text\" in: $output"
    say "${*:2}"
}

# soon TEXT MACHINE COMMAND...: repeats a command until it prints the text, for up to 90 seconds. The command's exit
# status is ignored.
soon() {
    local text=$1 started_at=$SECONDS
    shift
    until [[ $(on "$@" 2>&1) == *"$text"* ]]; do
        [ "$((SECONDS - started_at))" -lt 90 ] || fail "$*: no \"$text\" within 90 s"
        sleep 0.3
    done
    say "${*:2}: after $((SECONDS - started_at)) s"
}

# install_solder MACHINE: installs /root/solder.deb, which the script has copied there. This also starts the service.
install_solder() { on "$1" apt-get install -qy /root/solder.deb >/dev/null 2>&1 || fail "cannot install Solder on $1"; }

# install_from_debian MACHINE PACKAGE...: installs Debian's packages. Machines have no internet access, so the host downloads them.
install_from_debian() {
    local machine=$1 root
    shift
    root=${DEBIAN_HOST_DIR:-${cache_home:?}/debian-host}/$machine
    mkdir -p "$root/root/debs/partial"
    apt-get -qq -y -o Dir::State::status="$root/var/lib/dpkg/status" -o Dir::Cache::archives="$root/root/debs" \
        -o Dir::Cache::pkgcache= -o APT::Sandbox::User=root --download-only --no-install-recommends install "$@"
    on "$machine" sh -c 'DEBIAN_FRONTEND=noninteractive apt-get -qy -o Dir::Cache::archives=/root/debs --no-install-recommends \
        -o DPkg::Options::=--force-unsafe-io install /root/debs/*.deb && rm -r /root/debs' >"$root/root/apt.log" 2>&1 ||
        fail "cannot install $* on $machine: $(tail "$root/root/apt.log")"
}
