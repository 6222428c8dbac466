//! Opens a member whose storage has failed, so that its devices and its status work. This needs
//! only its identity and its access rules, and changes none of its data.

use std::error::Error;
use std::path::Path;
use std::sync::Arc;

use solder_base::logging;
use solder_base::types::{EntryId, Membership};
use solder_mvcc::store::{Lmdb, Store, StoreOutline};
use solder_raft::InitialState;
use solder_replica::Replica;
use solder_replica::boot::BootState;
use solder_replica::snapshot::{Replay, open_offline};

use super::open::load_member_table;
use super::storage::without_users;
use crate::board::data_dir::{DataDir, inspect_identity};
use crate::board::identity::Identity;
use crate::board::open_error::{OpenError, UnusableStore};
use crate::board::options::Options;
use crate::board::repair_log::RepairLog;
use crate::board::storage_failure::StorageFailure;
use crate::board::store_crashes::{has_crashed, in_store};
use crate::engine::leases::Leases;
use crate::engine::member_table::MemberTable;
use crate::engine::opened::OpenedMember;
use crate::engine::replica_options::replica_options;
use crate::threads::saved_access::{AccessRules, SavedAccess};
use crate::threads::token_feed::{self, TokenRow};

/// The members and users, and the access tokens.
type Access = (StoreOutline, Vec<TokenRow>);

/// Locks the data directory, and returns a member that starts halted. Fails if the directory does
/// not show which member this is. Blocks.
pub fn open_without_storage(
    options: Options,
    failure: StorageFailure,
) -> Result<OpenedMember, OpenError> {
    let identity = find_identity(&options.data_dir)?;
    let dir = DataDir::lock_existing(&options.data_dir)?;
    let access = SavedAccess::load(dir.path(), &identity);
    let (outline, tokens) = find_access(dir.path(), &identity, &access);

    let mut member_table = load_member_table(&options, &outline.members)?;
    member_table.set_own_name(identity.member, identity.name.clone());
    logging::set_member_names(member_table.names());

    let boot = empty_log(&outline);
    let backend = Arc::new(Lmdb::closed(&dir.db()));
    let store = Store::damaged(backend.clone(), options.storage.store, outline);
    Ok(OpenedMember {
        replica: Replica::new(
            replica_options(&options, &options.timing, identity.member),
            boot,
            fastrand::Rng::new(),
        ),
        leases: Leases::new(options.limits.lease, &store)?,
        repairs: Arc::new(RepairLog::load(dir.path(), identity.incarnation)),
        wal: Box::new(|_, _, _, _| {}),
        board_tls: None,
        failure: Some(failure),
        options,
        identity,
        store,
        member_table,
        tokens,
        access,
        backend,
        dir,
    })
}

fn find_identity(data_dir: &Path) -> Result<Identity, OpenError> {
    match inspect_identity(data_dir) {
        Ok(Some((identity, _))) => Ok(identity),
        Ok(None) => Err(OpenError::no_store(data_dir, UnusableStore::Missing)),
        Err(error @ (OpenError::DamagedIdentity { .. } | OpenError::Io { .. })) => {
            AccessRules::read(data_dir).as_ref().and_then(author_of).ok_or(error)
        }
        Err(error) => Err(error),
    }
}

/// Returns the member that has saved these rules.
fn author_of(saved: &AccessRules) -> Option<Identity> {
    let member_table = MemberTable::new(&saved.members);
    saved.membership.members().find_map(|member| {
        let row = member_table.row(member).filter(|row| row.incarnation == saved.incarnation)?;
        Some(Identity {
            cluster: saved.outline().cluster,
            member,
            name: row.name.clone(),
            incarnation: row.incarnation,
            ..Identity::default()
        })
    })
}

/// In doubt, the result allows nothing.
fn find_access(data_dir: &Path, identity: &Identity, access: &SavedAccess) -> Access {
    // Until the migration, the copy may be out of date.
    if let Some(saved) = access.rules().filter(|_| !identity.needs_migration) {
        return (saved.outline(), saved.tokens.clone());
    }

    match in_store(|| read_stored_access(data_dir)) {
        Ok(Some(stored)) => return stored,
        Ok(None) => {}
        Err(error) => log::warn!("cannot read the users and access tokens: {error}"),
    }

    let outline = StoreOutline {
        cluster: identity.cluster,
        applied: EntryId::default(),
        membership: Membership::default(),
        members: without_users(Vec::new()),
    };
    (outline, Vec::new())
}

/// Returns `None` unless the database and the WAL are complete. The error is only logged.
fn read_stored_access(data_dir: &Path) -> Result<Option<Access>, Box<dyn Error>> {
    // Damaged pages could crash LMDB again.
    if has_crashed(data_dir) {
        return Ok(None);
    }

    let Some(offline) = open_offline(data_dir, Replay::All)? else { return Ok(None) };
    if !offline.unapplied.is_empty() {
        return Ok(None);
    }
    let store = offline.into_store()?;
    Ok(Some((store.outline(), token_feed::read(&store)?)))
}

/// The replica needs a state, but no peer ever learns of it.
fn empty_log(outline: &StoreOutline) -> BootState {
    let restored = InitialState {
        applied: outline.applied,
        committed: outline.applied.index,
        membership: outline.membership.clone(),
        is_store_damaged: true,
        ..InitialState::default()
    };
    BootState { restored, log_start: None, committed: outline.applied }
}
