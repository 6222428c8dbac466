//! `OpenedMember`: what has been loaded from the data directory, and is passed to the engine at
//! startup.

use std::sync::Arc;

use solder_engine::boot::LoadedMember;
use solder_mvcc::store::Backend;
use solder_peer::TlsIdentity;

use crate::board::data_dir::DataDir;
use crate::board::host::BoardHost;
use crate::board::identity::Identity;
use crate::board::options::Options;
use crate::threads::wal_thread::WalRunner;

/// A member that is ready to run.
pub struct OpenedMember {
    pub(crate) options: Options,
    pub(crate) identity: Identity,
    pub(crate) loaded: LoadedMember,
    pub(crate) host: Arc<BoardHost>,
    pub(crate) backend: Arc<dyn Backend>,
    /// Does nothing if the storage has failed.
    pub(crate) wal: WalRunner,
    pub(crate) board_tls: Option<TlsIdentity>,
    /// Dropped last, because it holds the lock.
    pub(crate) dir: DataDir,
}
