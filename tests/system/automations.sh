#!/usr/bin/env bash
# Tests the clock of rules and the alert program under the packaged systemd units, whose sandbox forbids adjtimex.
#
# Usage: tests/system/automations.sh PACKAGE.deb
#
# Requires root. The machine is a container run by tests/tools/debian-host. It shares the host's clock, so the test hides the
# host's RTC, and replaces systemd-timedated's view of the kernel.
#
# A rule can switch an output by the time of day. A board without an RTC (a battery-backed clock) boots with a wrong
# time, so Solder keeps a scheduled output off and reports `clock-not-set` until it can trust the clock. The lamp's
# rule covers the whole day, so the lamp is on exactly when Solder trusts the clock. The alert program is the
# `on-alert` setting, which Solder runs when such a condition starts or ends.
set -euo pipefail
source "$(dirname "$0")/../tools/common.sh"
[ $# -ge 1 ] || usage
package=$(realpath "$1")
cd "$(dirname "$0")/../.."
require_root
require_programs gcc
# Sets `host` to tests/tools/debian-host. `soon TEXT MACHINE COMMAND...` retries until the command prints TEXT.
# shellcheck source=tests/system/machines.sh
source tests/system/machines.sh
porch=auto-porch
boards=("$porch")
work=$(mktemp -d)
trap '"$host" rm $porch >/dev/null 2>&1; rm -rf "$work"' EXIT

# With this library, the kernel seems synchronized once /run/chrony-synchronized exists.
# Only systemd-timedated loads the library. `maxerror` is the kernel's estimate of the clock's error in microseconds,
# which is 16 seconds while nothing synchronizes the clock.
gcc -shared -fPIC -o "$work/kernel.so" -x c - <<'C'
#include <sys/timex.h>
#include <unistd.h>
int adjtimex(struct timex *state) {
    state->maxerror = access("/run/chrony-synchronized", F_OK) == 0 ? 1000 : 16000000;
    return 0;
}
C

"$host" rm $porch >/dev/null 2>&1 || true
"$host" up $porch >/dev/null
"$host" push $porch "$package" /root/solder.deb
"$host" push $porch "$work/kernel.so" /usr/local/lib/kernel.so
# The empty tmpfs hides the host's RTC. fake-hwclock.data is the saved time that a board without an RTC restores at boot.
# It holds the correct time here, but Solder must not trust the clock because of it.
on $porch sh -e <<'SETUP'
chmod 644 /usr/local/lib/kernel.so
mkdir -p /etc/systemd/system/systemd-timedated.service.d
printf '[Service]\nEnvironment=LD_PRELOAD=/usr/local/lib/kernel.so\n' >/etc/systemd/system/systemd-timedated.service.d/test.conf
[ ! -d /sys/class/rtc ] || mount -t tmpfs none /sys/class/rtc
date -u '+%Y-%m-%d %H:%M:%S' >/etc/fake-hwclock.data
install -m 666 /dev/null /var/log/alerts
printf '#!/bin/sh\necho "$SOLDER_ALERT_STATE $SOLDER_ALERT_CODE as $(id -un)" >>/var/log/alerts\n' >/usr/local/bin/notify
chmod 755 /usr/local/bin/notify
SETUP
install_solder $porch
on $porch sh -e <<'SETUP'
sed -i 's|^gpio = .*|gpio = "simulated"\non-alert = "/usr/local/bin/notify"|' /etc/solder/solder.toml
printf '[devices.lamp]\nline = "GPIO17"\ndirection = "output"\n' >>/etc/solder/solder.toml
systemctl restart solder
SETUP
# This sandbox setting is what forbids adjtimex.
expect ProtectClock=yes $porch systemctl show solder -p ProtectClock

# lamp_is on|off: waits for that state. The angle brackets make the whole output match, not just a part.
lamp_is() { soon "<$1>" $porch sh -c "echo \"<\$(solder gpio get $porch/lamp)>\""; }

# Removes both signs of a synchronized clock, restarts Solder, and waits until it distrusts the clock.
restart_without_time() {
    on $porch sh -c 'rm -f /run/chrony-synchronized /run/systemd/timesync/synchronized && systemctl restart solder'
    soon clock-not-set $porch solder status
    lamp_is off
}

lamp_is off
# Nothing vouches for the clock yet. The lamp must stay off, and the alert program must run as the user `solder`.
expect "the rule always switches" $porch solder gpio rule $porch/lamp always --while 00:00-24:00
soon clock-not-set $porch solder status
lamp_is off
soon "firing clock-not-set as solder" $porch cat /var/log/alerts

# Each of the next three sources must be enough for Solder to trust the clock and switch the lamp on.
say "chrony synchronizes the clock"
on $porch touch /run/chrony-synchronized
lamp_is on
soon "resolved clock-not-set" $porch cat /var/log/alerts

say "systemd-timesyncd synchronizes the clock"
restart_without_time
on $porch sh -c 'mkdir -p /run/systemd/timesync && touch /run/systemd/timesync/synchronized'
lamp_is on

say "the board has an RTC"
restart_without_time
on $porch sh -ec 'mount -t tmpfs none /sys/class && mkdir -p /sys/class/rtc/rtc0 && date +%s >/sys/class/rtc/rtc0/since_epoch'
on $porch systemctl restart solder
lamp_is on
say "passed"
