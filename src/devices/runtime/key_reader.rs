//! Reads and watches the keys under `devices/` in this board's own store. Everything passes through
//! a `KeyFilter`, so no key can make a read fail. A read omits the rules that have ended with their
//! access token, even if the store still has them.

use std::collections::BTreeSet;

use solder_base::key_limits::KeyProblem;
use solder_base::types::{Error, KeyRange, Revision};
use solder_device_logic::{BoardList, DEVICES, DeviceName, KeyRow};
use solder_event_loop::WatchStream;
use solder_member::{Cluster, into_events};
use solder_mvcc::store::{RecordRef, RevRecord};

use super::ended_tokens::has_ended;
use super::key_filter::KeyFilter;

/// Makes any number of reads, all at the revision of the first.
pub(super) struct KeyReader {
    cluster: Cluster,
    filter: KeyFilter,
    /// Zero before the first read. As in etcd, that stands for the latest revision.
    revision: Revision,
}

impl KeyReader {
    pub(super) fn new(cluster: &Cluster) -> KeyReader {
        KeyReader::for_devices(cluster, BTreeSet::new())
    }

    /// The keys of these devices of this board are read even if the board has not listed them yet.
    pub(super) fn for_devices(cluster: &Cluster, configured: BTreeSet<String>) -> KeyReader {
        let mut filter = KeyFilter::new(cluster.name(), configured);
        filter.members = member_names(cluster);
        KeyReader { cluster: cluster.clone(), filter, revision: Revision(0) }
    }

    /// Returns the needed keys of all boards.
    pub(super) async fn read_all(
        &mut self,
        is_needed: impl Fn(&[u8]) -> bool,
    ) -> Result<Vec<RevRecord>, Error> {
        self.read(KeyRange::prefix(DEVICES.as_bytes()), is_needed).await
    }

    pub(super) async fn read(
        &mut self,
        range: KeyRange,
        is_needed: impl Fn(&[u8]) -> bool,
    ) -> Result<Vec<RevRecord>, Error> {
        let mut records = Vec::new();
        let mut visit = |record: RecordRef<'_>| {
            if is_needed(record.key) && !has_ended(&self.cluster, record.lease) {
                records.extend(self.filter.admit(record));
            } else if is_list(record.key) {
                // The filter needs every list, to know which devices exist.
                self.filter.admit(record);
            }
        };

        self.revision = self.cluster.scan(range, self.revision, &mut visit).await?;
        Ok(records)
    }

    /// Returns the keys of one device, and its board's list without the other devices.
    pub(super) async fn read_device(
        &mut self,
        device: &DeviceName,
    ) -> Result<Vec<RevRecord>, Error> {
        let mut records = Vec::new();
        let mut visit = |record: RecordRef<'_>| {
            if let Some(list) = BoardList::parse_only(record.value, &device.name) {
                let value = &serde_json::to_vec(&list).expect("a parsed list serializes");
                records.extend(self.filter.admit(RecordRef { value, ..record }));
            }
        };
        let list_key = KeyRange::single(BoardList::key(&device.board));
        self.revision = self.cluster.scan(list_key, self.revision, &mut visit).await?;

        let prefix = format!("{DEVICES}{device}/");
        records.extend(self.read(KeyRange::prefix(prefix.as_bytes()), |_| true).await?);
        Ok(records)
    }

    pub(super) fn revision(&self) -> Revision {
        self.revision
    }

    pub(super) fn problems(&self) -> Vec<KeyProblem> {
        self.filter.problems.listed().to_vec()
    }

    /// Watches for all changes after the reads.
    pub(super) fn watch(self) -> Result<KeyWatch, Error> {
        let KeyReader { cluster, filter, revision } = self;
        let stream = cluster.watch_after(KeyRange::prefix(DEVICES.as_bytes()), revision)?;
        Ok(KeyWatch { cluster, filter, stream })
    }
}

pub(super) struct KeyWatch {
    cluster: Cluster,
    filter: KeyFilter,
    stream: WatchStream,
}

impl KeyWatch {
    /// Waits for changed keys. Returns `None` if all keys must be read again. Cancel-safe.
    pub(super) async fn next(&mut self) -> Result<Option<Vec<KeyRow>>, Error> {
        let message = self.stream.next().await?;
        let Some(events) = into_events(message.payload) else { return Ok(None) };

        let mut rows = Vec::new();
        for event in &events {
            let change = event.record.as_record();
            if is_list(change.key) {
                self.filter.members = member_names(&self.cluster);
            }
            if self.filter.is_outdated_by(change) {
                return Ok(None);
            }
            rows.extend(self.filter.admit(change).map(key_row));
        }
        Ok(Some(rows))
    }

    /// The revision up to which `next` has returned all changes. `None` while changes are waiting.
    pub(super) fn delivered_revision(&self) -> Option<Revision> {
        self.stream.synced()
    }
}

fn is_list(key: &[u8]) -> bool {
    BoardList::board_from_key(key).is_some()
}

/// A board that is still joining is not a member yet, and the keys may have its former name.
fn member_names(cluster: &Cluster) -> BTreeSet<String> {
    let mut names: BTreeSet<String> = cluster.named_members().into_values().collect();
    names.insert(cluster.name());
    names.extend(cluster.former_name());
    names
}

/// Converts a record of the store for the controller and the registry.
pub(super) fn key_row(record: RevRecord) -> KeyRow {
    let RevRecord { rev, key, value, lease, tombstone, .. } = record;
    KeyRow { rev, key, value, lease, tombstone }
}
