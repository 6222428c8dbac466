#!/usr/bin/env bash
# Tests the playbook in packaging/ansible with real Ansible, SSH and sudo on three Debian machines.
#
# Usage: tests/system/ansible.sh PACKAGE.deb OLD_PACKAGE.deb
#
# Requires root. The machines are containers run by tests/tools/debian-host. SSH reaches them through a pipe.
# ANSIBLE_VERSION selects the version of ansible-core.
set -euo pipefail
source "$(dirname "$0")/../tools/common.sh"
[ $# -eq 2 ] || usage
package=$(realpath "$1")
old_package=$(realpath "$2")
cd "$(dirname "$0")/../.."
require_root
apt_install openssh-client python3-venv
ansible_version=${ANSIBLE_VERSION:-2.19.15}
python_venv "ansible-$ansible_version" "ansible-core==$ansible_version"
# shellcheck source=tests/system/machines.sh
source tests/system/machines.sh
kitchen=ans-kitchen hall=ans-hall attic=ans-attic
boards=("$kitchen" "$hall" "$attic")
password=correct-horse
work=$(mktemp -d)
trap '"$host" rm "${boards[@]}"; rm -rf "$work"' EXIT

set_up() {
    install -D "$old_package" "$work/old/solder_amd64.deb"
    install -D "$package" "$work/new/solder_1_amd64.deb"
    touch "$work"/new/solder_1_{arm64,armhf}.deb

    ssh-keygen -q -t ed25519 -N '' -f "$work/key"
    printf '%s\n' '[boards]' "${boards[@]}" '[boards:vars]' ansible_python_interpreter=/usr/bin/python3 >"$work/inventory.ini"
    cat >"$work/ssh_config" <<END
User pi
IdentityFile $work/key
UserKnownHostsFile $work/known_hosts
StrictHostKeyChecking accept-new
ProxyCommand $PWD/$host exec %h -- /usr/sbin/sshd -i -o UsePAM=no
END
    export ANSIBLE_HOME=$work ANSIBLE_SSH_COMMON_ARGS="-F $work/ssh_config" ANSIBLE_SSH_CONTROL_PATH_DIR=$work
    export ANSIBLE_TIMEOUT=60 LC_ALL=C.UTF-8

    "$host" rm "${boards[@]}"
    for board in "${boards[@]}"; do
        "$host" up "$board" >/dev/null
        install_from_debian "$board" openssh-server python3 sudo
        on "$board" sh -ec 'useradd -m -p "*" pi; echo "pi ALL=NOPASSWD: ALL" >/etc/sudoers.d/pi
            install -D -m 644 /dev/stdin /home/pi/.ssh/authorized_keys' <"$work/key.pub"
    done
}

# playbook old|new ARGUMENT...: runs the playbook with these packages. The log is verbose, to reveal any secret.
playbook() {
    env --chdir "$work" "$venv/bin/ansible-playbook" -vvv -i inventory.ini "$PWD/packaging/ansible/solder.yml" \
        -e "solder_packages=$1" "${@:2}" </dev/null 2>&1 | tee -a "$work/all.log" >"$work/log"
}

succeeds() { playbook "$@" || fail "the playbook failed: $(tail -n 60 "$work/log")"; }

# stops_with TEXT ARGUMENT...: the playbook must fail with this message.
stops_with() {
    ! playbook "${@:2}" || fail "the playbook succeeded, instead of reporting: $1"
    grep -q "\"msg\": .*$1" "$work/log" || fail "no \"$1\" in: $(tail -n 60 "$work/log")"
}

expect_no_change() { ! grep -E ' changed=[1-9]' "$work/log" || fail 'the playbook reports changes'; }
# expect_version PACKAGE BOARD
expect_version() { expect "$(dpkg-deb --field "$1" Version)" "$2" dpkg-query --show solder; }
install_by_hand() { "$host" push "$1" "$package" /root/solder.deb && install_solder "$1"; }
reflash() { on "$1" dpkg --purge solder >/dev/null 2>&1; }

# expect_cluster [FLAG...]: the three boards are the voters of one cluster, which has the key `lamp`.
expect_cluster() {
    local is_voting='solder status "$@" | grep -E "Healthy: .* tolerates 1" && echo voting'
    soon voting $hall sh -c "$is_voting" - "$@"
    expect '3 boards' $hall sh -c 'solder status "$@" || true' - "$@"
    for board in "${boards[@]}"; do expect bright "$board" solder get lamp "$@"; done
}

# Prints what a restart, an edit or a new invitation would change.
fingerprint() {
    for board in "${boards[@]}"; do
        on "$board" sh -c 'systemctl show --property InvocationID solder; stat -c %y /etc/solder/solder.toml'
    done
    on $hall solder invite --list -w json | { grep -o '"id":"[^"]*"' || true; }
}

# test_second_run old|new
test_second_run() {
    say '== a second run changes nothing'
    local before
    before=$(fingerprint)
    succeeds "$1"
    expect_no_change
    [ "$(fingerprint)" = "$before" ] || fail "the boards have changed: $before, $(fingerprint)"
}

test_install() {
    say '== only a real run on all boards creates a cluster'
    stops_with 'without --limit' old --limit "!$kitchen"
    succeeds old --check
    on $kitchen test ! -e /usr/bin/solder || fail '--check has installed Solder'

    succeeds old
    expect OK $kitchen solder put lamp bright
    expect_cluster
}

test_upgrade() {
    say '== nothing changes while a board is too old for a rolling upgrade'
    on $attic sed -i.real '/^Package: solder$/,/^$/ s/^Version: .*/Version: 0.5.0-1/' /var/lib/dpkg/status
    stops_with 'Stop Solder on all boards' new
    expect_no_change
    on $attic mv /var/lib/dpkg/status.real /var/lib/dpkg/status

    say '== no board restarts while a voter is offline'
    on $attic systemctl stop solder
    stops_with "voter $attic is offline" new --limit "!$attic" -e solder_timeout=15
    expect_version "$old_package" $kitchen
    on $attic systemctl start solder

    say '== an upgrade stops at a board that does not come back'
    local drop_in=/etc/systemd/system/solder.service.d/broken.conf
    printf '[Service]\nExecStartPre=/bin/false\n' | on $kitchen install -D -m 644 /dev/stdin $drop_in
    stops_with "$kitchen is not healthy" new -e solder_timeout=15
    expect_version "$old_package" $hall
    on $kitchen sh -c "rm $drop_in; systemctl daemon-reload; systemctl restart solder"

    say '== the next run finishes the upgrade'
    succeeds new
    for board in "${boards[@]}"; do expect_version "$package" "$board"; done
    expect_cluster
}

test_reflashed_first_board() {
    say '== a reflashed first board creates no second cluster'
    reflash $kitchen
    "$host" kill $hall
    "$host" kill $attic
    stops_with 'leave it out' new
    expect_no_change
    stops_with 'without --limit' new --limit $kitchen
    expect_no_change
    "$host" up $hall >/dev/null
    "$host" up $attic >/dev/null
    soon bright $hall solder get lamp

    say '== a board keeps the data of another cluster'
    install_by_hand $kitchen
    expect OK $kitchen solder put recipe soup
    stops_with 'different clusters' new
    expect soup $kitchen solder get recipe

    say '== a reflashed board takes its old place on request, also with users enabled'
    reflash $kitchen
    stops_with "solder_replace=$kitchen" new
    on $hall sh -ec "solder user add root:$password; solder user grant-role root root; solder auth enable" >/dev/null
    echo "solder_user=root:$password" >>"$work/inventory.ini"
    succeeds new --limit $kitchen -e solder_replace=$kitchen
    expect_cluster --user root:$password
}

test_existing_board() {
    say '== a single board with data becomes the cluster, even if the first board already runs Solder'
    sed -i /solder_user/d "$work/inventory.ini"
    for board in "${boards[@]}"; do reflash "$board"; done
    install_by_hand $kitchen
    install_by_hand $hall
    expect OK $hall solder put lamp bright
    succeeds new
    expect_cluster
}

# Ansible logs every command line that it runs, and so does sudo.
test_secrets() {
    say '== no log has a secret'
    for board in "${boards[@]}"; do on "$board" journalctl --all >>"$work/all.log"; done
    ! grep -E "#[0-9a-f]{32}|$password" "$work/all.log" || fail 'a log has a secret'
}

set_up
test_install
test_second_run old
test_upgrade
test_second_run new
test_reflashed_first_board
test_existing_board
test_secrets
say passed
