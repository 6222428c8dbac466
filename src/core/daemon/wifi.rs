//! Reports Wi-Fi power saving on a voter. A sleeping radio delays packets, which causes needless
//! elections.
//!
//! The state comes from the kernel's wireless extensions, which need no privileges and work on any
//! socket. The kernel answers from the same field as for nl80211's `GET_POWER_SAVE`.
//!
//! Learners and a cluster of one board are not checked. The check cannot see Wi-Fi 7 adapters, or
//! any adapter if the kernel lacks `CONFIG_CFG80211_WEXT`. It also misses a board's first adapter
//! if that is plugged in while Solder runs.
//!
//! ```text
//! struct iwreq
//! | 0 .. 16        | 16 .. 32                                                     |
//! | interface name | SIOCGIWMODE:  u32 mode                                       |
//! |                | SIOCGIWPOWER: i32 value, u8 fixed, u8 disabled, u16 flags    |
//! ```

use std::fs;
use std::ops::Range;
use std::os::unix::net::UnixDatagram;
use std::path::Path;
use std::time::Duration;

use async_io::Timer;
use rustix::ioctl::{Opcode, Updater, ioctl};
use solder_base::blocking::unblock;
use solder_base::types::scaled_timeout;
use solder_client::rpc::Condition;
use solder_client::rpc::conditions::WIFI_POWER_SAVING;
use solder_member::Member;

/// Also the delay of the first check, because the Wi-Fi driver may load after Solder has started.
const POLL_INTERVAL: Duration = Duration::from_secs(60);

const INTERFACES: &str = "/sys/class/net";
const SIOCGIWMODE: Opcode = 0x8B07;
const SIOCGIWPOWER: Opcode = 0x8B2D;
/// The interface is a client of an access point. Only a client's radio sleeps.
const IW_MODE_INFRA: u32 = 2;

/// The kernel's `struct iwreq`, as drawn above.
type IwReq = [u8; 32];
/// The last byte of the name's field is reserved for its terminating NUL.
const NAME_BYTES_MAX: usize = 15;
const MODE_FIELD: Range<usize> = 16..20;
const POWER_DISABLED_FIELD: usize = 21;

/// Raises and clears the warning in the member's status. Returns as soon as a check finds that the
/// board has no Wi-Fi.
pub(super) async fn watch(member: Member) {
    loop {
        Timer::after(scaled_timeout(POLL_INTERVAL)).await;

        let interfaces = wifi_interfaces(Path::new(INTERFACES));
        if interfaces.is_empty() {
            member.health().clear(WIFI_POWER_SAVING);
            return;
        }

        let votes_with_peers = !member.is_learner() && !member.membership().is_alone();
        if votes_with_peers && let Some(name) = find_power_saving(interfaces).await {
            member.health().report(warning(&name));
        } else {
            member.health().clear(WIFI_POWER_SAVING);
        }
    }
}

/// Returns the first interface that is connected and has power saving on.
async fn find_power_saving(mut interfaces: Vec<String>) -> Option<String> {
    interfaces.retain(|name| is_connected(Path::new(INTERFACES), name));
    if interfaces.is_empty() {
        return None;
    }

    // The ioctls wait for the kernel's network configuration lock, which a driver can hold for
    // seconds.
    unblock(|| interfaces.into_iter().find(|name| saves_power(name))).await
}

fn warning(name: &str) -> Condition {
    let details =
        format!("Wi-Fi power saving on {name} delays this voter, which can cause elections");
    let fix = format!(
        "run `sudo iw dev {name} set power_save off`. To keep it off, run \
         `sudo nmcli connection modify NAME wifi.powersave 2`"
    );
    WIFI_POWER_SAVING.with(details, fix)
}

fn wifi_interfaces(dir: &Path) -> Vec<String> {
    let Ok(entries) = fs::read_dir(dir) else { return Vec::new() };

    let mut names = Vec::new();
    for entry in entries.filter_map(Result::ok) {
        let is_wifi = entry.path().join("phy80211").exists();
        if is_wifi && let Ok(name) = entry.file_name().into_string() {
            names.push(name);
        }
    }
    names
}

/// A board on Ethernet usually has an unused Wi-Fi interface with power saving on.
fn is_connected(dir: &Path, name: &str) -> bool {
    fs::read(dir.join(name).join("operstate")).is_ok_and(|state| state == b"up\n")
}

fn saves_power(name: &str) -> bool {
    let Some(mode) = query::<SIOCGIWMODE>(name) else { return false };
    if mode[MODE_FIELD] != IW_MODE_INFRA.to_ne_bytes() {
        return false;
    }

    let Some(power) = query::<SIOCGIWPOWER>(name) else { return false };
    power[POWER_DISABLED_FIELD] == 0
}

/// Returns `None` if the interface or the kernel has no wireless extensions.
#[allow(unsafe_code)]
fn query<const OPCODE: Opcode>(name: &str) -> Option<IwReq> {
    if name.len() > NAME_BYTES_MAX {
        return None;
    }

    let mut request = IwReq::default();
    request[..name.len()].copy_from_slice(name.as_bytes());

    let socket = UnixDatagram::unbound().ok()?;
    // SAFETY: both requests read and write one `iwreq`, which has 32 bytes on all architectures,
    // and follow no pointer.
    unsafe { ioctl(socket, Updater::<OPCODE, IwReq>::new(&mut request)) }.ok()?;
    Some(request)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_connected_wifi_interfaces_are_checked() {
        let dir = tempfile::tempdir().unwrap();
        for (name, kind, state) in [
            ("eth0", "device", "up\n"),
            ("wlan0", "phy80211", "up\n"),
            ("wlan1", "phy80211", "dormant\n"),
        ] {
            fs::create_dir_all(dir.path().join(name).join(kind)).unwrap();
            fs::write(dir.path().join(name).join("operstate"), state).unwrap();
        }

        let mut names = wifi_interfaces(dir.path());
        assert_eq!(names.len(), 2);

        names.retain(|name| is_connected(dir.path(), name));
        assert_eq!(names, ["wlan0"]);
    }

    #[test]
    fn an_interface_that_cannot_be_queried_is_not_reported() {
        for name in ["lo", "missing", "a-name-that-is-too-long-for-an-interface"] {
            assert!(!saves_power(name), "{name}");
        }
    }
}
