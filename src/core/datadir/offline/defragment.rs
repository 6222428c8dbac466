//! Defragments a data directory while its server is stopped.

use std::path::Path;
use std::sync::Arc;

use solder_mvcc::store::{self, Defragmented, Lmdb, LmdbOptions, Store};

use super::identity_repair::check_identity;
use crate::board::data_dir::lock_data_dir;
use crate::board::open_error::{OpenError, UnusableStore};
use crate::board::options::Options;

/// Defragments the database. WAL entries that are not in the database yet stay in the WAL, and are
/// applied at the next start. Like a start, this first raises the directory's format.
///
/// Fails without changing the data if a server has the directory open, if the store is missing,
/// catching up or damaged, or if the disk has too little free space for a copy of the data.
pub fn defragment(path: &Path) -> Result<Defragmented, OpenError> {
    if !path.join("member.toml").exists() || !path.join("db/data.mdb").exists() {
        return Err(OpenError::no_store(path, UnusableStore::Missing));
    }

    // Repairs are left to the server, which has the member's settings.
    let mut member_options = Options::new(path);
    member_options.recovery.auto_repair = false;
    check_identity(&mut member_options)?;

    let dir = lock_data_dir(path)?;
    // The next server allocates its reserve again.
    let options = LmdbOptions { headroom_bytes: 0, ..LmdbOptions::default() };
    let backend = Arc::new(Lmdb::open(&dir.db(), &options)?);
    let mut store = Store::open(backend.clone(), store::Options::default())?;

    let Some(job) = store.start_defragment() else {
        return Err(OpenError::no_store(path, UnusableStore::IncompleteForDefragment));
    };
    let result = job.run(&*backend);
    Ok(store.finish_defragment(result)?)
}
