//! Decides which keys under `devices/` a board holds in memory. There is no I/O here.
//!
//! - An oversized value is replaced with a value that does not parse. So an oversized limit counts
//!   as tripped, and an oversized report makes its device unknown.
//! - A device is *known* if its board is a member and lists it. It always gets its keys, except
//!   that its rules and wires have a quota.
//! - The keys of all unknown devices share a few quotas.
//!
//! Memory thus depends on the boards' configuration, and not on what clients write. A board's list
//! sorts before the keys of its devices, so one pass is enough.

use std::collections::{BTreeMap, BTreeSet};

use serde::de::IgnoredAny;
use solder_base::key_limits::{KeyFault, KeyProblem, KeyProblems, KeyQuotas};
use solder_device_logic::{BoardList, DeviceName, KeyPart};
use solder_mvcc::store::{RecordRef, RevRecord};

/// The limit for a command, a label, a rule or a limit. The longest useful rule has about 1 KiB.
const TEXT_BYTES_MAX: usize = 8 << 10;

/// The limit for a board's list, a report or a saved state. It fits a thousand lines or devices.
const JSON_BYTES_MAX: usize = 256 << 10;

/// What a key costs besides its bytes, so that the quotas also limit the number of keys.
const KEY_OVERHEAD_BYTES: usize = 256;

/// No parser of a device's key accepts this, except that of labels.
const UNREADABLE: &[u8] = b"(oversized)";

/// Keys that share a quota. Limited access tokens can fill only the first two kinds.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Group {
    AutomationsOf(DeviceName),
    UnknownClientKeys,
    UnknownLimits,
    UnknownBoardKeys,
}

impl Group {
    fn of_unknown(part: &KeyPart) -> Group {
        match part {
            KeyPart::Limit => Group::UnknownLimits,
            KeyPart::State | KeyPart::Info | KeyPart::Reason | KeyPart::Saved => {
                Group::UnknownBoardKeys
            }
            _ => Group::UnknownClientKeys,
        }
    }

    fn bytes_max(&self) -> usize {
        match self {
            // About 200 wires or short rules.
            Group::AutomationsOf(_) => 64 << 10,
            // About 1700 keys of removed devices, or of boards that have yet to join.
            Group::UnknownClientKeys | Group::UnknownLimits => 512 << 10,
            // The lists, reports and saved states of removed boards.
            Group::UnknownBoardKeys => 4 << 20,
        }
    }
}

/// Filters one read of the keys, and the changes that follow it.
#[derive(Default)]
pub(super) struct KeyFilter {
    own_board: String,
    /// This board's devices, which its list may not have yet.
    configured: BTreeSet<String>,
    /// The names of the boards whose lists count.
    pub(super) members: BTreeSet<String>,
    /// The devices of each member. This board also has its free lines here.
    listed: BTreeMap<String, BTreeSet<String>>,
    quotas: KeyQuotas<Group>,
    /// The groups of which a key was left out.
    overflowed: BTreeSet<Group>,
    pub(super) problems: KeyProblems,
}

impl KeyFilter {
    pub(super) fn new(own_board: String, configured: BTreeSet<String>) -> KeyFilter {
        KeyFilter { own_board, configured, ..KeyFilter::default() }
    }

    /// Returns what a reader should see of a key or of its change, if anything.
    pub(super) fn admit(&mut self, record: RecordRef<'_>) -> Option<RevRecord> {
        if let Some((device, part)) = DeviceName::from_key(record.key) {
            return self.admit_device_key(record, device, &part);
        }
        if let Some(board) = BoardList::board_from_key(record.key) {
            return self.admit_list(record, board);
        }

        // Other programs may keep their own keys here.
        if let Err(fault) = KeyFault::check_size(record.value, TEXT_BYTES_MAX) {
            self.report(record, fault, None);
        } else if str::from_utf8(record.key).is_err() {
            self.report(record, KeyFault::InvalidName, None);
        } else if !record.tombstone && self.is_under_known_device(record.key) {
            // This may be a misspelled limit that the user relies on.
            self.report(record, KeyFault::UnknownName, None);
        }
        None
    }

    fn is_under_known_device(&self, key: &[u8]) -> bool {
        let key = String::from_utf8_lossy(key);
        matches!(
            Vec::from_iter(key.splitn(4, '/'))[..],
            [_, board, name, _] if self.is_known(&DeviceName::new(board, name))
        )
    }

    /// Returns whether this change may give a known device a key that was left out. The caller must
    /// then read all keys again.
    pub(super) fn is_outdated_by(&self, change: RecordRef<'_>) -> bool {
        if self.overflowed.is_empty() {
            return false;
        }

        if let Some((output, KeyPart::Wire(_) | KeyPart::Rule(_))) =
            DeviceName::from_key(change.key)
        {
            let may_free_space = change.tombstone || change.version > 1;
            return may_free_space && self.overflowed.contains(&Group::AutomationsOf(output));
        }

        let Some(board) = BoardList::board_from_key(change.key) else { return false };
        self.members.contains(board)
            && self
                .parse_list(board, change.value)
                .is_ok_and(|names| self.listed.get(board) != Some(&names))
    }

    fn admit_list(&mut self, mut record: RecordRef<'_>, board: &str) -> Option<RevRecord> {
        let is_member = self.members.contains(board);
        match self.parse_list(board, record.value) {
            Ok(names) if is_member => {
                self.listed.insert(board.to_owned(), names);
            }
            Ok(_) => {}
            Err(_) if record.tombstone => {}
            Err(fault) => {
                self.report(record, fault, is_member.then(|| board.to_owned()));
                record.value = UNREADABLE;
            }
        }

        self.charge(record, (!is_member).then_some(Group::UnknownBoardKeys))
    }

    /// Returns the names that a board's list makes known.
    fn parse_list(&self, board: &str, value: &[u8]) -> Result<BTreeSet<String>, KeyFault> {
        KeyFault::check_size(value, JSON_BYTES_MAX)?;
        let list = BoardList::parse(value).ok_or(KeyFault::InvalidValue)?;

        let mut names: BTreeSet<String> = list.devices.into_keys().collect();
        if board == self.own_board {
            names.extend(list.lines.into_iter().map(|line| line.name));
        }
        Ok(names)
    }

    fn admit_device_key(
        &mut self,
        mut record: RecordRef<'_>,
        device: DeviceName,
        part: &KeyPart,
    ) -> Option<RevRecord> {
        let is_known = self.is_known(&device);
        if !record.tombstone
            && let Err(fault) = check_value(part, record.value)
        {
            self.report(record, fault, is_known.then(|| device.to_string()));
            if matches!(fault, KeyFault::TooLarge { .. }) {
                record.value = if *part == KeyPart::Label { b"" } else { UNREADABLE };
            }
        }

        let group = match part {
            _ if !is_known => Some(Group::of_unknown(part)),
            KeyPart::Wire(_) | KeyPart::Rule(_) => Some(Group::AutomationsOf(device)),
            _ => None,
        };
        self.charge(record, group)
    }

    fn is_known(&self, device: &DeviceName) -> bool {
        let is_configured =
            device.board == self.own_board && self.configured.contains(&device.name);
        is_configured
            || self.listed.get(&device.board).is_some_and(|names| names.contains(&device.name))
    }

    /// Counts a key against the quota of its group, if it has a group.
    fn charge(&mut self, record: RecordRef<'_>, group: Option<Group>) -> Option<RevRecord> {
        let was_admitted = self.quotas.release(record.key);
        let Some(group) = group.filter(|_| !record.tombstone) else { return Some(record.into()) };

        let key_bytes = KEY_OVERHEAD_BYTES + record.key.len();
        if self.quotas.try_charge(
            record.key,
            &group,
            key_bytes + record.value.len(),
            group.bytes_max(),
        ) {
            return Some(record.into());
        }

        let output =
            if let Group::AutomationsOf(output) = &group { Some(output.to_string()) } else { None };
        let is_first = self.overflowed.insert(group.clone());

        // An output must learn that it lacks rules, because `combine all` would otherwise switch it
        // on. And no reader may keep the previous value of a key.
        let needs_marker = was_admitted || (is_first && output.is_some());
        if is_first {
            self.report(record, KeyFault::TooMany, output);
        }
        if !needs_marker {
            return None;
        }

        self.quotas.try_charge(record.key, &group, key_bytes, usize::MAX);
        Some(RecordRef { value: UNREADABLE, ..record }.into())
    }

    fn report(&mut self, record: RecordRef<'_>, fault: KeyFault, owner: Option<String>) {
        self.problems.add(KeyProblem { key: record.key.into(), fault, owner });
    }
}

/// Checks the size and the encoding. The registry explains a rule or a limit with wrong syntax.
fn check_value(part: &KeyPart, value: &[u8]) -> Result<(), KeyFault> {
    let is_valid = if matches!(part, KeyPart::Info | KeyPart::Saved) {
        KeyFault::check_size(value, JSON_BYTES_MAX)?;
        serde_json::from_slice::<IgnoredAny>(value).is_ok()
    } else {
        KeyFault::check_size(value, TEXT_BYTES_MAX)?;
        str::from_utf8(value).is_ok()
    };

    if is_valid { Ok(()) } else { Err(KeyFault::InvalidValue) }
}
