#!/usr/bin/env bash
# Loses either of two boards, and two of three, and repairs the cluster with the commands that Solder prints. Each cluster has
# devices, a wire and a logged-in laptop. Two old voters also come back with a quorum of their own.
#
# Usage: tests/system/recover.sh PACKAGE.deb
#
# Requires root. The machines are containers run by tests/tools/debian-host.
#
# A wire is a rule by which an input switches an output. A cluster of two boards has one voter, at first the board that
# created the cluster. Losing that board loses the quorum, but losing the other board does not. `solder recover` makes a
# surviving board the only member of a new cluster, with its data. `solder join --fresh` joins without a board's old
# data. The words in brackets, such as [no-quorum], are the codes of the problems that `solder status` reports.
set -euo pipefail
source "$(dirname "$0")/../tools/common.sh"
[ $# -ge 1 ] || usage
package=$(realpath "$1")
cd "$(dirname "$0")/../.."
require_root
# Sets `host` to tests/tools/debian-host. `soon TEXT MACHINE COMMAND...` retries until the command prints TEXT.
# shellcheck source=tests/system/machines.sh
source tests/system/machines.sh
kitchen=rec-kitchen hall=rec-hall attic=rec-attic laptop=rec-laptop
remove_all() { "$host" rm $kitchen $hall $attic $laptop >/dev/null 2>&1 || true; }
trap remove_all EXIT

boot() {
    "$host" up "$1" >/dev/null
    "$host" push "$1" "$package" /root/solder.deb
}

# new_board NAME: boots a new machine that runs Solder alone, with a simulated lamp and button.
new_board() {
    boot "$1"
    install_solder "$1"
    on "$1" sed -i 's/^gpio = .*/gpio = "simulated"/' /etc/solder/solder.toml
    on "$1" sh -c 'cat >>/etc/solder/solder.toml && systemctl restart solder' <<'CONFIG'
[devices.lamp]
line = "GPIO17"
direction = "output"
[devices.button]
line = "GPIO27"
direction = "input"
CONFIG
}

# join BOARD MEMBER [FLAG]: joins BOARD to the cluster of MEMBER, with a new invitation.
join() { expect "is a member of the cluster" "$1" sh -c "echo '$(on "$2" solder invite 2>/dev/null | tail -n 1)' | solder join ${3:-}"; }

# new_cluster BOARD...: replaces all machines with a cluster of these boards, and a laptop that has only the CLI and an
# access token. The button of the last board switches the lamp of the first board.
new_cluster() {
    remove_all
    boards=("$@")
    new_board "$1"
    for board in "${@:2}"; do
        new_board "$board"
        join "$board" "$1"
    done
    boot $laptop
    on $laptop dpkg-deb -x /root/solder.deb /root/unpacked
    on $laptop cp /root/unpacked/usr/bin/solder /usr/bin
    on $laptop sh -c "echo '$(on "$1" solder access new laptop 2>/dev/null | grep -m1 -o 'https://[^ ]*')' | solder login"
    soon "${boards[-1]}/button" "$1" solder gpio list
    on $laptop solder gpio wire "${boards[-1]}/button" "$1/lamp" --toggle
    check_cluster
}

# Checks that all `boards` are healthy, that their two devices each work, and that the wire works.
check_cluster() {
    soon "$((2 * ${#boards[@]})) devices: good" $laptop solder status
    [ ${#boards[@]} -lt 3 ] || soon "Healthy: 3 boards, tolerates 1 failure" $laptop solder status
    for board in "${boards[@]}"; do
        soon healthy "$board" sh -c 'solder status >/dev/null && echo healthy'
        expect "lamp is off" $laptop solder gpio set "$board/lamp" off
    done
    on $laptop solder gpio press "${boards[-1]}/button"
    soon switched $laptop sh -c "solder gpio get ${boards[0]}/lamp | grep -qx on && echo switched"
    # The laptop learns the addresses and keys of all boards with each command. The boards publish their keys about a
    # second after the first access token is created.
    soon "keys = " $laptop sh -c 'solder member list && grep ^keys /root/.config/solder/login.toml'
    expect OK $laptop solder put checked yes
}

# recover BOARD: waits until the board advises `solder recover`, and runs it. The laptop must work without a new login.
recover() {
    soon "[no-quorum]" "$1" solder status
    soon "sudo solder recover" "$1" solder status
    expect "tokens are still valid: laptop" "$1" solder recover --yes
    expect yes $laptop solder get checked
    expect "lamp is on" $laptop solder gpio set "$1/lamp" on

    # Only a lost board may be told to discard its data.
    local status
    status=$(on "$1" solder status | grep -vP "fix: let (?!$1 )\S+ join again") || true
    [[ $status != *--fresh* ]] || fail "$1 advises discarding the only copy of the data: $status"
}

# kitchen is the only voter, so hall loses the quorum, and must recover with its copy of the data.
say "-- the first of two boards is lost, and gets a new SD card"
new_cluster $kitchen $hall
expect "stop if $kitchen fails" $hall solder status
soon "[no-failover]" $hall solder status
"$host" rm $kitchen
recover $hall
new_board $kitchen
join $kitchen $hall --fresh
check_cluster

# This continues with the same cluster, whose voter is now hall. `solder recover` must refuse, and removing the lost
# member must be enough.
say "-- the board that is not essential is lost, and gets a new SD card"
"$host" rm $kitchen
soon "solder member remove $kitchen" $hall solder status
expect "still has a quorum" $hall sh -c '! solder recover --yes'
on $hall solder member remove $kitchen
new_board $kitchen
join $kitchen $hall
soon "$hall/button" $laptop solder gpio list
on $laptop solder gpio wire $hall/button $kitchen/lamp --toggle
check_cluster

# `kill` keeps the machines' files, so that the next scenario can boot them again.
say "-- two of three boards are lost"
new_cluster $kitchen $hall $attic
"$host" kill $kitchen
"$host" kill $hall
recover $attic

# kitchen alone must report that its cluster was replaced. With hall, the old cluster has a quorum again, and all three
# boards must report the split until the two have joined attic.
say "-- they come back, and form a quorum of their own"
"$host" up $kitchen
soon "[cluster-replaced]" $kitchen solder status
soon "[old-board-online]" $attic solder status
"$host" up $hall
for board in "${boards[@]}"; do soon "[cluster-split]" "$board" solder status; done
join $kitchen $attic --fresh
join $hall $attic --fresh
check_cluster

# With an invalid config file and no valid copy, `solder status` must report that the server is down, and name the file.
say "-- the service fails"
on $hall rm /run/solder-config.json /etc/solder/.last-start.json
on $hall sh -c 'cp /etc/solder/solder.toml /root; echo "[[" >>/etc/solder/solder.toml; ! systemctl restart solder 2>/dev/null'
soon '"code":"server-down"' $hall solder status -w json
soon "solder.toml" $hall solder status
[[ $(on $hall solder status 2>&1) != *"solder serve"* ]] || fail "status suggests a second server"
on $hall sh -c 'cp /root/solder.toml /etc/solder; systemctl restart solder'

say "-- the host name changes while the service runs"
on $hall hostname rec-porch
# The service must see the new name, so its sandbox must not have a private copy of the host name.
expect rec-porch $hall nsenter -u -t "$(on $hall systemctl show -P MainPID solder)" hostname
say "passed"
