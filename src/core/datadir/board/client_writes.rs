//! Lists the writes that people and their programs have made to a store, so that two copies can be
//! compared after a conflict.
//!
//! What a board writes for itself does not count: the state of its devices, the commands of its
//! rules, and Solder's own keys apart from access tokens. Neither do keys on a lease, because their
//! owners write them again.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use serde::{Deserialize, Serialize};
use solder_base::types::reserved::{ACCESS_PREFIX, BOARD_PREFIX};
use solder_base::types::{Bytes, Command, Entry, KeyRev, LeaseId, Payload, TxnOp, is_private};
use solder_mvcc::store::RevRecord;

use super::device_keys::{DeviceKeys, OwnSwitchDetector};

/// Keeps the list within one message between members.
const WRITES_MAX: usize = 200;
const KEY_BYTES_MAX: usize = 64;

/// Solder writes these keys for alerts, mirrors, discovery and the like.
const OWN_PREFIXES: [&[u8]; 2] = [b"solder/", b"/_etcd/"];

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Write {
    revision: i64,
    /// The start of the key, for people.
    name: String,
    key_crc: u32,
    /// `None` for a delete, and for the pause of a rule.
    value_crc: Option<u32>,
}

/// The latest client writes of one store, oldest first.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct ClientWrites {
    writes: VecDeque<Write>,
    /// Users and roles are not keys, and have their own revision.
    auth_revision: u64,
}

impl ClientWrites {
    /// Names the keys whose last write `other` lacks, newest first. In doubt, a key is included.
    pub fn missing_from(&self, other: &ClientWrites) -> Vec<&str> {
        // The older writes may have dropped out of only one list.
        let first_shared = self.writes.iter().position(|write| other.writes.contains(write));
        let other_values: BTreeMap<_, _> =
            other.writes.iter().map(|write| (write.key_crc, write.value_crc)).collect();

        let mut seen = BTreeSet::new();
        let mut missing = Vec::new();
        for write in self.writes.range(first_shared.unwrap_or(0)..).rev() {
            let is_last = seen.insert(write.key_crc);
            let is_shared = other.writes.contains(write)
                || other_values.get(&write.key_crc) == Some(&write.value_crc);
            if is_last && !is_shared {
                missing.push(write.name.as_str());
            }
        }

        if self.auth_revision > other.auth_revision {
            missing.push("users and roles");
        }
        missing
    }
}

/// Builds `ClientWrites` from a store's history, followed by the entries that it has not applied.
pub struct WriteCollector {
    list: ClientWrites,
    devices: Option<(&'static dyn DeviceKeys, OwnSwitchDetector<'static>)>,
    /// The checksums of the keys that are on a lease. Their deletes do not count either.
    leased: BTreeSet<u32>,
}

impl WriteCollector {
    pub fn new(devices: Option<&'static dyn DeviceKeys>, auth_revision: u64) -> Self {
        WriteCollector {
            list: ClientWrites { writes: VecDeque::new(), auth_revision },
            devices: devices.map(|devices| (devices, OwnSwitchDetector::new(devices))),
            leased: BTreeSet::new(),
        }
    }

    pub fn add_record(&mut self, record: &RevRecord) {
        let key_crc = crc32fast::hash(&record.key);
        let was_leased = self.leased.remove(&key_crc);
        if !record.lease.is_none() {
            self.leased.insert(key_crc);
        }

        let is_leased = if record.tombstone { was_leased } else { !record.lease.is_none() };
        let token_name = record.key.strip_prefix(ACCESS_PREFIX.as_bytes());
        let is_token = token_name.is_some_and(|name| !name.starts_with(BOARD_PREFIX.as_bytes()));
        if !is_token && (self.is_automatic(record) || is_leased) {
            return;
        }

        // A token's key is hidden from clients.
        let start = &record.key[..record.key.len().min(KEY_BYTES_MAX)];
        let name = if is_token { "an access token".to_owned() } else { quoted(start) };
        if self.list.writes.len() == WRITES_MAX {
            self.list.writes.pop_front();
        }
        let value_crc = (!self.is_removal(record)).then(|| crc32fast::hash(self.essence(record)));
        self.list.writes.push_back(Write { revision: record.rev.main.0, name, key_crc, value_crc });
    }

    /// A board that has lost the removal of a rule pauses that rule, so the two count as equal.
    fn is_removal(&self, record: &RevRecord) -> bool {
        let devices = self.devices.as_ref();
        record.tombstone
            || devices
                .is_some_and(|(devices, _)| devices.is_paused_rule(&record.key, &record.value))
    }

    /// After a restart, a board writes a client's "off for 1h" again as "off". So only the first
    /// word of a device's command is compared.
    fn essence<'a>(&self, record: &'a RevRecord) -> &'a [u8] {
        let devices = self.devices.as_ref();
        let is_command =
            devices.is_some_and(|(devices, _)| devices.acknowledgement_of(&record.key).is_some());
        let mut words = record.value.split(|byte| is_command && *byte == b' ');
        words.next().unwrap_or_default()
    }

    fn is_automatic(&mut self, record: &RevRecord) -> bool {
        let key = &record.key[..];
        if is_private(key) || OWN_PREFIXES.iter().any(|prefix| key.starts_with(prefix)) {
            return true;
        }

        let Some((devices, switches)) = &mut self.devices else { return false };
        let switched_by = switches.observe(record);
        devices.author_of(key).is_some() || switched_by.is_some_and(|by| !devices.is_client(&by))
    }

    /// A recovery would apply this entry. Each transaction is assumed to succeed.
    pub fn add_entry(&mut self, entry: &Entry) {
        let Payload::Command { data, .. } = &entry.payload else { return };
        match Command::decode(data) {
            Ok(Command::Put(put)) => self.add_op(&TxnOp::Put(put)),
            Ok(Command::DeleteRange(delete)) => self.add_op(&TxnOp::DeleteRange(delete)),
            Ok(Command::Txn(txn)) => self.add_op(&TxnOp::Txn(Box::new(txn))),
            Ok(Command::Auth(_)) => self.list.auth_revision += 1,
            _ => {}
        }
    }

    fn add_op(&mut self, op: &TxnOp) {
        match op {
            TxnOp::Put(put) => self.add_record(&unapplied(&put.key, Some(&put.value), put.lease)),
            TxnOp::DeleteRange(delete) => {
                self.add_record(&unapplied(&delete.range.key, None, LeaseId::NONE));
            }
            TxnOp::Txn(txn) => txn.success.iter().for_each(|op| self.add_op(op)),
            TxnOp::Range(_) => {}
        }
    }

    pub fn finish(self) -> ClientWrites {
        self.list
    }
}

/// The record of a change that has no revision yet. A delete has no value.
fn unapplied(key: &Bytes, value: Option<&Bytes>, lease: LeaseId) -> RevRecord {
    let rev = KeyRev::new(i64::MAX, 0);
    RevRecord {
        rev,
        key: key.clone(),
        value: value.cloned().unwrap_or_default(),
        create: rev.main,
        version: 1,
        lease,
        tombstone: value.is_none(),
    }
}

fn quoted(key: &[u8]) -> String {
    format!("{:?}", String::from_utf8_lossy(key))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each change is `KEY=VALUE`, `KEY=VALUE@LEASE`, or `KEY` for a delete.
    fn store(history: &str) -> ClientWrites {
        let mut collector = WriteCollector::new(None, 0);
        for (change, revision) in history.split_whitespace().zip(2..) {
            let (change, lease) = change.split_once('@').unwrap_or((change, "0"));
            let (key, value) = change.split_once('=').map_or((change, None), |(k, v)| (k, Some(v)));
            let lease = LeaseId(lease.parse().unwrap());
            let record = unapplied(&key.into(), value.map(Bytes::from).as_ref(), lease);
            collector.add_record(&RevRecord { rev: KeyRev::new(revision, 0), ..record });
        }
        collector.finish()
    }

    #[test]
    fn names_the_writes_that_only_one_copy_has() {
        for (first, second, only_first, only_second) in [
            ("a=1", "a=1 b=1 c=1", "", r#""c" "b""#),
            ("a=1 a=2", "a=1 b=1", r#""a""#, r#""b""#),
            ("a=1 a", "a=1", r#""a""#, ""),
            // A value that returns is a new write, but a write that was repeated is not lost.
            ("a=1 a=2 a=1", "a=1 a=2", r#""a""#, ""),
            ("a=1 b=1", "a=1 solder/alerts/sent=1 b=1", "", ""),
            ("a=1 lock=1@7 lock /_solder/access/~since.1=1", "a=1", "", ""),
            ("a=1 /_solder/access/1=1@7", "a=1", "an access token", ""),
        ] {
            let (one, other) = (store(first), store(second));
            assert_eq!(one.missing_from(&other).join(" "), only_first, "{first}");
            assert_eq!(other.missing_from(&one).join(" "), only_second, "{second}");
        }
    }

    #[test]
    fn a_long_history_hides_no_write_of_the_other_copy() {
        let writes = |count| (0..count).map(|n| format!("k{n}=1 ")).collect::<String>();

        let (long, short) = (store(&writes(1000)), store(&(writes(10) + "lost=1")));
        assert!(short.missing_from(&long).contains(&"\"lost\""));

        let (ahead, behind) = (store(&writes(1010)), store(&writes(1000)));
        assert_eq!(ahead.missing_from(&behind).len(), 10);
        assert!(behind.missing_from(&ahead).is_empty());
    }
}
