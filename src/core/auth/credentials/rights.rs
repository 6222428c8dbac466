//! The rights of an access token, and the check of a request's required permissions against them.

use std::fmt;

use solder_base::types::reserved::MIRROR_PREFIX;
use solder_base::types::{Bytes, KeyRange, RangeEnd};

/// The keys of all devices.
pub(super) const DEVICES_PREFIX: &str = "devices/";

/// A permission that a request needs. A request is allowed only if it has all of them.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Need {
    /// Any valid credential is enough.
    Authenticated,
    Read(KeyRange),
    Write(KeyRange),
    Delete(KeyRange),
    /// To send or withdraw a level or a number through this key, which is a device's key `set`.
    /// Permission to write the key includes this.
    Switch(KeyRange),
    /// To change something that is not a key, such as a lease.
    Mutate,
    /// To change members, settings, access tokens or a board itself.
    Admin,
    /// To read the whole store, including password hashes and data that is hidden from clients.
    ReadAll,
}

/// What an access token may do. The empty prefix stands for all keys.
///
/// The lists are sorted and have no redundant prefix, so the order and repetition of an operator's
/// flags do not affect equality.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rights {
    write_prefixes: Vec<Bytes>,
    read_prefixes: Vec<Bytes>,
    /// The devices that the token may see and switch: `DEVICES_PREFIX`, or a prefix for each device.
    switch_prefixes: Vec<Bytes>,
}

/// An access token as the cluster stores it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct AccessToken {
    /// SHA-256 of the secret.
    pub hash: [u8; 32],
    pub rights: Rights,
}

impl Rights {
    pub(super) fn new(write: Vec<Bytes>, read: Vec<Bytes>, switch: Vec<Bytes>) -> Rights {
        Rights {
            write_prefixes: outermost(write),
            read_prefixes: outermost(read),
            switch_prefixes: outermost(switch),
        }
    }

    pub fn unrestricted() -> Rights {
        Rights::read_write(Bytes::new())
    }

    pub(crate) fn read_write(prefix: Bytes) -> Rights {
        Rights::new(vec![prefix], Vec::new(), Vec::new())
    }

    pub(crate) fn read_only(prefix: Bytes) -> Rights {
        Rights::new(Vec::new(), vec![prefix], Vec::new())
    }

    /// The prefixes that the token may read and write.
    pub fn write_prefixes(&self) -> &[Bytes] {
        &self.write_prefixes
    }

    /// The prefixes that the token may only read.
    pub fn read_prefixes(&self) -> &[Bytes] {
        &self.read_prefixes
    }

    pub fn prefixes(&self) -> impl Iterator<Item = &Bytes> {
        self.write_prefixes.iter().chain(&self.read_prefixes)
    }

    /// Whether the token may see and switch devices. Such a token can write no device key
    /// otherwise. The API also checks the kind of device that it switches, so this is the only right
    /// that a program without devices cannot enforce. All others are prefixes.
    pub fn switches_devices(&self) -> bool {
        !self.switch_prefixes.is_empty()
    }

    /// The prefix of each device that the token may switch. Empty if it may switch all or none.
    pub fn device_prefixes(&self) -> impl Iterator<Item = &Bytes> {
        self.switch_prefixes.iter().filter(|prefix| device_of_prefix(prefix).is_some())
    }

    /// Whether the token may change some devices of a board, but not all. What such a token sets up
    /// ends with it.
    pub fn is_for_single_devices(&self) -> bool {
        self.write_prefixes.iter().chain(&self.switch_prefixes).any(|prefix| {
            let path = prefix.strip_prefix(DEVICES_PREFIX.as_bytes()).unwrap_or_default();
            path.splitn(2, |&byte| byte == b'/').nth(1).is_some_and(|device| !device.is_empty())
        })
    }

    pub fn is_unrestricted(&self) -> bool {
        self.write_prefixes.iter().any(|prefix| prefix.is_empty())
    }

    pub fn is_read_only(&self) -> bool {
        self.write_prefixes.is_empty() && !self.switches_devices()
    }

    pub fn allows(&self, required: &Need) -> bool {
        match required {
            Need::Authenticated => true,
            Need::Read(range) => self.may_read(range),
            Need::Write(range) | Need::Delete(range) => self.may_write(range),
            Need::Switch(key) => self.may_switch(key) || self.may_write(key),
            Need::Mutate => !self.write_prefixes.is_empty(),
            Need::Admin | Need::ReadAll => self.is_unrestricted(),
        }
    }

    /// Returns the parts of `prefix` that the token may read, as sorted and disjoint prefixes.
    pub fn readable_under(&self, prefix: &[u8]) -> Vec<Bytes> {
        if self.may_read(&KeyRange::prefix(prefix)) {
            return vec![prefix.into()];
        }

        let readable = self.prefixes().chain(&self.switch_prefixes).cloned();
        outermost(readable.filter(|own| own.starts_with(prefix)).collect())
    }

    fn may_read(&self, range: &KeyRange) -> bool {
        let mut all_prefixes = self.prefixes().chain(&self.switch_prefixes);
        self.prefixes().any(|prefix| covers(prefix, range))
            || self.may_switch(range)
            || all_prefixes.any(|prefix| is_state_of_device(prefix, range))
    }

    fn may_switch(&self, range: &KeyRange) -> bool {
        self.switch_prefixes.iter().any(|prefix| is_within_prefix(range, prefix))
    }

    fn may_write(&self, range: &KeyRange) -> bool {
        self.write_prefixes.iter().any(|prefix| covers(prefix, range))
    }
}

/// Completes a sentence that begins with the token's name.
impl fmt::Display for Rights {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_unrestricted() {
            return f.write_str("has no limits");
        }

        let mut abilities = Vec::new();
        abilities.extend(describe_ability("use", &self.write_prefixes));
        abilities.extend(describe_ability("read", &self.read_prefixes));

        let devices = self.device_prefixes().filter_map(|prefix| device_of_prefix(prefix));
        let devices: Vec<&str> = devices.collect();
        if !devices.is_empty() {
            abilities.push(format!("see and switch {}", devices.join(", ")));
        } else if self.switches_devices() {
            abilities.push("see and switch devices".to_owned());
        }
        write!(f, "can only {}", abilities.join(", and "))
    }
}

fn describe_ability(verb: &str, prefixes: &[Bytes]) -> Option<String> {
    if prefixes.first()?.is_empty() {
        return Some(verb.to_owned());
    }

    let quoted: Vec<String> =
        prefixes.iter().map(|prefix| format!("{:?}", String::from_utf8_lossy(prefix))).collect();
    Some(format!("{verb} keys that begin with {}", quoted.join(" or ")))
}

/// Returns `BOARD/NAME` if `prefix` is `devices/BOARD/NAME/`.
pub(super) fn device_of_prefix(prefix: &[u8]) -> Option<&str> {
    let device = str::from_utf8(prefix).ok()?.strip_prefix(DEVICES_PREFIX)?.strip_suffix('/')?;
    let (board, name) = device.split_once('/')?;
    (!board.is_empty() && !name.is_empty() && !name.contains('/')).then_some(device)
}

/// Sorts the prefixes, and drops each prefix that another one covers.
fn outermost(mut prefixes: Vec<Bytes>) -> Vec<Bytes> {
    prefixes.sort();
    prefixes.dedup_by(|later, earlier| later.starts_with(earlier));
    prefixes
}

fn covers(prefix: &[u8], range: &KeyRange) -> bool {
    prefix.is_empty()
        || is_within_prefix(range, prefix)
        || is_within_prefix(range, &[MIRROR_PREFIX.as_bytes(), prefix].concat())
}

/// Returns whether `prefix` is `devices/BOARD/NAME/`, and `range` is that device's state key.
///
/// The state key has no final slash, so a prefix of it would also cover devices with longer names.
/// Reading it reveals nothing new, because the device's key `info` has the state too.
fn is_state_of_device(prefix: &[u8], range: &KeyRange) -> bool {
    range.is_single()
        && prefix.strip_suffix(b"/") == Some(&range.key[..])
        && device_of_prefix(prefix).is_some()
}

/// Returns whether every possible key in `range` starts with `prefix`, including keys that do not
/// exist yet.
fn is_within_prefix(range: &KeyRange, prefix: &[u8]) -> bool {
    let allowed = KeyRange::prefix(prefix);
    let ends_within = match (range.end(), allowed.end()) {
        (RangeEnd::Single, _) | (_, RangeEnd::Open) => true,
        (RangeEnd::Open, _) => false,
        (RangeEnd::Before(end), RangeEnd::Before(allowed_end)) => end <= allowed_end,
        (RangeEnd::Before(_), RangeEnd::Single) => false,
    };
    range.key.starts_with(prefix) && ends_within
}

#[cfg(test)]
mod tests {
    use super::*;

    fn range(key: &str, end: &str) -> KeyRange {
        KeyRange::new(key.as_bytes(), end.as_bytes())
    }

    #[test]
    fn a_prefix_covers_what_begins_with_it() {
        let rights = Rights::read_write(b"hall/".into());

        for (key, end) in [
            ("hall/", ""),
            ("hall/lamp", ""),
            ("hall/", "hall0"),
            ("hall/a", "hall/b"),
            ("hall/b", "hall/a"),
        ] {
            assert!(rights.allows(&Need::Read(range(key, end))), "{key} {end}");
            assert!(rights.allows(&Need::Write(range(key, end))), "{key} {end}");
        }

        for (key, end) in [
            ("hall", ""),
            ("attic/", ""),
            ("hall/", "\0"),
            ("hall/lamp", "\0"),
            ("hall/", "hall0\0"),
            ("hall/", "z"),
            ("hall", "hall0"),
            ("\0", "\0"),
            ("", ""),
        ] {
            assert!(!rights.allows(&Need::Read(range(key, end))), "{key} {end}");
            assert!(!rights.allows(&Need::Write(range(key, end))), "{key} {end}");
        }

        assert!(rights.allows(&Need::Authenticated));
        assert!(!rights.allows(&Need::Admin));
    }

    /// No key sorts after the keys that start with 0xff.
    #[test]
    fn the_highest_prefix_covers_an_open_range() {
        let rights = Rights::read_write(b"\xff".into());

        assert!(rights.allows(&Need::Read(KeyRange::new(b"\xff", b"\0"))));
        assert!(!rights.allows(&Need::Read(KeyRange::new(b"\xfe", b"\0"))));
    }

    #[test]
    fn read_only_rights_allow_no_changes() {
        let rights = Rights::read_only(Bytes::new());

        assert!(rights.allows(&Need::Read(KeyRange::all())));
        assert!(rights.allows(&Need::Authenticated));
        assert!(!rights.allows(&Need::Write(range("a", ""))));
        assert!(!rights.allows(&Need::Mutate));
    }

    #[test]
    fn a_prefix_below_a_board_is_for_single_devices() {
        let is_single = |prefix: &str| Rights::read_write(prefix.into()).is_for_single_devices();

        for prefix in ["devices/hall/lamp/", "devices/hall/la", "devices/hall/lamp/rule/"] {
            assert!(is_single(prefix), "{prefix}");
        }
        for prefix in ["", "devices/", "devices/hall", "devices/hall/", "other/hall/lamp/"] {
            assert!(!is_single(prefix), "{prefix}");
        }
    }

    #[test]
    fn unrestricted_rights_allow_everything() {
        let rights = Rights::unrestricted();

        assert!(rights.allows(&Need::Admin));
        assert!(rights.allows(&Need::Write(KeyRange::all())));
    }
}
