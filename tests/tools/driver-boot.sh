#!/busybox sh
# shellcheck shell=dash
# The init script of driver-vm. It loads the modules, mounts the disk, and starts systemd with a
# unit that runs $SCRIPT and then powers off. The kernel command line sets that variable.
# The script's output goes to the second serial port, and its exit status to the third.
#
# tests/tools/driver-vm boots a PC in QEMU to test Solder with real kernel drivers. Its initramfs has this script as
# /init, BusyBox, the modules with their load order in /modules, and the test's files in /mnt. The disk /dev/vda holds a
# Debian system. On the host, the second serial port is driver-vm's output, and the third is a file.
set -e

/busybox mkdir -p /bin /dev /root
/busybox --install -s /bin
mount -t devtmpfs dev /dev

while read -r module; do
    case $module in
        # i2c-stub simulates a chip at each of these addresses, which tests/system/drivers/chips.sh uses.
        i2c-stub) insmod "/$module.ko" chip_addr=0x20,0x21,0x40,0x48,0x49,0x76 ;;
        *) insmod "/$module.ko" ;;
    esac
done </modules

mount -t ext4 /dev/vda /root
cp -a /mnt /root/
cp /busybox /root/usr/bin/
echo board >/root/etc/hostname
echo '127.0.0.1 localhost board' >/root/etc/hosts

# In ExecStart, the backslashes protect the dollar signs from this shell, and systemd turns $$ into $.
cat >/root/etc/systemd/system/script.service <<END
[Unit]
Wants=dbus.service
SuccessAction=poweroff-immediate
FailureAction=poweroff-immediate

[Service]
WorkingDirectory=/mnt
Environment=HOME=/root LANG=C.UTF-8
ExecStart=/bin/bash -c './$SCRIPT 2>&1 | cat >/dev/ttyS1; echo -n \$\${PIPESTATUS[0]} >/dev/ttyS2'
END

exec switch_root /root /lib/systemd/systemd --unit=script.service
