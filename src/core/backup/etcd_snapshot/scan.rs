//! Reads every row of etcd's database once, before a restore writes anything. The scan checks that
//! Solder can hold the data, and keeps everything except the history in memory.
//!
//! ```text
//!   bucket    key                   value
//!   key       see `records`
//!   auth*     see `auth`
//!   lease     ID, big-endian        protobuf 1: ID   2: TTL   3: remaining TTL, if checkpointed
//!   meta      scheduledCompactRev   the revision of the last compaction
//!             finishedCompactRev    the last compaction whose obsolete rows are all deleted
//!   members   ID                    only counted, because a restore starts a new cluster
//! ```

use std::collections::BTreeMap;

use solder_base::types::{AuthState, LeaseId, Revision, limits};
use solder_cli_base::progress;
use solder_client::internal::protobuf;
use solder_client::rpc::proto::Wire;
use solder_mvcc::store::Lease;

use super::auth::AuthBuilder;
use super::bbolt::{Cursor, Database, Row};
use super::checksums::Crc32c;
use super::error::ImportError::{self, Damaged};
use super::records::{self, ROW_BYTES_MAX};

const LEASE_ID_FIELD: u32 = 1;
const TTL_FIELD: u32 = 2;
const REMAINING_TTL_FIELD: u32 = 3;

const NEVER_COMPACTED: Revision = Revision(-1);

/// The result of a scan.
pub(super) struct Contents {
    /// The start of the `key` bucket, and the total size of its values.
    pub(super) history: Cursor,
    pub(super) history_bytes: u64,
    pub(super) revision: Revision,
    pub(super) compaction: Compaction,
    pub(super) leases: BTreeMap<LeaseId, Lease>,
    pub(super) auth: AuthState,
    pub(super) members: u64,
    /// The number of rows in all buckets, and their checksum, as etcdutl 3.5 prints them.
    pub(super) rows: u64,
    pub(super) status_hash: u32,
    /// A checksum of only the imported data. Members of etcd with equal data have equal checksums.
    pub(super) data_hash: u32,
}

/// etcd rejects reads as soon as a compaction is scheduled, and deletes the rows in the background.
#[derive(Clone, Copy)]
pub(super) struct Compaction {
    pub(super) scheduled: Revision,
    pub(super) finished: Revision,
}

pub(super) fn scan(database: &Database) -> Result<Contents, ImportError> {
    let buckets = database.buckets()?;
    let find = |wanted: &[u8]| {
        let bucket = buckets.iter().find(|(name, _)| name == wanted);
        bucket.map(|(_, cursor)| cursor.clone()).ok_or(ImportError::NotEtcd)
    };

    let compaction = read_compaction(database, find(b"meta")?)?;
    let mut scanner = Scanner::new(find(b"key")?, compaction);

    let mut scanned_bytes = 0;
    for (bucket, mut cursor) in buckets {
        scanner.status_hash.update(&bucket);
        while let Some(row) = cursor.next(database)? {
            let value = read_value(database, &bucket, &row)?;
            scanner.add_row(&bucket, &row.key, &value)?;

            scanned_bytes += row.value_bytes();
            progress::set_fraction(scanned_bytes, database.size_bytes());
        }
    }
    scanner.finish()
}

struct Scanner {
    contents: Contents,
    auth: AuthBuilder,
    status_hash: Crc32c,
    data_hash: crc32fast::Hasher,
}

impl Scanner {
    fn new(history: Cursor, compaction: Compaction) -> Scanner {
        let contents = Contents {
            history,
            history_bytes: 0,
            // A compaction can remove the newest row, if that row is a deletion.
            revision: compaction.scheduled.max(Revision(1)),
            compaction,
            leases: BTreeMap::new(),
            auth: AuthState::default(),
            members: 0,
            rows: 0,
            status_hash: 0,
            data_hash: 0,
        };
        Scanner {
            contents,
            auth: AuthBuilder::default(),
            status_hash: Crc32c::new(),
            data_hash: crc32fast::Hasher::new(),
        }
    }

    fn add_row(&mut self, bucket: &[u8], key: &[u8], value: &[u8]) -> Result<(), ImportError> {
        self.contents.rows += 1;
        self.status_hash.update(key);
        self.status_hash.update(value);

        match bucket {
            b"key" => self.add_change(key, value)?,
            b"lease" => self.add_lease(key, value)?,
            b"auth" => self.auth.add_setting(key, value)?,
            b"authUsers" => self.auth.add_user(key, value)?,
            b"authRoles" => self.auth.add_role(key, value)?,
            b"members" => {
                self.contents.members += 1;
                return Ok(());
            }
            _ => return Ok(()),
        }

        self.data_hash.update(key);
        self.data_hash.update(value);
        Ok(())
    }

    fn add_change(&mut self, key: &[u8], value: &[u8]) -> Result<(), ImportError> {
        let contents = &mut self.contents;
        records::decode(key, value, contents.compaction.scheduled)?;

        contents.revision = contents.revision.max(records::decode_revision(key)?.main);
        contents.history_bytes += value.len() as u64;
        Ok(())
    }

    fn add_lease(&mut self, key: &[u8], value: &[u8]) -> Result<(), ImportError> {
        if self.contents.leases.len() == limits::LEASES_MAX {
            return Err(ImportError::TooManyLeases);
        }

        let mut id = LeaseId::NONE;
        let mut ttl_s = 0;
        let mut remaining_s = 0;
        protobuf::read_fields(value, &mut |number, wire| {
            match (number, wire) {
                (LEASE_ID_FIELD, Wire::Number(field)) => id = LeaseId(field as i64),
                (TTL_FIELD, Wire::Number(field)) => ttl_s = field as i64,
                (REMAINING_TTL_FIELD, Wire::Number(field)) => remaining_s = field as i64,
                _ => {}
            }
            Ok(())
        })?;

        let has_valid_id = !id.is_none() && key == id.0.to_be_bytes();
        if !has_valid_id || !(1..=limits::LEASE_TTL_MAX_S).contains(&ttl_s) {
            return Err(Damaged("a lease is damaged"));
        }

        let remaining_s = (1..ttl_s).contains(&remaining_s).then_some(remaining_s);
        self.contents.leases.insert(id, Lease { ttl_s, remaining_s });
        Ok(())
    }

    fn finish(mut self) -> Result<Contents, ImportError> {
        self.data_hash.update(&self.contents.compaction.scheduled.0.to_be_bytes());

        Ok(Contents {
            auth: self.auth.finish()?,
            status_hash: self.status_hash.value(),
            data_hash: self.data_hash.finalize(),
            ..self.contents
        })
    }
}

fn read_compaction(database: &Database, mut meta: Cursor) -> Result<Compaction, ImportError> {
    let mut scheduled = NEVER_COMPACTED;
    let mut finished = NEVER_COMPACTED;
    while let Some(row) = meta.next(database)? {
        let value = read_value(database, b"meta", &row)?;
        match &row.key[..] {
            b"scheduledCompactRev" => scheduled = records::decode_revision(&value)?.main,
            b"finishedCompactRev" => finished = records::decode_revision(&value)?.main,
            _ => {}
        }
    }
    Ok(Compaction { scheduled: scheduled.max(finished), finished })
}

/// Reads a row's value, unless it is larger than anything that Solder can store.
pub(super) fn read_value(
    database: &Database,
    bucket: &[u8],
    row: &Row,
) -> Result<Vec<u8>, ImportError> {
    let value = database.value(row, ROW_BYTES_MAX)?;
    if value.len() as u64 == row.value_bytes() {
        return Ok(value);
    }

    Err(match bucket {
        b"key" => records::oversized_row_error(&value),
        b"authUsers" | b"authRoles" => ImportError::TooManyUsers,
        _ => Damaged("a row is too large"),
    })
}
