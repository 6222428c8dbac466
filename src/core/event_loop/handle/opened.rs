//! `OpenedMember`: what has been loaded from the data directory, and is passed to the engine at
//! startup.

use std::collections::BTreeSet;
use std::sync::Arc;

use solder_base::types::ProcessStart;
use solder_datadir::board::{BoardHost, DataDir, Identity, Options};
use solder_datadir::offline;
use solder_engine::boot::LoadedMember;
use solder_engine::options::MemberIds;
use solder_mvcc::store::Backend;
use solder_peer::{IdentityError, TlsIdentity};

use crate::threads::wal_thread::WalRunner;

/// A member that is ready to run.
pub struct OpenedMember {
    pub options: Options,
    pub identity: Identity,
    pub loaded: LoadedMember,
    pub host: Arc<BoardHost>,
    pub backend: Arc<dyn Backend>,
    /// Does nothing if the storage has failed.
    pub wal: WalRunner,
    pub board_tls: Option<TlsIdentity>,
    /// Dropped last, because it holds the lock.
    pub dir: DataDir,
}

impl OpenedMember {
    /// Sets the keys of a board that has joined by URL or that admits other boards.
    #[must_use]
    pub fn with_board_tls(self, board_tls: Option<TlsIdentity>) -> OpenedMember {
        OpenedMember { board_tls, ..self }
    }

    /// Fails if the other members know this board by a key, but it has no certified key at all.
    pub fn check_board_tls(&self) -> Result<(), IdentityError> {
        let me = self.identity.member;
        let has_listed_key =
            self.loaded.member_table.row(me).is_some_and(|row| !row.key.is_empty());
        let has_others = self.loaded.store.membership().members().any(|id| id != me);
        let manages_keys = self.options.membership.peer_network.is_some();

        if has_listed_key && has_others && manages_keys && self.board_tls.is_none() {
            return Err(IdentityError::LostKey { path: self.dir.tls_dir() });
        }
        Ok(())
    }

    pub fn ids(&self) -> MemberIds {
        self.identity.ids()
    }

    /// The mark that identifies this start of the process to peers.
    pub fn start_mark(&self) -> ProcessStart {
        self.identity.starts.last()
    }

    /// See [`offline::former_incarnations`].
    pub fn former_incarnations(&self) -> BTreeSet<u64> {
        offline::former_incarnations(&self.loaded.store, &self.identity)
    }

    /// See [`offline::ancestor_incarnations`].
    pub fn ancestor_incarnations(&self) -> BTreeSet<u64> {
        offline::ancestor_incarnations(&self.loaded.store, &self.identity, self.dir.path())
    }
}
