#!/bin/sh
# Installs solder.deb from the boot partition without a network, then deletes the package and this script.
# With the argument `enable`, it instead makes systemd do that at each boot until it has succeeded.
set -eu
export LC_ALL=C
boot=/boot/firmware unit=/etc/systemd/system/solder-install.service

fail() {
    printf 'Solder is not installed. The board tries again at its next boot.\n\n%s\n' "$1" | tee $boot/solder-status.txt >&2
    sync
    exit 1
}

if [ "${1:-}" = enable ]; then
    printf '%s\n' '[Unit]' 'Description=Install Solder from the boot partition' "RequiresMountsFor=$boot" \
        '[Service]' "ExecStart=/bin/sh $boot/solder-install.sh" '[Install]' 'WantedBy=multi-user.target' >$unit
    systemctl enable solder-install.service
    exec sync
fi

case $(stat -f -c %T /etc) in overlay* | tmpfs) fail 'The root file system is a RAM overlay. Disable it until the board has joined.' ;; esac
if [ -e $boot/solder.deb ]; then
    # dpkg also repairs an installation that a power cut interrupted. Another package manager may hold its lock.
    attempts=0
    until output=$(dpkg --install $boot/solder.deb 2>&1); do
        attempts=$((attempts + 1))
        case $output in *'locked by'*) [ $attempts -lt 180 ] || fail "$output" ;; *) fail "$output" ;; esac
        sleep 10
    done
    systemctl enable solder.service solder-command.socket
    sync
fi
rm -f $boot/solder.deb /etc/systemd/system/multi-user.target.wants/solder-install.service $unit
sync
rm $boot/solder-install.sh
sync
