//! Commands that run or inspect the server on this board.

pub(crate) mod as_etcd;
pub(crate) mod check_config;
pub(crate) mod copy_config;
pub mod crash;
pub(crate) mod flags;
pub(crate) mod purge_warning;
pub(crate) mod reload;
pub(crate) mod serve;
mod start_config;
pub(crate) mod upgrade_lock;
pub(crate) mod wal;
