//! This board's hardware id: its serial number, or else its MAC address. The cluster uses the id to
//! recognize a board that returns without its data. Safety does not depend on it.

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

/// The hardware id that distinguishes this board from others. Empty if none was found.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Hardware(String);

impl Hardware {
    pub fn detect() -> Hardware {
        let serial = |paths: &[&str]| paths.iter().find_map(|path| read_serial(Path::new(path)));
        let mac = || lowest_mac(Path::new(INTERFACES_DIR));
        Hardware(
            serial(&BOARD_SERIALS).or_else(mac).or_else(|| serial(&PC_SERIALS)).unwrap_or_default(),
        )
    }

    /// A board with this id, for tests.
    #[cfg(test)]
    pub(crate) fn with_id(id: &str) -> Hardware {
        Hardware(id.into())
    }

    /// A hash of the hardware id, for the member's row. It includes the peer port, because one
    /// machine may run several members. The id cannot be derived from the hash. Empty if the board
    /// has no hardware id.
    pub fn fingerprint(&self, port: u16) -> Bytes {
        if self.0.is_empty() {
            return Bytes::default();
        }
        let mut hasher = Context::new(&SHA256);
        hasher.update(b"solder board\0");
        hasher.update(self.0.as_bytes());
        hasher.update(&port.to_be_bytes());
        hasher.finish().as_ref()[..16].to_vec().into()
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

fn read_serial(path: &Path) -> Option<String> {
    let bytes = fs::read(path).ok()?;
    let text = String::from_utf8_lossy(&bytes).trim_end_matches('\0').trim().to_owned();
    // Zeros or punctuation: the maker has not set a serial number.
    let is_blank = text.chars().all(|c| c == '0' || !c.is_ascii_alphanumeric());
    let is_serial = !is_blank && text.len() >= 4 && !text.contains(' ');
    is_serial.then_some(text)
}

/// Returns whether this is the name of a virtual network interface.
pub(super) fn is_virtual(network: &str) -> bool {
    VIRTUAL_PREFIXES.iter().any(|kind| network.starts_with(kind))
}

/// The lowest MAC address. It is the same at every boot, regardless of the order in which
/// interfaces are detected.
fn lowest_mac(network: &Path) -> Option<String> {
    let is_real = |interface: &fs::DirEntry| {
        let kind = fs::read_to_string(interface.path().join("addr_assign_type"));
        let is_random = kind.is_ok_and(|kind| kind.trim() == RANDOM_MAC);
        !is_random && !is_virtual(&interface.file_name().to_string_lossy())
    };
    let interfaces = fs::read_dir(network).ok()?.filter_map(Result::ok).filter(is_real);
    let address = |path: &Path| {
        let text = fs::read_to_string(path.join("address")).ok()?;
        let text = text.trim().to_owned();
        // Bit 1 of the first byte marks a locally administered address, as bridges and tunnels
        // have. Such an address is used only if there is no other.
        let is_local_mac = u8::from_str_radix(text.get(..2)?, 16).ok()? & 2 != 0;
        text.bytes().any(|byte| !b"0:".contains(&byte)).then_some((is_local_mac, text))
    };
    interfaces.filter_map(|interface| address(&interface.path())).min().map(|(_, text)| text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_board_is_known_by_its_card() {
        let dir = tempfile::TempDir::new().expect("a temporary directory");
        let put = |name: &str, address: &str| {
            fs::create_dir_all(dir.path().join(name)).expect("room");
            fs::write(dir.path().join(name).join("address"), address).expect("room");
        };
        assert_eq!(lowest_mac(dir.path()), None);
        put("lo", "00:00:00:00:00:00\n");
        assert_eq!(lowest_mac(dir.path()), None);
        put("docker0", "02:42:00:00:00:01\n");
        assert_eq!(lowest_mac(dir.path()), None);
        put("usb0", "00:11:22:33:44:55\n");
        fs::write(dir.path().join("usb0/addr_assign_type"), "1\n").expect("room");
        assert_eq!(lowest_mac(dir.path()), None, "drawn at each boot");
        put("eth1", "02:00:00:00:00:01\n");
        fs::write(dir.path().join("eth1/addr_assign_type"), "3\n").expect("room");
        assert_eq!(lowest_mac(dir.path()).as_deref(), Some("02:00:00:00:00:01"));
        put("wlan0", "dc:a6:32:01:02:04\n");
        put("eth0", "dc:a6:32:01:02:03\n");
        assert_eq!(lowest_mac(dir.path()).as_deref(), Some("dc:a6:32:01:02:03"));
    }

    #[test]
    fn a_serial_number_is_one() {
        let dir = tempfile::TempDir::new().expect("a temporary directory");
        let path = dir.path().join("serial");
        for (text, expected) in [
            ("10000000abcdef01\0", Some("10000000abcdef01")),
            ("0000000000000000\0", None),
            ("To be filled by O.E.M.\n", None),
            ("\0", None),
            ("12\n", None),
        ] {
            fs::write(&path, text).expect("room");
            assert_eq!(read_serial(&path).as_deref(), expected, "{text:?}");
        }
    }

    #[test]
    fn marks_and_digits() {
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
