#!/bin/sh
# Written by `solder invite --card`. The board cannot boot if cmdline.txt names a missing script, so this file is deleted last.
sed -i 's/ systemd\.run=.*kernel-command-line\.target//' /boot/firmware/cmdline.txt && sync && rm /boot/firmware/firstrun.sh
exit 0
