//! Reads the keys under a prefix at one revision, from a cluster or from a backup file.

use std::collections::BTreeMap;
use std::path::Path;

use solder_backup::etcd_snapshot::{EtcdSnapshot, HashCheck};
use solder_base::types::{Bytes, KeyRange, KeyRev, LeaseId, is_private};
use solder_cli::Session;
use solder_cli_base::store::{self, RangeCursor};
use solder_cli_base::{CliResult, Progress};
use solder_client::client::{Client, ClientError};
use solder_device_logic::{DEVICES, DeviceRegistry, KeyRow, Overview};
use solder_replica::snapshot::{Block, BlockReader, BlockSource, SnapshotError};

use super::kinds::KeyKind;

/// A read starts again if its revision is compacted between two pages. That rarely happens twice.
const READ_ATTEMPTS_MAX: usize = 3;

const CURRENT_REVISION: i64 = 0;

pub(super) struct StoredKey {
    pub(super) value: Bytes,
    pub(super) mod_revision: i64,
    pub(super) has_lease: bool,
}

pub(super) type StoredKeys = BTreeMap<Bytes, StoredKey>;

impl StoredKey {
    pub(super) fn is_configuration(&self, key: &[u8]) -> bool {
        !self.has_lease && !matches!(KeyKind::of(key), KeyKind::Omitted(_))
    }
}

/// Returns the devices that these keys describe.
pub(super) fn overview(keys: &StoredKeys) -> Overview {
    let mut registry = DeviceRegistry::new(None);
    for (key, stored) in keys.iter().filter(|(key, _)| key.starts_with(DEVICES.as_bytes())) {
        registry.apply(&KeyRow {
            rev: KeyRev::new(stored.mod_revision, 0),
            key: key.clone(),
            value: stored.value.clone(),
            lease: LeaseId::NONE,
            tombstone: false,
        });
    }
    registry.overview()
}

/// Returns a client whose timeouts allow for large requests on a slow link.
pub(super) fn bulk_client(session: &Session) -> Client {
    Client::new(session.client.options().clone()).for_bulk_transfers()
}

pub(super) async fn read_cluster(client: &Client, prefix: &[u8]) -> CliResult<StoredKeys> {
    for _ in 1..READ_ATTEMPTS_MAX {
        match read_revision(client, prefix, CURRENT_REVISION).await {
            Err(error) if store::has_code(&error, ClientError::OUT_OF_RANGE) => {}
            result => return Ok(result?),
        }
    }
    Ok(read_revision(client, prefix, CURRENT_REVISION).await?)
}

pub(super) async fn read_revision(
    client: &Client,
    prefix: &[u8],
    revision: i64,
) -> Result<StoredKeys, ClientError> {
    let progress = Progress::start("reading keys");
    let mut cursor = RangeCursor::new(client, store::range_at(KeyRange::prefix(prefix), revision));

    let mut keys = StoredKeys::new();
    while let Some(kv) = cursor.next().await? {
        let has_lease = kv.lease != 0;
        keys.insert(
            kv.key,
            StoredKey { value: kv.value, mod_revision: kv.mod_revision, has_lease },
        );
        progress.set_amount(keys.len(), cursor.total.unwrap_or_default());
    }
    Ok(keys)
}

/// Reads and verifies a whole snapshot, in Solder's format or in etcd's.
pub(super) fn read_backup(path: &Path, prefix: &[u8]) -> Result<StoredKeys, SnapshotError> {
    let skip_hash_check = false;
    match BlockReader::open(path, skip_hash_check) {
        Err(SnapshotError::Etcd { .. }) => {
            replay(EtcdSnapshot::open(path, HashCheck::Required)?.blocks(), prefix)
        }
        reader => replay(reader?, prefix),
    }
}

/// Applies a snapshot's changes in order. Skips the keys that a server hides from clients.
fn replay(mut blocks: impl BlockSource, prefix: &[u8]) -> Result<StoredKeys, SnapshotError> {
    blocks.head()?;

    let mut keys = StoredKeys::new();
    while let Some(block) = blocks.next_block()? {
        let Block::Records(records) = block else { continue };

        for record in records {
            if record.tombstone {
                keys.remove(&record.key);
            } else if record.key.starts_with(prefix) && !is_private(&record.key) {
                let stored = StoredKey {
                    value: record.value,
                    mod_revision: record.rev.main.0,
                    has_lease: !record.lease.is_none(),
                };
                keys.insert(record.key, stored);
            }
        }
    }
    Ok(keys)
}
