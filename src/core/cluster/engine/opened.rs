//! `OpenedMember`: the state that has been loaded from the data directory and is passed to the
//! engine at startup.

use std::sync::Arc;

use solder_mvcc::store::{Backend, Store};
use solder_peer::TlsIdentity;
use solder_replica::Replica;

use super::leases::Leases;
use super::member_table::MemberTable;
use crate::board::data_dir::DataDir;
use crate::board::identity::Identity;
use crate::board::options::Options;
use crate::board::repair_log::RepairLog;
use crate::board::storage_failure::StorageFailure;
use crate::threads::saved_access::SavedAccess;
use crate::threads::token_feed::TokenRow;
use crate::threads::wal_thread::WalRunner;

/// A member that is ready to run.
pub struct OpenedMember {
    pub(crate) options: Options,
    pub(crate) identity: Identity,
    pub(crate) replica: Replica,
    pub(crate) store: Store,
    pub(crate) member_table: MemberTable,
    pub(crate) leases: Leases,
    pub(crate) tokens: Vec<TokenRow>,
    pub(crate) access: SavedAccess,
    pub(crate) repairs: Arc<RepairLog>,
    pub(crate) backend: Arc<dyn Backend>,
    pub(crate) wal: WalRunner,
    pub(crate) board_tls: Option<TlsIdentity>,
    /// If set, `store` is marked as damaged, and `wal` does nothing.
    pub(crate) failure: Option<StorageFailure>,
    /// Dropped last, because it holds the lock.
    pub(crate) dir: DataDir,
}
