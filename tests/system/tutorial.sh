#!/usr/bin/env bash
# Runs the commands in docs/getting-started.md on three clean Debian machines, and compares their output with the page.
#
# Usage: tests/system/tutorial.sh PACKAGE.deb
#
# Requires root. The machines are containers run by tests/tools/debian-host. TRACE=1 prints the output of each command.
#
# The page's reader first writes SD cards and copies the package from a PC. Instead, the script creates the user `pi` and
# copies the package to /tmp. It then runs every command in the page's shell-session blocks as that user, in a terminal,
# on the machine that the prompt names. In the page's output, `...` matches any text. If the page shows no output, the
# command only has to succeed.
set -euo pipefail
source "$(dirname "$0")/../tools/common.sh"
[[ $# -eq 1 && $1 != -* ]] || usage
package=$(realpath -e "$1")
cd "$(dirname "$0")/../.."
require_root
# Sets `host` to tests/tools/debian-host.
source tests/system/machines.sh
boards=(kitchen hall attic)
page=docs/getting-started.md
# `run_step` saves the URLs that `solder invite` and `solder access new` print, and counts the commands.
invite_url='' login_link='' passed=0

# The LAN has no route to a Debian mirror, so each machine gets a local mirror with the packages that the tutorial needs.
create_mirror() (
    # From common.sh: points apt at the host's Debian release for this subshell, with its own package lists.
    use_suite "$work/apt" "$(debian_mirror)" "$(debian_codename)" "$(dpkg --print-architecture)"
    mkdir "$work/mirror"
    cd "$work/mirror"
    apt-get -qq download sudo nginx nginx-common
    dpkg-scanpackages . >Packages 2>/dev/null
)

# prepare_machine NAME ID: boots a machine at 10.88.0.ID, with the user `pi`, the local mirror and the package file.
prepare_machine() {
    local file
    "$host" up "$1" "$2" >/dev/null
    for file in "$work"/mirror/*; do
        "$host" push "$1" "$file" "/srv/mirror/${file##*/}"
    done
    # The machine's /tmp is a tmpfs, which `push` cannot reach.
    on "$1" sh -c "cat >'/tmp/${package##*/}'" <"$package"
    on "$1" sh -e >/dev/null <<'END'
echo 'deb [trusted=yes] file:/srv/mirror ./' >/etc/apt/sources.list
dpkg -i /srv/mirror/sudo_*.deb
useradd --create-home --shell /bin/bash pi
echo 'pi ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers.d/pi
END
}

# type_command MACHINE COMMAND: runs the command as `pi`, in a terminal that `script` provides. Prints what the terminal
# shows, without colors and carriage returns. The machines are at 10.88.0.N, but the page shows 192.168.1.N, so the
# addresses are rewritten too.
type_command() {
    local input=''
    # `solder join` prompts for the URL that the last `solder invite` has printed.
    [[ $2 != *'solder join'* ]] || input=$invite_url$'\n'
    printf %s "$input" | on "$1" timeout 120 runuser -u pi -- env -C /home/pi SHELL=/bin/bash TERM=xterm script -qec "$2" /dev/null |
        sed -E 's/\x1b\[[0-9;?]*[a-zA-Z]//g; s/\r//g; s/10\.88\.0\./192.168.1./g'
}

# Column widths depend on the other rows, so the number of spaces is ignored.
normalize() { sed -E 's/ +/ /g; s/ $//' <<<"$1"; }

# matches OUTPUT EXPECTED: compares them as a glob in which only `...` is a wildcard. An empty EXPECTED always matches.
matches() {
    local pattern
    # Escape the characters that are special in a glob, and then turn `...` into `*`.
    pattern=$(normalize "$2" | sed 's/[][\\*?()]/\\&/g; s/\.\.\./*/g')
    # shellcheck disable=SC2053 # the right side is a pattern
    [[ -z $2 || $(normalize "$1") == $pattern ]]
}

# Where the page tells the reader to wait, the next command is one of these. They change nothing, so they can be repeated.
may_repeat() { [[ $1 =~ ^(solder\ status|solder\ service\ resolve|curl) ]]; }

# run_step MACHINE COMMAND EXPECTED: runs one command of the page, and remembers any URL that a later step needs.
run_step() {
    local output status deadline=$((SECONDS + 60))
    while true; do
        status=0
        output=$(type_command "$1" "$2") || status=$?
        # `solder status` exits with 1 when it reports a warning. That counts as success if the page shows a warning
        # too.
        [[ $status != 1 || $3 != *'warning ['* ]] || status=0
        if [ "$status" -eq 0 ] && matches "$output" "$3"; then
            break
        fi
        if ! may_repeat "$2" || [ "$SECONDS" -ge "$deadline" ]; then
            fail "$1\$ $2"$'\n'"exited with $status and printed:"$'\n'"$output"$'\n'"The page shows:"$'\n'"$3"
        fi
        sleep 0.5
    done
    # Later steps connect to the saved URLs, so restore the real addresses.
    output=${output//192.168.1./10.88.0.}
    case $2 in
        'solder invite') invite_url=$(grep -om 1 'https://[^ ]*/join/[^ ]*' <<<"$output") ;;
        'solder access new'*) login_link=$(grep -om 1 'https://[^ ]*/#[^ ]*' <<<"$output") ;;
    esac
    say "$1\$ ${2%%$'\n'*}"
    [ -z "${TRACE:-}" ] || echo "$output"
    passed=$((passed + 1))
}

# run_block LINE...: runs the commands of one shell-session block.
run_block() {
    local machine command expected prompt='^([a-z]+)\$ (.*)'
    while [ $# -gt 0 ]; do
        [[ $1 =~ $prompt ]] || die "$page: expected a prompt: $1"
        machine=${BASH_REMATCH[1]} command=${BASH_REMATCH[2]} expected=''
        shift
        while [[ $# -gt 0 && ! $1 =~ $prompt ]]; do
            expected+=$1$'\n'
            shift
        done
        run_step "$machine" "$command" "$expected"
    done
}

# Runs the page from top to bottom. Where the reader unplugs or plugs in a board, the page has an HTML comment that
# tells this script to kill or boot the machine.
run_page() {
    local lines line block=() in_block='' action='^<!-- tests/system/tutorial.sh: (unplug|plug in) ([a-z]+) -->$'
    mapfile -t lines <"$page"
    for line in "${lines[@]}"; do
        if [ "$line" = '```shell-session' ]; then
            in_block=yes block=()
        elif [[ $in_block && $line == '```' ]]; then
            in_block=''
            run_block "${block[@]}"
        elif [ -n "$in_block" ]; then
            block+=("$line")
        elif [[ $line =~ $action ]]; then
            say "${BASH_REMATCH[1]} ${BASH_REMATCH[2]}"
            case ${BASH_REMATCH[1]} in
                unplug) "$host" kill "${BASH_REMATCH[2]}" ;;
                'plug in') "$host" up "${BASH_REMATCH[2]}" >/dev/null ;;
            esac
        fi
    done
}

work=$(mktemp -d)
trap '"$host" rm "${boards[@]}"; rm -rf "$work"' EXIT
"$host" rm "${boards[@]}"
create_mirror
for index in "${!boards[@]}"; do
    # The page shows the boards at addresses that end with 21, 22 and so on.
    prepare_machine "${boards[index]}" "$((21 + index))"
done
say "the machines are ready"
run_page

# The page's last step needs a browser, which tests/web_ui covers. Check only that another machine can load the link.
[ -n "$login_link" ] || die "$page has no step that prints a link to the web UI"
expect '<html' attic curl -sSfk --compressed -H 'Accept: text/html' "${login_link%%#*}"
echo "test result: ok. $passed passed; 0 failed"
