//! Determines whether a client has ever used this store. If not, the board may discard the store
//! and join a cluster.
//!
//! The store counts as used if any of these holds:
//!
//! - The cluster has, or ever had, another member.
//! - A client has written a key, even if the key was deleted later.
//! - A client has a lease.
//! - The store has users or roles.
//! - Boards have registered with a discovery token that this board serves.
//!
//! Solder's own keys do not count. These are invitations, discovery tokens without registered
//! boards, and the keys that describe this board's devices and services. Every board with GPIO
//! lines writes those at startup, and would write them again in any other cluster.
//!
//! Compaction removes all traces of deleted keys. So the store counts as unused only if every
//! revision belongs to one of Solder's own keys that still exists.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use solder_base::types::{Revision, is_private};
use solder_core::snapshot::{self, SnapshotError};
use solder_core::store::{ReadError, RevRecord, SliceLimits, Store};

use super::cluster_identity::ClusterSummary;
use crate::board::DeviceKeys;
use crate::board::data_dir::member_name;

/// Prefixes of the client-visible keys that Solder writes for discovery tokens.
const DISCOVERY_TOKENS: &[u8] = b"/_etcd/tokens/";
const REGISTRY: &[u8] = b"/_etcd/registry/";

/// `services/web/kitchen` is written by the board kitchen.
const SERVICES: &[u8] = b"services/";

/// Leases without keys are ignored up to this TTL. Such a lease either held this board's devices or
/// services, or will expire before the board has joined.
const SHORT_TTL_S: i64 = 60;

const SLICE_LIMITS: SliceLimits = SliceLimits { rows: 256, bytes: 64 << 10 };

/// The revision of a new store. Clients' changes have later ones.
const INITIAL_REVISION: Revision = Revision(1);

/// Why a store counts as used.
pub enum StoreUse {
    /// The cluster has, or had, other members.
    OtherMembers,
    /// This board was always the only member. Holds the evidence of use, as a sentence fragment.
    Standalone(String),
}

/// Returns why the store counts as used, or `None` if it is unused. `token` comes from the
/// discovery URL that the board will join with. Does not modify the directory.
pub fn find_store_use(
    data_dir: &Path,
    token: &str,
    devices: &dyn DeviceKeys,
) -> Result<Option<StoreUse>, SnapshotError> {
    if let Some(file) = foreign_file(data_dir) {
        return Ok(Some(StoreUse::Standalone(format!(
            "the directory contains other files ({file})"
        ))));
    }
    // Power failed during the first start.
    let Some(mut store) = snapshot::open_read_only(data_dir)? else { return Ok(None) };
    let own = OwnKeyFilter { token, board: &member_name(data_dir).unwrap_or_default(), devices };
    if let Some(found) = use_in_store(&store, own)? {
        return Ok(Some(found));
    }
    // The WAL can have changes that are not in the database yet.
    let is_complete = snapshot::replay(&mut store, &data_dir.join("wal"))?;
    if let Some(found) = use_in_store(&store, own)? {
        return Ok(Some(found));
    }
    // Entries that were not replayed may add a member.
    if !is_complete {
        return Ok(Some(StoreUse::OtherMembers));
    }

    // Users and roles create no revisions, so the history does not show them.
    let auth = ClusterSummary::new(store.cluster(), store.applied().index, &store.members()?).auth;
    let has_auth = auth.is_enabled || !auth.users.is_empty() || !auth.roles.is_empty();
    Ok(has_auth.then(|| StoreUse::Standalone("it has users or roles".into())))
}

/// A file in the directory that Solder did not make.
fn foreign_file(data_dir: &Path) -> Option<String> {
    let files = fs::read_dir(data_dir).ok()?.filter_map(Result::ok);
    let mut names = files.map(|file| file.file_name().to_string_lossy().into_owned());
    names.find(|name| !crate::board::data_dir::is_known_file(name))
}

/// Identifies the keys that belong to this board and its discovery token.
#[derive(Clone, Copy)]
struct OwnKeyFilter<'a> {
    token: &'a str,
    /// The name of this board.
    board: &'a str,
    devices: &'a dyn DeviceKeys,
}

/// Checks the membership, the leases and the history, in that order. A store that is receiving a
/// copy from another member (`receive_mark`) has other members. A long lease counts here only if it
/// has no keys, because the history check judges a lease with keys by those keys.
fn use_in_store(store: &Store, own: OwnKeyFilter<'_>) -> Result<Option<StoreUse>, ReadError> {
    let members = store.membership();
    if store.receive_mark().is_some()
        || members.members().count() != 1
        || !members.removed.is_empty()
    {
        return Ok(Some(StoreUse::OtherMembers));
    }
    let long_leases = store.leases()?.into_iter().filter(|(_, lease)| lease.ttl_s > SHORT_TTL_S);
    let first_key_of_each = long_leases.map(|(id, _)| store.lease_keys(id, None, 1));
    if first_key_of_each.collect::<Result<Vec<_>, _>>()?.iter().any(Vec::is_empty) {
        return Ok(Some(StoreUse::Standalone("a client holds a lease".into())));
    }
    Ok(use_in_history(store, own)?.map(StoreUse::Standalone))
}

/// Searches the history for a change made by a client, and describes it as a sentence fragment.
fn use_in_history(store: &Store, own: OwnKeyFilter<'_>) -> Result<Option<String>, ReadError> {
    let (_, mut cursor) = store.export()?;
    let mut own_revisions = BTreeSet::from([INITIAL_REVISION]);
    let mut last_acknowledgement = None;
    loop {
        let slice = store.export_slice(&mut cursor, SLICE_LIMITS)?;
        for record in &slice.records {
            // When the board itself switches an output, as at a shutdown, it writes the
            // acknowledgement and then the command in one revision.
            if own.devices.is_acknowledgement(&record.key) {
                last_acknowledgement = Some((record.key.clone(), record.rev.main));
            }
            let is_own_switch = own
                .devices
                .acknowledgement_of(&record.key)
                .is_some_and(|key| last_acknowledgement == Some((key, record.rev.main)));

            if !is_own_switch && let Some(found) = use_in_record(record, own) {
                let keys = format!("{found} (revision {})", store.revision());
                return Ok(Some(keys));
            }
            own_revisions.extend([record.rev.main, record.create]);
        }
        if slice.done {
            break;
        }
    }
    let is_own = |revision: i64| own_revisions.contains(&Revision(revision));
    let all_own = (INITIAL_REVISION.0..=store.revision().0).all(is_own);
    let compacted = || {
        format!(
            "it may have held client keys before it was compacted (revision {})",
            store.revision()
        )
    };
    Ok((!all_own).then(compacted))
}

/// Describes the use that this record proves, or returns `None` for Solder's own keys. A key in the
/// discovery registry counts only if it belongs to the token that this board will join with, or
/// registers a board.
fn use_in_record(record: &RevRecord, own: OwnKeyFilter<'_>) -> Option<String> {
    let key = &record.key[..];
    if is_private(key) || key.starts_with(DISCOVERY_TOKENS) || is_self_description(key, own) {
        return None;
    }
    let Some(suffix) = key.strip_prefix(REGISTRY) else {
        return Some("clients have written keys".into());
    };
    if !own.token.is_empty() && suffix.starts_with(own.token.as_bytes()) {
        return Some("this board hosts that discovery URL for other boards".into());
    }
    let is_registration = suffix.windows(MEMBERS_SEGMENT.len()).any(|part| part == MEMBERS_SEGMENT);
    is_registration.then(|| "other boards use this board as their discovery service".into())
}

/// Returns whether this board writes the key automatically, to describe its devices or services.
fn is_self_description(key: &[u8], own: OwnKeyFilter<'_>) -> bool {
    match key.strip_prefix(SERVICES) {
        Some(suffix) => suffix.rsplit(|byte| *byte == b'/').next() == Some(own.board.as_bytes()),
        None => own.devices.is_written_by(key, own.board),
    }
}

/// Part of a registry key, between the token and the board's id.
const MEMBERS_SEGMENT: &[u8] = b"/members/";

#[cfg(test)]
mod tests {
    use solder_base::types::{Bytes, KeyRev, LeaseId};

    use super::*;

    /// A layout in which each board has one key, and there are no commands.
    #[derive(Debug)]
    struct OneKeyPerBoard;

    impl DeviceKeys for OneKeyPerBoard {
        fn prefix(&self) -> &[u8] {
            b"devices/"
        }

        fn is_written_by(&self, key: &[u8], board: &str) -> bool {
            key.strip_prefix(self.prefix()) == Some(board.as_bytes())
        }

        fn acknowledgement_of(&self, _: &[u8]) -> Option<Bytes> {
            None
        }

        fn is_acknowledgement(&self, _: &[u8]) -> bool {
            false
        }

        fn switches_off(&self, _: &[u8]) -> bool {
            false
        }
    }

    #[test]
    fn whose_keys_they_are() {
        let found = |key: &str| {
            let record = RevRecord {
                rev: KeyRev::new(2, 0),
                key: key.into(),
                value: Bytes::default(),
                create: Revision(2),
                version: 1,
                lease: LeaseId::NONE,
                tombstone: false,
            };
            use_in_record(
                &record,
                OwnKeyFilter { token: "0123", board: "hall", devices: &OneKeyPerBoard },
            )
        };
        for own in [
            "/_solder/join/89ab",
            "/_etcd/tokens/4567",
            "/_etcd/registry/4567/_config/size",
            "devices/hall",
            "services/web/hall",
        ] {
            assert_eq!(found(own), None, "{own}");
        }
        for (used, word) in [
            ("a", "clients"),
            ("devices/attic", "clients"),
            ("services/web/nas", "clients"),
            ("/_solder", "clients"),
            ("/_etcd/registry", "clients"),
            ("/_etcd/registry/4567/members/1", "other boards"),
            ("/_etcd/registry/0123/_config/size", "hosts that discovery URL"),
        ] {
            assert!(found(used).expect("it counts").contains(word), "{used}");
        }
    }
}
