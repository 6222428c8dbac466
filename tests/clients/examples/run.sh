#!/usr/bin/env bash
# Runs the programs in docs/use/clients.md against a new server, and compares their output with the page.
#
# Each program finds keys that are older than a compaction and a restart. A program that keeps running must also recover from a
# restart, and from changes that were compacted while it was disconnected.
#
# Usage: tests/clients/examples/run.sh BINARY [LANGUAGE]... | --install
#
# The default languages are python, node and micropython. Go runs only if you name it, because its first run compiles
# etcd's client, which takes minutes.
#
# Requires root. The server runs in a new network namespace, so that the programs can use the addresses on the page.
set -euo pipefail
# From common.sh: `$clients` is tests/clients, and `$cache_home` is the user's cache directory. `python_venv` creates a
# cached virtual environment, and sets `$venv` to its path. `use_suite` points apt at one Debian release, in this shell only.
source "$(dirname "$0")/../common.sh"
page=$clients/../../docs/use/clients.md
address=192.168.1.21
go_dir=$cache_home/solder-clients/go-1.24
node_dir=$cache_home/solder-clients/node-etcd3-1.1.2-eventsource-5.1.9
micropython_dir=$cache_home/solder-clients/micropython-1.29.0

install_python() { python_venv examples etcd3gw==2.7.0 openapi-python-client==0.29.1; }

# go_build ARGUMENT...: runs `go build` on the unpacked Debian sources. Compiling without optimization is faster.
go_build() {
    GO111MODULE=off GOFLAGS='' CGO_ENABLED=0 GOPATH=$go_dir/usr/share/gocode GOCACHE=$go_dir/cache \
        "$go_dir/usr/lib/go-1.24/bin/go" build -gcflags='all=-N -l -dwarf=false' -ldflags='-s -w' "$@"
}

# Debian 12 has only etcd 3.4, so Go and the client's sources come from Debian 13. The list omits what only etcd's server imports.
install_go() (
    [ ! -f "$go_dir/.ready" ] || return 0
    rm -rf "$go_dir"
    use_suite "$go_dir/apt" "$(debian_mirror)" trixie "$(dpkg --print-architecture)"
    cd "$go_dir/apt"
    apt-get -qq download golang-1.24-{go,src} golang-etcd-server-dev golang-google-{genproto,grpc,protobuf}-dev \
        golang-github-{coreos-go-semver,coreos-go-systemd,gogo-protobuf,golang-protobuf-1-5,grpc-ecosystem-grpc-gateway}-dev \
        golang-go.uber-{atomic,multierr,zap}-dev golang-golang-x-{net,sys,text}-dev
    for package in ./*.deb; do
        dpkg -x "$package" "$go_dir"
    done
    cd "$go_dir"
    rm -r apt
    # Without modules, Go expects the major version to be a directory.
    ln -s . usr/share/gocode/src/go.etcd.io/etcd/client/pkg/v3
    go_build go.etcd.io/etcd/client/v3 go.etcd.io/etcd/client/pkg/v3/transport
    touch .ready
)

install_node() {
    has_node || die "the examples for Node.js need version $node_version_min or newer"
    [ ! -f "$node_dir/.ready" ] || return 0
    npm install --prefix "$node_dir" --loglevel=error --ignore-scripts --no-audit --no-fund etcd3@1.1.2 eventsource@5.1.9 >/dev/null
    touch "$node_dir/.ready"
}

# Debian 12 has no MicroPython, so it comes from conda-forge.
install_micropython() {
    [ ! -f "$micropython_dir/.ready" ] || return 0
    rm -rf "$micropython_dir"
    if command -v micromamba >/dev/null; then
        micromamba create --yes --quiet --prefix "$micropython_dir" --channel conda-forge micropython=1.29.0 >/dev/null
    else
        python_venv rattler py-rattler==0.28.0
        "$venv/bin/python" "$clients/kubernetes/conda_install.py" "$micropython_dir" micropython=1.29.0
    fi
    touch "$micropython_dir/.ready"
}

# Writes each program to the file that its first line names, and the text block after it to FILE.expected. Prints the file names.
extract_programs() {
    awk '
        /^```(sh|python|go|js)$/ { getline; if (NF == 2 && $1 ~ /^(#|\/\/)$/) { program = file = $2; print program } }
        /^```text$/ && program { file = program ".expected"; program = ""; next }
        /^```$/ { file = "" }
        file { print >file }
    ' "$page"
}

# language_of FILE: prints the language of an extracted program.
language_of() {
    case $1 in
        micro.py) echo micropython ;;
        *.py) echo python ;;
        *.go) echo go ;;
        *.mjs) echo node ;;
        *) die "a program in the manual does not start with a comment that names its file: $1" ;;
    esac
}

generate_client() {
    PATH=$venv/bin:$PATH openapi-python-client generate --url http://127.0.0.1:2379/openapi.json --output-path solder_api \
        --meta none >/dev/null
}

# prepare_program FILE: builds the program, and sets `command`.
prepare_program() {
    case $(language_of "$1") in
        python)
            install_python
            [ "$1" != generated.py ] || generate_client
            command=("$venv/bin/python" -u "$1")
            ;;
        go)
            go_build -o program "$1"
            command=(./program)
            ;;
        node)
            ln -sfn "$node_dir/node_modules" node_modules
            command=(node "$1")
            ;;
        micropython) command=("$micropython_dir/bin/micropython" "$1") ;;
    esac
}

solder() { "$binary" --endpoints 127.0.0.1:2379 "$@"; }

# eventually COMMAND...: repeats the command until it succeeds, for at least 30 seconds.
eventually() {
    for _ in {1..300}; do
        ! "$@" >/dev/null 2>&1 || return 0
        sleep 0.1
    done
    echo "timed out: $*"
    "$@"
}

start_server() {
    "$binary" serve --name kitchen --gpio simulated --config-file solder.toml --no-mdns 2>>server.log &
    server=$!
    eventually curl -sf http://127.0.0.1:2379/readyz || die "the server did not start: $(cat server.log)"
}

stop_server() {
    [ -n "$server" ] || return 0
    kill "$server"
    wait "$server" || true
    server=''
}

# Sets up the board `kitchen` with the lamp and the service of the tutorial, and creates the token `app` as the manual describes.
set_up_board() {
    ip link set lo up
    ip link add lan type veth peer name switch
    ip address add "$address/24" dev lan
    ip link set lan up
    ip link set switch up
    printf '127.0.0.1 localhost\n%s kitchen.local\n' "$address" >hosts
    mount --bind hosts /etc/hosts
    printf '[devices.lamp]\nline = "GPIO17"\ndirection = "output"\n' >solder.toml
    start_server
    solder service add web --port 80 --check off >/dev/null
    solder access new app --token-file token --ca-file ca.crt >access.log 2>&1 || die "$(cat access.log)"
    SECRET=$(cut -d. -f2 token)
    export SECRET
}

# Removes the history of all earlier changes.
compact() {
    local revision
    solder put other 1 >/dev/null
    revision=$(solder put other 2 -w json | grep -oP '"revision":"?\K\d+')
    solder compaction "$revision" >/dev/null
}

store_old_keys() {
    solder put heating/attic 15 >/dev/null
    solder put heating/hall 21 >/dev/null
    compact
    stop_server
    start_server
    eventually curl -sf http://127.0.0.1:2379/devices/kitchen/lamp || die "the lamp is missing"
    eventually solder service resolve web || die "the service is missing"
}

# Runs `command` in the background, in a process group of its own.
start_program() {
    # The redirection happens in the background, so the previous program's output could still be read.
    rm -f output
    setsid "${command[@]}" >output 2>errors &
    running=$!
}

stop_program() {
    [ -n "$running" ] || return 0
    kill -KILL -- "-$running" 2>/dev/null || true
    wait "$running" 2>/dev/null || true
    running=''
}

last_line_is() { [ "$(tail -n 1 output)" = "$1" ]; }

is_unregistered() { [ "$(curl -s -o /dev/null -w '%{http_code}' "http://127.0.0.1:2379/services/$1")" = 404 ]; }

# check_follower FILE: the program prints the old value, a change, and the changes that it could not see.
check_follower() {
    local after_outage
    after_outage=$(tail -n 1 "$1.expected" | sed 's|heating/attic,15 ||; s/19/17/')
    start_program
    eventually test -s output || return
    solder put heating/hall 19 >/dev/null
    eventually diff -u "$1.expected" output || return

    # The program is frozen, so that it cannot reconnect before the compaction.
    kill -STOP -- "-$running"
    stop_server
    start_server
    solder put heating/hall 17 >/dev/null
    solder del heating/attic >/dev/null
    compact
    kill -CONT -- "-$running"
    eventually last_line_is "$after_outage"
}

# check_registration FILE: the service is listed as long as the program runs, also after a restart.
check_registration() {
    start_program
    eventually diff -u "$1.expected" output || return
    eventually solder service resolve shop || return

    compact
    stop_server
    start_server
    eventually solder service resolve shop || return

    stop_program
    eventually is_unregistered shop
}

check_program() {
    case $1 in
        follow.py | settings.mjs | micro.py) check_follower "$1" ;;
        register.py) check_registration "$1" ;;
        *) timeout 60 "${command[@]}" 2>errors | diff -u "$1.expected" - ;;
    esac
}

# Starts the server, and runs each program in one of the selected `languages`. Exits with 1 if any output differs.
run_programs() {
    local programs program language passed=0 total=0
    work=$(mktemp -d)
    server='' running=''
    trap 'stop_program; stop_server; rm -rf "$work"' EXIT
    cd "$work"
    # Proxy and CA settings would override what the programs specify.
    unset {http,https,all,grpc}_proxy {HTTP,HTTPS,ALL}_PROXY REQUESTS_CA_BUNDLE CURL_CA_BUNDLE
    set_up_board
    mapfile -t programs < <(extract_programs)
    for program in "${programs[@]}"; do
        language=$(language_of "$program")
        [[ " ${languages[*]} " == *" $language "* ]] || continue
        prepare_program "$program"
        total=$((total + 1))
        store_old_keys
        if check_program "$program"; then
            echo "passed: $program"
            passed=$((passed + 1))
        else
            echo "BAD: $program"
            cat errors
        fi
        stop_program
    done
    if [ "$total" -eq 0 ] || [ "$passed" -lt "$total" ]; then
        echo "RESULT: FAIL: $passed of $total examples passed"
        exit 1
    fi
    echo "RESULT: PASS: $passed of $total examples passed"
}

[[ $# -ge 1 && ($1 != -* || $* == --install) ]] || usage
languages=("${@:2}")
[ $# -gt 1 ] || languages=(python node micropython)
for language in "${languages[@]}"; do
    case $language in
        python | go | node | micropython) "install_$language" ;;
        *) usage ;;
    esac
done
[ "$1" != --install ] || exit 0

# The script runs itself again in new network and mount namespaces.
if [ -z "${EXAMPLES_NAMESPACE:-}" ]; then
    require_root
    require_programs curl ip mount setsid unshare
    EXAMPLES_NAMESPACE=yes exec unshare --net --mount "$0" "$@"
fi
binary=$(realpath "$1")
run_programs
