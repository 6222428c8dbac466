//! Opens a member whose storage has failed, so that its devices and its status work. This needs
//! only its identity and its access rules, and changes none of its data.

use std::error::Error;
use std::path::Path;
use std::sync::Arc;

use solder_base::logging;
use solder_base::types::{EntryId, Membership};
use solder_datadir::board::store_crashes::{has_crashed, in_store};
use solder_datadir::board::{
    BoardHost, DataDir, Identity, OpenError, Options, UnusableStore, inspect_identity,
    read_access_rules,
};
use solder_engine::MemberTable;
use solder_engine::boot::{Loader, without_users};
use solder_engine::storage::failure::StorageFailure;
use solder_engine::storage::repair_log::RepairLog;
use solder_engine::storage::saved_access::{AccessRules, SavedAccess};
use solder_engine::storage::token_feed::{self, TokenRow};
use solder_event_loop::OpenedMember;
use solder_mvcc::store::{Lmdb, Store, StoreOutline};
use solder_replica::snapshot::{Replay, open_offline};

use crate::open::load_member_table;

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
    let host = BoardHost::new(dir.path());
    let engine_options = options.for_engine(&identity);
    let access = SavedAccess::load(host.clone(), &engine_options);
    let (outline, tokens) = find_access(dir.path(), &identity, &access);

    let mut member_table = load_member_table(&options, &outline.members)?;
    member_table.set_own_name(identity.member, identity.name.clone());
    logging::set_member_names(member_table.names());

    let backend = Arc::new(Lmdb::closed(&dir.db()));
    let store = Store::damaged(backend.clone(), options.storage.store, outline);
    let loader = Loader {
        options: &engine_options,
        host: host.clone(),
        repairs: Arc::new(RepairLog::load(host.clone(), identity.incarnation)),
        rng: fastrand::Rng::new(),
    };
    let loaded = loader.halted(failure, store, member_table, tokens);

    let wal = Box::new(|_, _, _| {});
    Ok(OpenedMember { options, identity, loaded, host, backend, wal, board_tls: None, dir })
}

fn find_identity(data_dir: &Path) -> Result<Identity, OpenError> {
    match inspect_identity(data_dir) {
        Ok(Some((identity, _))) => Ok(identity),
        Ok(None) => Err(OpenError::no_store(data_dir, UnusableStore::Missing)),
        Err(error @ (OpenError::DamagedIdentity { .. } | OpenError::Io { .. })) => {
            read_access_rules(data_dir).as_ref().and_then(author_of).ok_or(error)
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
