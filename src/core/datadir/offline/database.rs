//! Opens the database at startup, and decides whether it is damaged. A damaged file is not changed.

use std::path::Path;
use std::sync::Arc;

use solder_engine::boot::{Content, Database, check_store};
use solder_engine::storage::repair_log::{Evidence, RepairLog};
use solder_mvcc::store::{Backend, Lmdb, Remains, Store, StoreError};
use solder_wal::WalDirectory;

use super::founding::init_store;
use crate::board::data_dir::DataDir;
use crate::board::identity::Identity;
use crate::board::open_error::OpenError;
use crate::board::options::Options;
use crate::board::store_crashes;

/// What the steps of opening a member's storage share.
pub struct Opener<'a> {
    pub options: &'a Options,
    pub dir: &'a DataDir,
    pub identity: &'a Identity,
    pub repairs: &'a RepairLog,
}

impl Opener<'_> {
    pub fn open_database(&self) -> Result<Database, OpenError> {
        if self.repairs.hidden_damage().is_some() {
            return self.open_remains();
        }
        if store_crashes::keeps_crashing(self.dir.path()) {
            let what = "Solder has crashed repeatedly while using it".to_owned();
            self.repairs.on_store_damaged(what, Evidence::Check);
            return self.open_remains();
        }

        match self.open_lmdb() {
            Err(OpenError::Store(StoreError::Corrupt { what })) => {
                self.repairs.on_store_damaged(what, Evidence::Check);
                self.open_remains()
            }
            result => result,
        }
    }

    fn open_lmdb(&self) -> Result<Database, OpenError> {
        let file = self.dir.db().join("data.mdb");
        if self.has_run() && matches!(file.try_exists(), Ok(false)) {
            return Err(
                StoreError::Corrupt { what: format!("{} is missing", file.display()) }.into()
            );
        }
        self.open_backend(Arc::new(Lmdb::open(&self.dir.db(), &self.options.storage.lmdb)?))
    }

    /// Opens the store, initializes it at the first start, and checks its cluster and content.
    pub fn open_backend(&self, backend: Arc<dyn Backend>) -> Result<Database, OpenError> {
        let is_suspect =
            self.repairs.get().store.is_some() || store_crashes::has_crashed(self.dir.path());
        let open = if is_suspect { Store::open_checked } else { Store::open };
        let mut store = open(backend.clone(), self.options.storage.store)?;
        if !store.is_initialised() {
            // Initializing it again would found a second cluster with the same IDs.
            if self.has_run() {
                return Err(StoreError::Corrupt { what: "it has lost all its data".into() }.into());
            }
            init_store(self.options, self.identity, &mut store)?;
        }

        let (found, expected) = (store.cluster(), self.identity.cluster);
        if found != expected {
            return Err(OpenError::ClusterMismatch { path: self.dir.db(), found, expected });
        }

        check_store(&store)?;
        Ok(Database { backend, content: Content::Usable(Box::new(store)) })
    }

    /// The WAL is created, and a start is recorded, only after the store is initialized.
    fn has_run(&self) -> bool {
        let has_wal = WalDirectory::files_in(&self.dir.wal()).is_ok_and(|files| !files.is_empty());
        has_wal || self.identity.starts.iter().next().is_some()
    }

    /// Reads what is left without LMDB, which a damaged file can crash.
    fn open_remains(&self) -> Result<Database, OpenError> {
        let mut content = Content::Damaged { outline: None, is_verified: false };
        if let Ok(remains) = Remains::open(&self.dir.db())
            && let (outline, is_doubtful) = remains.outline()
            && outline.cluster == self.identity.cluster
        {
            let is_verified = !is_doubtful && !remains.is_catching_up();
            content = Content::Damaged { outline: Some(outline), is_verified };
        }

        let backend = Arc::new(Lmdb::lock_only(&self.dir.db(), &self.options.storage.lmdb)?);
        Ok(Database { backend, content })
    }
}

pub fn open_disk(path: &Path) -> Result<WalDirectory, OpenError> {
    WalDirectory::open(path).map_err(|error| OpenError::io(path, "cannot be opened", error))
}
