#!/usr/bin/env bash
# Checks that a board that was set up from an SD card gets its board profile, at the import or at an upgrade.
#
# Usage: tests/system/profiles.sh PACKAGE.deb
#
# Requires root. The machine is a container run by tests/tools/debian-host. It has a Pi Zero's memory size.
#
# A profile, the setting `board`, is a set of defaults for one model of board, such as a quota and how much history to
# keep. An import is the step before the service starts that moves solder.toml from the boot partition to /etc/solder.
# It adds `board = "auto"`, which selects rpi-zero-2w here. Version 0.2.0 did not, so an upgrade adds the setting to a
# board that has had an import. If the profile conflicts with the settings or the data, Solder reports `no-profile`.
#
# The machine is named `profile`.
set -euo pipefail
source "$(dirname "$0")/../tools/common.sh"
[ $# -ge 1 ] || usage
package=$(realpath "$1")
cd "$(dirname "$0")/../.."
require_root
# Sets `host` to tests/tools/debian-host. `soon TEXT MACHINE COMMAND...` retries until the command prints TEXT.
source tests/system/machines.sh
boards=(profile)
config=/etc/solder/solder.toml
"$host" rm profile
trap '"$host" rm profile >/dev/null' EXIT

# import_card LINE: imports a config file that has only this line. This leaves solder-status.txt on the boot partition,
# by which later upgrades recognize a board that was set up from a card.
import_card() { on profile sh -c "echo '$1' >/boot/firmware/solder.toml && systemctl restart solder"; }

# upgrade_with LINE: upgrades a board whose config file has this line and no profile.
upgrade_with() {
    on profile sh -c "printf '%s\n' 'gpio = \"auto\"' '$1' >$config &&
        DPKG_MAINTSCRIPT_PACKAGE=solder /var/lib/dpkg/info/solder.postinst configure 0.2.0"
}

# has_setting LINE: the effective configuration must contain the line.
has_setting() { expect "$1" profile solder check-config; }
has_no_warning() { expect '' profile sh -c 'solder get key && ! solder status -w json | grep no-profile'; }

# 210 is the last part of the machine's address, 10.88.0.210.
"$host" up profile 210 >/dev/null
"$host" push profile "$package" /root/solder.deb
# Fake the memory size, from which `auto` chooses the profile. The scenarios below build on each other.
on profile sh -c 'mkdir -p /boot/firmware && echo "MemTotal: 437052 kB" >/run/meminfo && mount --bind /run/meminfo /proc/meminfo'
install_solder profile
expect OK profile solder put key precious

say "a config file that is not from a card stays as it is"
upgrade_with ''
has_setting 'board = "none"'
has_no_warning

say "an import adds the profile, and respects explicit settings"
import_card 'auto-compaction-retention = "5h"'
has_setting 'board = "rpi-zero-2w"'
has_setting 'auto-compaction-retention = "5h"'
import_card 'board = "none"'
has_setting 'board = "none"'
has_no_warning
import_card 'auto-compaction-mode = "revision"'
soon 'conflicts with its settings' profile solder status

say "an upgrade repairs a board with little data"
upgrade_with ''
has_setting 'board = "rpi-zero-2w"'
expect 'root:solder 640' profile stat -c '%U:%G %a' $config
has_no_warning

say "an upgrade reports a board with much data, unless its quota is explicit"
# The data fits a profile only if it takes at most half of the profile's quota.
# The quota of rpi-zero-2w is 256 MiB, so a database file of 200 MiB is too large.
on profile sh -c 'systemctl stop solder && truncate -s 200M /var/lib/solder/db/data.mdb'
upgrade_with ''
has_setting 'board = "none"'
soon no-profile profile solder status -w json
# Choosing no profile explicitly must end the warning.
on profile sh -c 'echo SOLDER_BOARD=none >/etc/default/solder && systemctl restart solder'
has_no_warning
# With an explicit quota, the upgrade must add the profile after all. The data must survive every step.
on profile sh -c 'echo SOLDER_QUOTA_BACKEND_BYTES=300MiB >/etc/default/solder'
upgrade_with ''
has_setting 'board = "rpi-zero-2w"'
has_no_warning
expect precious profile solder get key
say "passed"
