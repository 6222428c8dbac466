//! Reports Wi-Fi power saving on a voter. A sleeping radio delays packets, which causes needless
//! elections.
//!
//! The state comes from the kernel's wireless extensions, which need no privileges and work on any
//! socket. The kernel answers from the same field as for nl80211's `GET_POWER_SAVE`.
//!
//! ```text
//! | 0 .. 16        | 16 .. 32                                                     |     struct iwreq
//! | interface name | SIOCGIWMODE:  u32 mode                                       |
//! |                | SIOCGIWPOWER: i32 value, u8 fixed, u8 disabled, u16 flags    |
//! ```

use std::fs;
use std::os::unix::net::UnixDatagram;
use std::path::Path;
use std::time::Duration;

use async_io::Timer;
use rustix::ioctl::{Opcode, Updater, ioctl};
use solder_base::types::scaled_timeout;
use solder_client::rpc::conditions::WIFI_POWER_SAVING;
use solder_node::member::Member;

/// Also the delay of the first check, because the Wi-Fi driver may load after Solder has started.
const POLL_INTERVAL: Duration = Duration::from_secs(60);

const INTERFACES: &str = "/sys/class/net";
const SIOCGIWMODE: Opcode = 0x8B07;
const SIOCGIWPOWER: Opcode = 0x8B2D;
/// The interface is a client of an access point. Only a client's radio sleeps.
const IW_MODE_INFRA: u32 = 2;

/// Keeps the condition up to date. Returns as soon as a check finds that the board has no Wi-Fi.
pub(super) async fn watch(member: Member) {
    loop {
        Timer::after(scaled_timeout(POLL_INTERVAL)).await;
        let mut names = wifi_interfaces(Path::new(INTERFACES));
        if names.is_empty() {
            return member.health().clear(WIFI_POWER_SAVING);
        }
        let votes = !member.is_learner() && !member.membership().is_alone();
        names.retain(|name| votes && is_connected(Path::new(INTERFACES), name));
        let has_none = names.is_empty();
        // The ioctls wait for the kernel's network configuration lock, which a driver can hold for
        // seconds.
        let find = || names.into_iter().find(|name| saves_power(name));
        let Some(name) = (if has_none { None } else { smol::unblock(find).await }) else {
            member.health().clear(WIFI_POWER_SAVING);
            continue;
        };
        let details =
            format!("Wi-Fi power saving on {name} delays this voter, which can cause elections");
        let keep = "To keep it off, run `sudo nmcli connection modify NAME wifi.powersave 2`";
        let fix = format!("run `sudo iw dev {name} set power_save off`. {keep}");
        member.health().report(WIFI_POWER_SAVING.with(details, fix));
    }
}

fn wifi_interfaces(dir: &Path) -> Vec<String> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    let wifi = entries.filter(|entry| entry.path().join("phy80211").exists());
    wifi.filter_map(|entry| entry.file_name().into_string().ok()).collect()
}

/// A board on Ethernet usually has an unused Wi-Fi interface with power saving on.
fn is_connected(dir: &Path, name: &str) -> bool {
    fs::read(dir.join(name).join("operstate")).is_ok_and(|state| state == b"up\n")
}

fn saves_power(name: &str) -> bool {
    query::<SIOCGIWMODE>(name).is_some_and(|reply| reply[16..20] == IW_MODE_INFRA.to_ne_bytes())
        && query::<SIOCGIWPOWER>(name).is_some_and(|reply| reply[21] == 0)
}

/// Returns `None` if the interface or the kernel has no wireless extensions.
#[allow(unsafe_code)]
fn query<const OPCODE: Opcode>(name: &str) -> Option<[u8; 32]> {
    let mut request = [0; 32];
    request[..15].get_mut(..name.len())?.copy_from_slice(name.as_bytes());
    // SAFETY: both requests read and write one `iwreq`, which has 32 bytes on all architectures,
    // and follow no pointer.
    unsafe { ioctl(UnixDatagram::unbound().ok()?, Updater::<OPCODE, [u8; 32]>::new(&mut request)) }
        .ok()?;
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
