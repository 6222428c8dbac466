//! `Opened`: the state that has been loaded from the data directory and is passed to the engine at startup.

use std::sync::Arc;

use solder_core::{
    replica::Replica,
    store::{Backend, Store},
};

use super::{leases::Leases, member_table::MemberTable};
use crate::{
    member::{
        board::{
            data_dir::{DataDir, Identity},
            options::Options,
        },
        threads::wal_thread::Log,
    },
    peer::BoardTls,
};

/// A member that is ready to run.
pub struct Opened {
    pub(crate) options: Options,
    pub(crate) identity: Identity,
    pub(crate) replica: Replica,
    pub(crate) store: Store,
    pub(crate) member_table: MemberTable,
    pub(crate) leases: Leases,
    pub(crate) backend: Arc<dyn Backend>,
    pub(crate) log: Log,
    pub(crate) trust: Option<BoardTls>,
    /// Dropped last, because it holds the lock.
    pub(crate) dir: DataDir,
}
