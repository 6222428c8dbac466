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
//! - This board serves the discovery token with which it is about to join.
//! - The data directory has files that Solder did not create.
//!
//! Solder's own keys do not count. These are alerts, invitations, discovery tokens without
//! registered boards, and the keys that describe this board's devices and services. Every board
//! with GPIO lines writes those at startup, and would write them again in any other cluster.
//!
//! Compaction removes all traces of deleted keys. So the store counts as unused only if every
//! revision belongs to one of Solder's own keys that still exists.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use solder_base::types::{Revision, is_private};
use solder_mvcc::store::{ReadError, RevRecord, SliceLimits, Store};
use solder_replica::snapshot::{Replay, SnapshotError, open_offline};

use super::cluster_identity::ClusterSummary;
use crate::board::DeviceKeys;
use crate::board::data_dir::{is_known_file, member_name};
use crate::board::device_keys::OwnSwitchDetector;

/// Prefixes of the client-visible keys that Solder writes for discovery tokens.
const DISCOVERY_TOKENS: &[u8] = b"/_etcd/tokens/";
const REGISTRY: &[u8] = b"/_etcd/registry/";

/// Part of a registry key, between the token and the board's id.
const MEMBERS_SEGMENT: &[u8] = b"/members/";

/// `services/web/kitchen` and `services/web/kitchen/ID` are written by the board kitchen.
const SERVICES: &[u8] = b"services/";

/// A board with `on-alert` records its role and its open alerts here.
const ALERTS: &[u8] = b"solder/alerts/";

/// Leases without keys are ignored up to this TTL. Such a lease either held this board's devices or
/// services, or will expire before the board has joined.
const SHORT_TTL_S: i64 = 60;

/// The history is read in slices, to bound memory use.
const SLICE_LIMITS: SliceLimits = SliceLimits { rows: 256, bytes: 64 << 10 };

/// The revision of a new store. Clients' changes have later ones.
const INITIAL_REVISION: Revision = Revision(1);

/// Why a store counts as used.
pub enum StoreUse {
    /// The cluster has or had other members, or the WAL has unapplied entries that may add one.
    OtherMembers,
    /// Any other evidence of use, as a sentence fragment.
    Standalone(String),
}

/// Returns why the store counts as used, or `None` if it is unused. `token` comes from the
/// discovery URL that the board will join with. Without `devices`, every device key counts as a
/// client's key. Does not modify the directory.
pub fn find_store_use(
    data_dir: &Path,
    token: &str,
    devices: Option<&dyn DeviceKeys>,
) -> Result<Option<StoreUse>, SnapshotError> {
    if let Some(file) = foreign_file(data_dir) {
        let evidence = format!("the directory contains other files ({file})");
        return Ok(Some(StoreUse::Standalone(evidence)));
    }

    let Some(offline) = open_offline(data_dir, Replay::Committed)? else {
        // Power failed during the first start.
        return Ok(None);
    };
    // Hidden rows could make the store look unused, and damaged pages could crash LMDB.
    offline.store.check_once()?;

    let board = member_name(data_dir).unwrap_or_default();
    let own = OwnKeyFilter { token, board: &board, devices };
    if let Some(found) = use_in_store(&offline.store, own)? {
        return Ok(Some(found));
    }

    let is_complete = offline.is_complete();
    let store = offline.into_store()?;
    // Entries that were not replayed may add a member.
    if !is_complete {
        return Ok(Some(StoreUse::OtherMembers));
    }

    // Users and roles create no revisions, so the history does not show them.
    let auth = ClusterSummary::new(store.cluster(), store.applied().index, &store.members()?).auth;
    if auth.is_enabled || !auth.users.is_empty() || !auth.roles.is_empty() {
        return Ok(Some(StoreUse::Standalone("it has users or roles".into())));
    }
    Ok(None)
}

/// A file in the directory that Solder did not make.
fn foreign_file(data_dir: &Path) -> Option<String> {
    let files = fs::read_dir(data_dir).ok()?.filter_map(Result::ok);
    let mut names = files.map(|file| file.file_name().to_string_lossy().into_owned());
    names.find(|name| !is_known_file(name))
}

/// Identifies the keys that belong to this board and its discovery token.
#[derive(Clone, Copy)]
struct OwnKeyFilter<'a> {
    token: &'a str,
    /// The name of this board.
    board: &'a str,
    devices: Option<&'a dyn DeviceKeys>,
}

/// Checks the membership, the leases and the history, in that order.
fn use_in_store(store: &Store, own: OwnKeyFilter<'_>) -> Result<Option<StoreUse>, ReadError> {
    let members = store.membership();
    let was_always_alone = members.members().count() == 1 && members.removed.is_empty();
    let is_copying_from_peer = store.receive_mark().is_some();
    if is_copying_from_peer || !was_always_alone {
        return Ok(Some(StoreUse::OtherMembers));
    }

    if count_client_leases(store)? > 0 {
        return Ok(Some(StoreUse::Standalone("a client holds a lease".into())));
    }

    let evidence = use_in_history(store, own)?;
    Ok(evidence.map(StoreUse::Standalone))
}

/// Counts the long leases without keys. The history check judges other leases by their keys.
fn count_client_leases(store: &Store) -> Result<usize, ReadError> {
    let mut count = 0;
    for (id, lease) in store.leases()? {
        if lease.ttl_s > SHORT_TTL_S && store.lease_keys(id, None, 1)?.is_empty() {
            count += 1;
        }
    }
    Ok(count)
}

/// Searches the history for a change made by a client, and describes it as a sentence fragment.
fn use_in_history(store: &Store, own: OwnKeyFilter<'_>) -> Result<Option<String>, ReadError> {
    let (_, mut cursor) = store.export()?;
    let mut own_revisions = BTreeSet::from([INITIAL_REVISION]);
    let mut switches = own.devices.map(OwnSwitchDetector::new);

    loop {
        let slice = store.export_slice(&mut cursor, SLICE_LIMITS)?;
        for record in &slice.records {
            let is_own_switch =
                switches.as_mut().is_some_and(|switches| switches.observe(record).is_some());
            if !is_own_switch && let Some(evidence) = use_in_record(record, own) {
                return Ok(Some(format!("{evidence} (revision {})", store.revision())));
            }
            // The key's first version may be compacted, but `create` still accounts for its
            // revision.
            own_revisions.extend([record.rev.main, record.create]);
        }
        if slice.done {
            break;
        }
    }

    let latest = store.revision();
    let all_revisions_are_own =
        (INITIAL_REVISION.0..=latest.0).all(|revision| own_revisions.contains(&Revision(revision)));
    if all_revisions_are_own {
        return Ok(None);
    }
    Ok(Some(format!("it may have held client keys before it was compacted (revision {latest})")))
}

/// Describes the use that this record proves, or returns `None` for Solder's own keys.
///
/// A board can host a *discovery registry*, where new boards register under a token to find each
/// other. Discarding the store would destroy the registry. That matters if this board is about to
/// join through it, or if any board has registered.
fn use_in_record(record: &RevRecord, own: OwnKeyFilter<'_>) -> Option<String> {
    let key = &record.key[..];
    let is_internal =
        is_private(key) || key.starts_with(DISCOVERY_TOKENS) || key.starts_with(ALERTS);
    if is_internal || is_self_description(key, own) {
        return None;
    }

    let Some(suffix) = key.strip_prefix(REGISTRY) else {
        return Some("clients have written keys".into());
    };

    if !own.token.is_empty() && suffix.starts_with(own.token.as_bytes()) {
        return Some("this board hosts that discovery URL for other boards".into());
    }
    let is_registration = suffix.windows(MEMBERS_SEGMENT.len()).any(|part| part == MEMBERS_SEGMENT);
    if is_registration {
        return Some("other boards use this board as their discovery service".into());
    }
    None
}

/// Returns whether this board writes the key automatically, to describe its devices or services.
fn is_self_description(key: &[u8], own: OwnKeyFilter<'_>) -> bool {
    let Some(service) = key.strip_prefix(SERVICES) else {
        let author = own.devices.and_then(|devices| devices.author_of(key));
        return author.is_some_and(|board| board == own.board);
    };
    let board = service.split(|byte| *byte == b'/').nth(1);
    board == Some(own.board.as_bytes())
}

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

        fn author_of(&self, key: &[u8]) -> Option<String> {
            let board = str::from_utf8(key.strip_prefix(self.prefix())?).ok()?;
            Some(board.to_owned())
        }

        fn is_client(&self, _: &[u8]) -> bool {
            false
        }

        fn acknowledgement_of(&self, _: &[u8]) -> Option<Bytes> {
            None
        }

        fn is_acknowledgement(&self, _: &[u8]) -> bool {
            false
        }

        fn is_paused_rule(&self, _: &[u8], _: &[u8]) -> bool {
            false
        }

        fn switches_off(&self, _: &[u8]) -> bool {
            false
        }
    }

    fn evidence_of_use(key: &str) -> Option<String> {
        let record = RevRecord {
            rev: KeyRev::new(2, 0),
            key: key.into(),
            value: Bytes::default(),
            create: Revision(2),
            version: 1,
            lease: LeaseId::NONE,
            tombstone: false,
        };
        let own = OwnKeyFilter { token: "0123", board: "hall", devices: Some(&OneKeyPerBoard) };
        use_in_record(&record, own)
    }

    #[test]
    fn ignores_keys_that_solder_writes() {
        for key in [
            "/_solder/join/89ab",
            "/_etcd/tokens/4567",
            "/_etcd/registry/4567/_config/size",
            "solder/alerts/sender",
            "devices/hall",
            "services/web/hall",
            "services/web/hall/web-2",
        ] {
            assert_eq!(evidence_of_use(key), None, "{key}");
        }
    }

    #[test]
    fn reports_keys_that_clients_or_other_boards_need() {
        for (key, expected) in [
            ("a", "clients"),
            ("devices/attic", "clients"),
            ("services/web/nas", "clients"),
            ("services/web/nas/hall", "clients"),
            ("/_solder", "clients"),
            ("/_etcd/registry", "clients"),
            ("/_etcd/registry/4567/members/1", "other boards"),
            ("/_etcd/registry/0123/_config/size", "hosts that discovery URL"),
        ] {
            let evidence = evidence_of_use(key).expect("the key counts as use");
            assert!(evidence.contains(expected), "{key}");
        }
    }
}
