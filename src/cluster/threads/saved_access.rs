//! Keeps the access rules in force if the board restarts while it copies another member's store.
//!
//! A copy makes the access tokens unreadable, and drops the changes to users that were not flushed.
//! The board still takes commands for its devices, so it saves both before the copy begins:
//!
//! ```text
//!   data-dir/tls/saved-access     a `SavedAccess` in postcard, then base64
//! ```

use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde::{Deserialize, Serialize};
use solder_base::system::{if_exists, write_atomic};
use solder_base::types::{Bytes, Index, NodeId, USERS_ROW};
use solder_raft_store::store::{Store, StoreError};

use super::token_feed::{self, TokenRow};

const FILE: &str = "saved-access";

#[derive(Serialize, Deserialize)]
pub(crate) struct SavedAccess {
    /// The store's last flushed entry. It does not change during a copy, so it identifies the copy.
    flushed: Index,
    /// The row of the member table that holds the users and roles, if there is one.
    pub(crate) user_rows: Vec<(NodeId, Bytes)>,
    pub(crate) tokens: Vec<TokenRow>,
}

impl SavedAccess {
    /// Saves the rules of a store that is about to begin a copy.
    pub(super) fn save(store: &Store, dir: &Path) -> Result<(), StoreError> {
        let mut user_rows = store.members()?;
        user_rows.retain(|(id, _)| *id == USERS_ROW);
        let tokens = token_feed::read(store)?;
        if user_rows.is_empty() && tokens.is_empty() {
            SavedAccess::remove(dir);
            return Ok(());
        }

        // The copy continues anyway, because it may be what frees a full disk.
        let saved = SavedAccess { flushed: store.flushed().index, user_rows, tokens };
        if let Err(error) = saved.write(dir) {
            log::warn!(
                "cannot save the access rules: {error}. If this board restarts while it copies the \
                 store, it lacks the access tokens and the latest users until the copy ends"
            );
        }
        Ok(())
    }

    fn write(&self, dir: &Path) -> io::Result<()> {
        DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
        let bytes = postcard::to_allocvec(self).map_err(io::Error::other)?;
        write_atomic(&dir.join(FILE), &BASE64_STANDARD.encode(bytes))
    }

    /// Returns the rules from before the copy, if the store is in the middle of a copy.
    pub(crate) fn load(store: &Store, dir: &Path) -> Option<SavedAccess> {
        store.receive_mark()?;

        let path = dir.join(FILE);
        match if_exists(SavedAccess::read(&path)) {
            Ok(saved) => saved.filter(|saved| saved.flushed == store.flushed().index),
            Err(error) => {
                log::warn!("cannot read {}: {error}", path.display());
                None
            }
        }
    }

    fn read(path: &Path) -> io::Result<SavedAccess> {
        let bytes = BASE64_STANDARD.decode(fs::read(path)?).map_err(io::Error::other)?;
        postcard::from_bytes(&bytes).map_err(io::Error::other)
    }

    pub(super) fn remove(dir: &Path) {
        if let Err(error) = if_exists(fs::remove_file(dir.join(FILE))) {
            log::debug!("cannot remove the saved access rules: {error}");
        }
    }
}
