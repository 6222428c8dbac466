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
    pub(in crate::member) options: Options,
    pub(in crate::member) identity: Identity,
    pub(in crate::member) replica: Replica,
    pub(in crate::member) store: Store,
    pub(in crate::member) member_table: MemberTable,
    pub(in crate::member) leases: Leases,
    pub(in crate::member) backend: Arc<dyn Backend>,
    pub(in crate::member) log: Log,
    pub(in crate::member) trust: Option<BoardTls>,
    /// Dropped last, because it holds the lock.
    pub(in crate::member) dir: DataDir,
}
