#!/bin/busybox sh
# shellcheck shell=dash
# The init script of an emulated ARM board. tests/tools/board-vm, which runs such boards in QEMU for tests, puts this
# script into the initramfs as /init. The script sets up the disks, the networks and a simulated GPIO chip, and then
# becomes board-init (board-init.c), which runs the host's commands.
#
# board-vm replaces two placeholders, which are written between at signs: LAN is the first three bytes of the boards'
# addresses, and PORTS is the number of control ports.
#
# The board's settings are on the kernel command line as board.KEY=VALUE, and become the variables board_KEY:
#   name    The host name
#   id      The last byte of the LAN address, from 1 to 99
#   time    The time at boot, in seconds since 1970
#   lines   The number of GPIO lines
#   mount   Extra mount options for the data disk
#   debug   If not empty, trace this script

/bin/busybox mkdir -p /proc /sys /dev /etc /run /tmp /root /opt/board /var/lib /usr /lib /sbin
/bin/busybox --install -s /bin 2>/dev/null
export PATH=/opt/board/bin:/bin HOME=/root
ln -s /bin /usr/bin
mount -t proc proc /proc
mount -t sysfs sys /sys
mount -t devtmpfs dev /dev
mkdir -p /dev/pts /dev/shm
mount -t devpts pts /dev/pts
mount -t tmpfs shm /dev/shm

board_debug='' board_time='' board_name='' board_mount='' board_id='' board_lines=''
read -r cmdline </proc/cmdline
for argument in $cmdline; do
    case $argument in
        board.*=*)
            setting=${argument#board.}
            eval "board_${setting%%=*}=\${setting#*=}"
            ;;
    esac
done
[ -n "$board_debug" ] && set -x
[ -n "$board_time" ] && date -s "@$board_time" >/dev/null
hostname "$board_name"
# board-vm lists the kernel modules so that each follows its dependencies.
while read -r module; do
    insmod "/modules/$module" || echo "board: module $module failed"
done </modules/order
rm -r /modules
ulimit -c 0

# Disks are identified by their serial numbers. `data` is the board's persistent disk. `files` is read-only, and holds
# the programs and files from `board-vm up --bin` and `--file`, and the C libraries.
for disk in /sys/block/vd*; do
    case $(cat "$disk/serial") in
        data) data=/dev/${disk##*/} ;;
        files) files=/dev/${disk##*/} ;;
    esac
done
mount -t ext4 -o ro "$files" /opt/board || echo "board: no files disk"
mount -t ext4 -o "rw,noatime${board_mount:+,$board_mount}" "$data" /var/lib || echo "board: no data disk"
# Link the C libraries to the places where dynamically linked programs look for them.
for triple in aarch64-linux-gnu arm-linux-gnueabihf; do
    libraries=/opt/board/lib/$triple
    [ -d "$libraries" ] || continue
    mkdir -p /usr/lib "/usr/$triple"
    ln -s "$libraries" "/lib/$triple"
    ln -s "$libraries" "/usr/lib/$triple"
    ln -s "$libraries" "/usr/$triple/lib"
    ln -s "$libraries"/ld-linux* /lib/
done
# Link each file from --file to its requested path: /opt/board/files/etc/x appears as /etc/x.
find /opt/board/files ! -type d | while read -r file; do
    link=${file#/opt/board/files}
    mkdir -p "${link%/*}/"
    ln -sf "$file" "$link"
done

# Every possible board is reachable under the name bID.
echo "127.0.0.1 localhost $board_name" >/etc/hosts
for id in $(seq 99); do
    echo "@LAN@.$id b$id"
done >>/etc/hosts
echo "root:x:0:0:root:/root:/bin/sh" >/etc/passwd
echo "root:x:0:" >/etc/group
ip link set lo up
# The fifth byte of the MAC address identifies an interface. host0 is on QEMU's user network, which carries the ports
# that are forwarded from the host, and has QEMU's fixed addresses. lan0 connects the boards with each other.
for interface in /sys/class/net/e*; do
    case $(cat "$interface/address") in
        *:01:??) ip link set "${interface##*/}" name host0 ;;
        *:02:??) ip link set "${interface##*/}" name lan0 ;;
    esac
done
ip addr add 10.0.2.15/24 dev host0
ip link set host0 up
ip route add default via 10.0.2.2
ip addr add "@LAN@.$board_id/24" dev lan0
ip link set lan0 up

# Unbind the machine's own GPIO chip, so that the simulated chip becomes gpiochip0.
for device in /sys/bus/platform/drivers/gpio-keys/*gpio* /sys/bus/amba/drivers/pl061_gpio/*.pl061; do
    [ -e "$device" ] && echo "${device##*/}" >"${device%/*}/unbind"
done
# Create a chip with the kernel's gpio-sim module. Its lines are named GPIO0, GPIO1 and so on.
mount -t configfs configfs /sys/kernel/config
mount -t debugfs debugfs /sys/kernel/debug
sim=/sys/kernel/config/gpio-sim/board
mkdir $sim $sim/bank0
echo "$board_lines" >$sim/bank0/num_lines
echo board >$sim/bank0/label
for line in $(seq 0 $((board_lines - 1))); do
    mkdir "$sim/bank0/line$line"
    echo "GPIO$line" >"$sim/bank0/line$line/name"
done
echo 1 >$sim/live || echo "board: no gpio"
chip=$(cat $sim/bank0/chip_name)
# `board-vm gpio` drives and reads the lines through /run/gpio. The second link is a stable name for the chip's device.
ln -s "/sys/devices/platform/$(cat $sim/dev_name)/$chip" /run/gpio
ln -s "$chip" /dev/gpiochip-board

# A control port is a virtio serial port over which board-vm runs one command at a time. board-init takes the number of
# ports as its argument, and opens them as /dev/ctl1, /dev/ctl2 and so on.
for port in /sys/class/virtio-ports/vport*p*; do
    ln -s "${port##*/}" "/dev/ctl${port##*p}"
done
exec /sbin/board-init @PORTS@
