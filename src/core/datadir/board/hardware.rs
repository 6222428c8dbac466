//! This board's hardware id: its device tree's serial number, or else its MAC address, or else a
//! PC's serial number. The cluster uses the id to recognize a board that returns without its data.
//! Safety does not depend on it.
//!
//! Such a board can join with a plain invitation, and its old member is removed, at the latest
//! after `--replace-after`. If two boards have run with the same id at the same time, the id proves
//! nothing, and an operator must remove the old member.

use std::fs;
use std::path::Path;

use ring::digest::{Context, SHA256};
use solder_base::types::Bytes;

/// Files in which the kernel shows a board's serial number.
const BOARD_SERIALS: [&str; 2] =
    ["/proc/device-tree/serial-number", "/sys/firmware/devicetree/base/serial-number"];

/// The file with a PC's serial number. Some manufacturers do not set it.
const PC_SERIALS: [&str; 1] = ["/sys/class/dmi/id/product_serial"];

/// Name prefixes of virtual network interfaces. Other machines may have such interfaces with the
/// same addresses.
const VIRTUAL_PREFIXES: [&str; 12] = [
    "docker", "br-", "veth", "virbr", "lxc", "tun", "tap", "wg", "podman", "cni", "flannel", "cali",
];
const INTERFACES_DIR: &str = "/sys/class/net";

/// The `addr_assign_type` of a MAC address that is randomly generated at each boot.
const RANDOM_MAC: &str = "1";

/// This bit of the first byte marks a MAC address that software has assigned, as for bridges and
/// tunnels.
const LOCALLY_ADMINISTERED: u8 = 0b10;

/// A shorter serial number is a placeholder.
const SERIAL_LEN_MIN: usize = 4;

/// Enough to rule out accidental collisions.
const FINGERPRINT_BYTES: usize = 16;

/// The hardware id that distinguishes this board from others. Empty if none was found.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Hardware(String);

impl Hardware {
    pub fn detect() -> Hardware {
        let id = first_serial(&BOARD_SERIALS)
            .or_else(|| lowest_mac(Path::new(INTERFACES_DIR)))
            .or_else(|| first_serial(&PC_SERIALS));
        Hardware(id.unwrap_or_default())
    }

    /// A board with this id, for tests.
    pub fn with_id(id: &str) -> Hardware {
        Hardware(id.into())
    }

    /// A hash of the hardware id, which the member table stores in place of the id. It includes the
    /// peer port, because one machine may run several members. Empty if the board has no hardware
    /// id.
    pub fn fingerprint(&self, port: u16) -> Bytes {
        if self.0.is_empty() {
            return Bytes::default();
        }

        let mut hasher = Context::new(&SHA256);
        hasher.update(b"solder board\0");
        hasher.update(self.0.as_bytes());
        hasher.update(&port.to_be_bytes());
        hasher.finish().as_ref()[..FINGERPRINT_BYTES].to_vec().into()
    }

    /// Four hex digits to append to this board's name if another board already has that name.
    pub fn name_suffix(&self) -> String {
        let digits: String = self.0.chars().filter(char::is_ascii_hexdigit).collect();
        match digits.len() {
            0..4 => format!("{:04x}", fastrand::u16(..)),
            length => digits[length - 4..].to_ascii_lowercase(),
        }
    }
}

fn first_serial(paths: &[&str]) -> Option<String> {
    paths.iter().find_map(|path| read_serial(Path::new(path)))
}

fn read_serial(path: &Path) -> Option<String> {
    let bytes = fs::read(path).ok()?;
    let text = String::from_utf8_lossy(&bytes).trim_end_matches('\0').trim().to_owned();

    // Zeros or punctuation: the maker has not set a serial number.
    let is_blank = text.chars().all(|c| c == '0' || !c.is_ascii_alphanumeric());
    let is_serial = !is_blank && text.len() >= SERIAL_LEN_MIN && !text.contains(' ');
    is_serial.then_some(text)
}

/// Returns whether this is the name of a virtual network interface.
pub(super) fn is_virtual(interface: &str) -> bool {
    VIRTUAL_PREFIXES.iter().any(|prefix| interface.starts_with(prefix))
}

/// The lowest MAC address. It is the same at every boot, regardless of the order in which
/// interfaces are detected.
fn lowest_mac(interfaces_dir: &Path) -> Option<String> {
    let interfaces = fs::read_dir(interfaces_dir).ok()?.filter_map(Result::ok);
    let lowest = interfaces.filter_map(|interface| read_stable_mac(&interface)).min()?;
    Some(lowest.text)
}

/// Locally administered addresses sort last, so they are used only if there is no other.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct MacAddress {
    is_locally_administered: bool,
    text: String,
}

/// Reads the MAC address of an interface, unless the address cannot identify the board.
fn read_stable_mac(interface: &fs::DirEntry) -> Option<MacAddress> {
    let assign_type = fs::read_to_string(interface.path().join("addr_assign_type"));
    let is_random = assign_type.is_ok_and(|text| text.trim() == RANDOM_MAC);
    if is_random || is_virtual(&interface.file_name().to_string_lossy()) {
        return None;
    }

    let text = fs::read_to_string(interface.path().join("address")).ok()?;
    let text = text.trim().to_owned();
    let is_zero = text.chars().all(|c| c == '0' || c == ':');
    if is_zero {
        return None;
    }

    let first_byte = u8::from_str_radix(text.get(..2)?, 16).ok()?;
    Some(MacAddress { is_locally_administered: first_byte & LOCALLY_ADMINISTERED != 0, text })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn picks_the_lowest_stable_mac_address() {
        let dir = tempfile::TempDir::new().expect("a temporary directory");
        let put = |name: &str, address: &str| {
            fs::create_dir_all(dir.path().join(name)).expect("free space");
            fs::write(dir.path().join(name).join("address"), address).expect("free space");
        };
        assert_eq!(lowest_mac(dir.path()), None);

        put("lo", "00:00:00:00:00:00\n");
        assert_eq!(lowest_mac(dir.path()), None);

        put("docker0", "02:42:00:00:00:01\n");
        assert_eq!(lowest_mac(dir.path()), None);

        put("usb0", "00:11:22:33:44:55\n");
        fs::write(dir.path().join("usb0/addr_assign_type"), "1\n").expect("free space");
        assert_eq!(lowest_mac(dir.path()), None, "drawn at each boot");

        put("eth1", "02:00:00:00:00:01\n");
        fs::write(dir.path().join("eth1/addr_assign_type"), "3\n").expect("free space");
        assert_eq!(lowest_mac(dir.path()).as_deref(), Some("02:00:00:00:00:01"));

        put("wlan0", "dc:a6:32:01:02:04\n");
        put("eth0", "dc:a6:32:01:02:03\n");
        assert_eq!(lowest_mac(dir.path()).as_deref(), Some("dc:a6:32:01:02:03"));
    }

    #[test]
    fn ignores_placeholder_serial_numbers() {
        let dir = tempfile::TempDir::new().expect("a temporary directory");
        let path = dir.path().join("serial");

        for (text, expected) in [
            ("10000000abcdef01\0", Some("10000000abcdef01")),
            ("0000000000000000\0", None),
            ("To be filled by O.E.M.\n", None),
            ("\0", None),
            ("12\n", None),
        ] {
            fs::write(&path, text).expect("free space");
            assert_eq!(read_serial(&path).as_deref(), expected, "{text:?}");
        }
    }

    #[test]
    fn derives_the_fingerprint_and_name_suffix_from_the_id() {
        let board = Hardware("dc:a6:32:01:02:0F".into());
        assert_eq!(board.name_suffix(), "020f");
        assert_eq!(board.fingerprint(2380), board.fingerprint(2380));
        assert_ne!(board.fingerprint(2380), board.fingerprint(2381));
        assert_eq!(board.fingerprint(1).len(), 16);

        let unknown = Hardware(String::new());
        assert!(unknown.fingerprint(1).is_empty());
        assert_eq!(unknown.name_suffix().len(), 4);
    }
}
