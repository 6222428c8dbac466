#!/usr/bin/env bash
# Boots Debian machines from boot partitions that `solder invite --card` or a text editor has prepared.
#
# Usage: tests/system/first-boot.sh PACKAGE.deb
#
# Requires root. The machines are containers run by tests/tools/debian-host, with Debian's cloud-init and no internet access.
# A directory stands in for the FAT partition, and killing a machine stands in for a power cut.
#
# A new board can join a cluster without a keyboard. Its SD card's boot partition (the "card") gets a solder.toml with
# an invite URL. Before the service starts, the package imports that file to /etc/solder, deletes it from the card, and
# reports in solder-status.txt on the card. `solder invite --card` also arranges for the package to be installed, by
# cloud-init or, on images without cloud-init, by firstrun.sh. The machine fbhub runs the cluster that the others join.
#
# A failure prints the logs of the machines in `boards`.
set -euo pipefail
source "$(dirname "$0")/../tools/common.sh"
[ $# -ge 1 ] || usage
package=$(realpath "$1")
cd "$(dirname "$0")/../.."
require_root
# Sets `host` to tests/tools/debian-host. `soon TEXT MACHINE COMMAND...` retries until the command prints TEXT.
source tests/system/machines.sh
# The host's directory with each machine's root file system. A machine's /.id has the last byte of its address.
machines_dir=${DEBIAN_HOST_DIR:-$cache_home/debian-host}
all_machines=(fbimage fbhub fbshed fbhall fbattic fbold fbhand)
# The last byte of the next machine's address.
next_id=201
"$host" rm "${all_machines[@]}"
trap '"$host" rm "${all_machines[@]}" >/dev/null' EXIT

# card_dir MACHINE: prints the host's path of the machine's boot partition.
card_dir() { echo "$machines_dir/$1/boot/firmware"; }
boot() { "$host" up "$1" >/dev/null; }
power_cycle() { "$host" kill "$1" && boot "$1"; }
# wait_for_status_file MACHINE TEXT: waits until the status file on the card contains the text.
wait_for_status_file() { soon "$2" "$1" cat /boot/firmware/solder-status.txt; }

# Creates the stopped machine fbimage, whose cloud-init reads /boot/firmware as in Raspberry Pi OS.
build_image() {
    local root=$machines_dir/fbimage
    "$host" up fbimage 200 >/dev/null
    mkdir -p "$root"/{etc/cloud/cloud.cfg.d,boot/firmware}
    # With only these data sources, cloud-init never contacts a metadata service.
    cat >"$root/etc/cloud/cloud.cfg.d/99_card.cfg" <<END
datasource_list: [NoCloud, None]
datasource: {NoCloud: {seedfrom: "file:///boot/firmware/"}}
network: {config: disabled}
END
    install_from_debian fbimage cloud-init
    # debian-host configures the network only after the boot, but a board that is joining needs it to finish booting.
    cat >"$root/etc/systemd/system/lan.service" <<'END'
[Service]
ExecStart=sh -c 'ip address replace 10.88.0.$$(cat /.id)/24 dev host0 && ip link set host0 up'
[Install]
WantedBy=multi-user.target
END
    on fbimage systemctl --quiet enable lan.service
    "$host" kill fbimage
    : >"$root/etc/machine-id"
    say "the image has cloud-init"
}

# clone_image MACHINE [cloud-init]: creates a machine that has never booted.
clone_image() {
    local root=$machines_dir/$1
    cp -a --reflink=auto "$machines_dir/fbimage" "$root"
    echo $((next_id++)) >"$root/.id"
    echo "$1" >"$root/etc/hostname"
    echo 'console=tty1 rootwait' >"$(card_dir "$1")/cmdline.txt"
    if [ "${2:-}" = cloud-init ]; then
        echo "instance-id: $1" >"$(card_dir "$1")/meta-data"
        printf '%s\n' '#cloud-config' "hostname: $1" 'locale: false' 'users: [{name: pi}]' 'runcmd: [[touch, /root/runcmd]]' \
            'bootcmd: [[touch, /root/bootcmd]]' >"$(card_dir "$1")/user-data"
    else
        touch "$root/etc/cloud/cloud-init.disabled"
    fi
}

# write_invite_to_card MACHINE FLAG...: moves the machine's card to fbhub, runs `solder invite --card` there, and moves the card back.
write_invite_to_card() {
    mv "$(card_dir "$1")" "$machines_dir/fbhub/root/card"
    expect 'The card is ready' fbhub solder invite --card /root/card "${@:2}"
    mv "$machines_dir/fbhub/root/card" "$(card_dir "$1")"
}

# wait_until_joined MACHINE NAME: waits until the machine is the member NAME of fbhub's cluster, and the status file is the
# only file of Solder on its card.
wait_until_joined() {
    wait_for_status_file "$1" 'Solder is running'
    soon welcome "$1" solder get greeting
    expect "$2" fbhub solder member list
    soon clean "$1" sh -c '! ls /boot/firmware | grep -v solder-status.txt | grep solder && echo clean'
}

# cut_power_at MACHINE PATTERN: boots the machine, and kills it as soon as a file matches the pattern.
cut_power_at() {
    local deadline=$((SECONDS + 120)) booting
    "$host" up "$1" >/dev/null 2>&1 &
    booting=$!
    until compgen -G "$machines_dir/$1$2" >/dev/null; do
        [ "$SECONDS" -lt "$deadline" ] || fail "$1 never had $2"
        sleep 0.01
    done
    "$host" kill "$1"
    kill "$booting" 2>/dev/null || true
    wait "$booting" || true
    say "$1 was killed at $2"
}

# set_links up|down MACHINE...
set_links() {
    local machine
    for machine in "${@:2}"; do
        "$host" link "$machine" "$1"
    done
}

# assert_no_own_cluster MACHINE: a board that cannot join must not start a cluster of its own.
assert_no_own_cluster() { [ ! -e "$machines_dir/$1/var/lib/solder/member.toml" ] || fail "$1 has created a cluster of its own"; }

# fbshed boots normally, with a config file. fbhall loses power during the installation and during the import. fbattic
# boots while no member is reachable. All three must end up as members.
test_cloud_init() {
    local machine
    printf '%s\n' 'gpio = "simulated"' '[devices.lamp]' 'line = "GPIO17"' 'direction = "output"' >"$machines_dir/fbhub/root/shed.toml"
    for machine in fbshed fbhall fbattic; do
        clone_image "$machine" cloud-init
        write_invite_to_card "$machine" --name "${machine#fb}" --package /root/solder.deb
    done
    write_invite_to_card fbshed --name shed --package /root/solder.deb --config /root/shed.toml
    boards=(fbshed)
    boot fbshed
    wait_until_joined fbshed shed
    soon 'shed/lamp is on' fbhub solder gpio set shed/lamp on
    expect pi fbshed sh -c 'ls /root/runcmd /root/bootcmd && id pi'
    expect 'root:solder 640' fbshed stat -c '%U:%G %a' /etc/solder/solder.toml

    boards=(fbhall)
    cut_power_at fbhall '/usr/bin/solder*'
    [ -e "$(card_dir fbhall)/solder.deb" ] || fail "the installation had finished before fbhall was killed"
    cut_power_at fbhall '/etc/solder/import-pending*'
    boot fbhall
    wait_until_joined fbhall hall

    boards=(fbattic)
    set_links down fbhub fbshed fbhall
    boot fbattic
    wait_for_status_file fbattic 'It keeps trying'
    assert_no_own_cluster fbattic
    set_links up fbhub fbshed fbhall
    wait_until_joined fbattic attic
    power_cycle fbattic
    soon welcome fbattic solder get greeting
    expect '' fbattic sh -c '! systemctl --failed | grep solder'
}

# Without cloud-init, the card's cmdline.txt makes the first boot run firstrun.sh, which must then remove its traces.
test_firstrun() {
    local script
    boards=(fbold)
    clone_image fbold
    write_invite_to_card fbold --name old --package /root/solder.deb
    boot fbold
    # A container has no kernel command line, so this does what systemd.run= would.
    script=$(grep -o 'systemd.run=[^ ]*' "$(card_dir fbold)/cmdline.txt")
    on fbold "${script#*=}"
    [ "$(cat "$(card_dir fbold)/cmdline.txt")" = 'console=tty1 rootwait' ] || fail "firstrun.sh has not restored cmdline.txt"
    power_cycle fbold
    wait_until_joined fbold old
    expect '' fbold test ! -e /etc/systemd/system/solder-install.service -a ! -e /boot/firmware/firstrun.sh
}

# write_on_windows MACHINE LINE...: writes the config file as Notepad can: UTF-16, CRLF, and the extension .txt.
write_on_windows() { printf '%s\r\n' "${@:2}" | iconv -f UTF-8 -t UTF-16 >"$(card_dir "$1")/solder.toml.txt"; }

# assert_status_hides_secret MACHINE URL: the status file must not contain the secret of the URL, which ends with
# #SECRET.FINGERPRINT. Also prints the status file.
assert_status_hides_secret() {
    local fragment=${2#*#}
    ! grep -r "${fragment%.*}" "$(card_dir "$1")/solder-status.txt" || fail "the status file has the secret"
    sed 's/^/       /' "$(card_dir "$1")/solder-status.txt"
}

# A user writes the file by hand: with the wrong key, empty, with an expired invitation, and at last correctly.
# After each mistake, the status file must explain it, and the board must not start a cluster of its own.
test_text_editor() {
    local url expired
    boards=(fbhand)
    expired=$(on fbhub solder invite --uses 1 --ttl 2s 2>/dev/null)
    url=$(on fbhub solder invite --uses 1 2>/dev/null)
    clone_image fbhand
    cp "$package" "$machines_dir/fbhand/root/solder.deb"
    chroot "$machines_dir/fbhand" dpkg --install /root/solder.deb >/dev/null 2>&1

    write_on_windows fbhand "board = \"$url\""
    boot fbhand
    wait_for_status_file fbhand 'line 1'
    assert_status_hides_secret fbhand "$url"
    assert_no_own_cluster fbhand

    : >"$(card_dir fbhand)/solder.toml.txt"
    power_cycle fbhand
    wait_for_status_file fbhand 'has no settings'
    assert_no_own_cluster fbhand

    # Wait until the two-second invitation is no longer listed. Its ID is the last part of the URL's path.
    soon expired fbhub sh -c "solder invite list | grep -q $(basename "${expired%#*}") || echo expired"
    write_on_windows fbhand "discovery = \"$expired\""
    power_cycle fbhand
    wait_for_status_file fbhand 'has expired'
    assert_status_hides_secret fbhand "$expired"
    assert_no_own_cluster fbhand

    write_on_windows fbhand 'name = "hand"' "discovery = \"$url\""
    power_cycle fbhand
    wait_until_joined fbhand hand
}

# fbhand becomes a cluster of its own, and is then given files that it cannot use.
# It must report each file, and keep its own data.
test_existing_data() {
    local url
    url=$(on fbhub solder invite --uses 1 2>/dev/null)
    on fbhand sh -c 'systemctl stop solder && rm -r /var/lib/solder && cp /usr/share/solder/solder.toml /etc/solder &&
        systemctl start solder && solder put own precious' >/dev/null
    echo 'nonsense = 1' >"$(card_dir fbhand)/solder.toml"
    power_cycle fbhand
    wait_for_status_file fbhand 'unknown key'
    soon precious fbhand solder get own

    # This file is valid, and starts with a UTF-8 byte order mark. The import must refuse it while the card is read-only
    # or /etc/solder is in RAM, and must skip it while the server runs.
    printf '\xef\xbb\xbfdiscovery = "%s"\r\n' "$url" >"$(card_dir fbhand)/solder.toml"
    on fbhand sh -c 'mount -o bind,ro /boot/firmware /boot/firmware && systemctl restart solder && umount /boot/firmware'
    soon 'is read-only' fbhand journalctl -u solder-import
    on fbhand sh -c 'mount -t tmpfs tmpfs /etc/solder && systemctl restart solder && umount --lazy /etc/solder'
    wait_for_status_file fbhand 'RAM overlay'
    # The server is already running, but every `systemctl start solder` also runs solder-import.service.
    on fbhand systemctl start solder
    [ -e "$(card_dir fbhand)/solder.toml" ] || fail "solder.toml was imported without a restart"

    on fbhand systemctl restart solder
    wait_for_status_file fbhand 'data of another cluster'
    soon precious fbhand solder get own
    expect '' fbhand cmp /usr/share/solder/solder.toml /etc/solder/solder.toml.old
}

# `wait_until_joined` reads the key `greeting` from fbhub's cluster. test_existing_data reuses the machine of test_text_editor.
build_image
clone_image fbhub
boot fbhub
"$host" push fbhub "$package" /root/solder.deb
install_solder fbhub
expect OK fbhub solder put greeting welcome
test_cloud_init
test_firstrun
test_text_editor
test_existing_data
say "passed"
