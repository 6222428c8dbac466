# shellcheck shell=bash
# Functions shared by the test tools, the client runners, the system tests and CI.

cache_home=${XDG_CACHE_HOME:-$HOME/.cache}
# Debian keeps servers and file system tools here.
PATH=$PATH:/usr/sbin:/sbin

die() {
    echo "${0##*/}: $*" >&2
    exit 1
}

# Prints the comment at the top of the calling script, and exits.
usage() {
    awk 'NR > 1 { if (!sub(/^# ?/, "")) exit; print }' "$0" >&2
    exit 2
}

# skip REASON: reports a missing prerequisite. With CI=true, the script fails instead.
skip() {
    if [ "${CI:-}" = true ]; then
        die "$* (CI=true does not allow skipping)"
    fi
    echo "SKIPPED: ${0##*/}: $*"
}

# require_programs PROGRAM...: skips the whole script if a program is missing.
require_programs() {
    local program
    for program; do
        if ! command -v "$program" >/dev/null; then
            skip "$program is not installed"
            exit 0
        fi
    done
}

# Skips the whole script unless it runs as root.
require_root() {
    if [ "$(id -u)" != 0 ]; then
        skip "root is required"
        exit 0
    fi
}

as_root() {
    if [ "$(id -u)" = 0 ]; then
        "$@"
    else
        sudo "$@"
    fi
}

# with_only_loopback COMMAND...: runs a command in a new network namespace, where all ports are free. Requires root.
with_only_loopback() {
    unshare --net sh -c 'ip link set lo up && exec "$@"' sh "$@"
}

# with_lock DIR COMMAND...: runs a command while no other process has locked the directory, which is created if necessary.
# A command that fills a cache must check for a finished cache itself, and must not delete DIR.
# Child processes share the lock through descriptor 9. Close that descriptor for a process that keeps running.
with_lock() {
    mkdir -p "$1"
    {
        if ! flock --wait 5 9; then
            echo "${0##*/}: waiting for another process that has locked $1" >&2
            flock 9
        fi
        "${@:2}"
    } 9<"$1"
}

node_version_min=26

# Succeeds if Node.js is installed, and new enough. Debian's is not.
has_node() {
    [[ $(node --version 2>/dev/null) =~ ^v([0-9]+) ]] && [ "${BASH_REMATCH[1]}" -ge "$node_version_min" ]
}

# apt_install PACKAGE...: installs the Debian packages that are missing, without starting their services.
apt_install() {
    local package missing=()
    for package; do
        if [[ $(dpkg-query -W -f '${Status}' "${package%%=*}" 2>/dev/null) != *' installed' ]]; then
            missing+=("$package")
        fi
    done
    [ "${#missing[@]}" -gt 0 ] || return 0

    # apt's own lock does not cover policy-rc.d, which another run would remove during this installation.
    with_lock /var/lib/dpkg install_without_services "${missing[@]}"
}

install_without_services() {
    local policy=/usr/sbin/policy-rc.d own_policy='' status=0
    echo "installing $*" >&2
    # One unreachable source fails the update. The installation shows whether that source matters.
    as_root apt-get -qq update || echo "some package lists could not be updated" >&2
    if [ ! -e "$policy" ]; then
        # While policy-rc.d exits with 101, Debian's packages do not start their services.
        own_policy=yes
        printf '#!/bin/sh\nexit 101\n' | as_root install -m 755 /dev/stdin "$policy"
    fi
    as_root env DEBIAN_FRONTEND=noninteractive apt-get -qq -y -o DPkg::Lock::Timeout=600 \
        --no-install-recommends install "$@" >/dev/null 9<&- || status=$?
    if [ -n "$own_policy" ]; then
        as_root rm "$policy"
    fi
    return "$status"
}

# Prints "URI CODENAME LABEL" for each Debian suite that apt is configured with.
debian_suites() {
    # shellcheck disable=SC2016 # apt expands these fields
    local query=(apt-get indextargets --format '$(REPO_URI) $(CODENAME) $(LABEL)' 'Created-By: Packages' 'Origin: Debian')
    if [ -z "$("${query[@]}")" ]; then
        as_root apt-get -qq update >&2
    fi
    "${query[@]}" | sort -u
}

# Prints the URI of the Debian mirror that apt is configured with.
debian_mirror() {
    debian_suites | awk '$3 == "Debian" && !found++ { print $1 } END { exit !found }' ||
        die "apt has no Debian mirror configured"
}

debian_codename() {
    sed -n 's/^VERSION_CODENAME=//p' /etc/os-release
}

# use_suite DIR URI SUITE ARCHITECTURE...: points apt at one suite for the rest of this shell.
# The package lists go to DIR, so the state of the system's apt does not change.
use_suite() {
    local dir=$1 uri=$2 suite=$3 architectures=("${@:4}")
    mkdir -p "$dir/lists/partial" "$dir/archives/partial"
    echo "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] $uri $suite main" >"$dir/sources.list"
    cat >"$dir/apt.conf" <<END
APT::Architecture "${architectures[0]}";
APT::Architectures { $(printf '"%s"; ' "${architectures[@]}")};
Dir::State::lists "$dir/lists";
Dir::State::status "/dev/null";
Dir::Cache "$dir";
Dir::Etc::sourcelist "$dir/sources.list";
Dir::Etc::sourceparts "/dev/null";
Dir::Etc::preferencesparts "/dev/null";
Acquire::Languages "none";
Acquire::IndexTargets::deb::DEP-11::DefaultEnabled "false";
Acquire::Retries "3";
APT::Sandbox::User "root";
END
    export APT_CONFIG=$dir/apt.conf
    apt-get -qq --error-on=any update
}

# python_venv NAME REQUIREMENT...: creates a virtual environment in the cache, and sets `venv` to its path.
# The environment is reused until the requirements change.
python_venv() {
    venv=$cache_home/solder-venvs/$1
    with_lock "${venv%/*}" create_venv "${@:2}"
}

create_venv() {
    [ "$(cat "$venv/.ready" 2>/dev/null)" != "$*" ] || return 0
    rm -rf "$venv"
    "${PYTHON:-python3}" -m venv "$venv" &&
        "$venv/bin/pip" install --quiet --no-compile --disable-pip-version-check "$@" &&
        echo "$*" >"$venv/.ready"
}

# For the first process of a PID namespace: kills all others, so that none creates a file while the script deletes their files.
kill_namespace_processes() {
    [ $$ = 1 ] || return 0
    kill -KILL -1 2>/dev/null || true
    wait 2>/dev/null
}
