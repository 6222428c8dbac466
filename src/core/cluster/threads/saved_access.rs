//! Keeps a copy of the members, users and access tokens outside the database. A board needs them
//! if it starts with a store that is damaged, incomplete or older than before: it must reach its
//! peers, and it still takes commands for its devices.
//!
//! ```text
//!   data-dir/past/saved-access     a checksum line, then `AccessRules` in postcard and base64
//! ```
//!
//! The file never allows more than this board has last allowed. A change that can withdraw a
//! permission is saved before it is reported, and if that fails, the file is deleted. The flush
//! thread saves all other changes. If that fails, the old file stays, unless it lists other members
//! or roles. Each failed save is retried (see `storage_checks`).

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde::{Deserialize, Serialize};
use solder_base::types::{AuthState, Bytes, ClusterId, EntryId, Membership, NodeId, USERS_ROW};
use solder_mvcc::store::{Store, StoreOutline};

use super::token_feed::TokenRow;
use crate::board::identity::Identity;
use crate::board::record::{ACCESS, RememberedFile};

/// Each member beyond this number delays a save by a second. The joins of a hundred boards then
/// cost each board a few writes instead of hundreds.
const SMALL_CLUSTER: usize = 5;

/// Likewise, each further block of a large file delays a save, so that added users share it.
const BLOCK_BYTES: usize = 4096;
const DELAY_PER_BLOCK: Duration = Duration::from_secs(5);
const SIZE_DELAY_MAX: Duration = Duration::from_secs(120);

#[derive(Serialize, Deserialize)]
pub(crate) struct AccessRules {
    cluster: ClusterId,
    pub(crate) incarnation: u64,
    /// The other fields are as of this entry.
    pub(crate) applied: EntryId,
    pub(crate) membership: Membership,
    /// The rows of the member table, which include the users.
    pub(crate) members: Vec<(NodeId, Bytes)>,
    /// Sorted by name.
    pub(crate) tokens: Vec<TokenRow>,
}

impl AccessRules {
    /// Reads the file of a server that may be running.
    pub(crate) fn read(data_dir: &Path) -> Option<AccessRules> {
        AccessRules::decode(&ACCESS.file(data_dir).read().ok()??)
    }

    fn decode(body: &str) -> Option<AccessRules> {
        postcard::from_bytes(&BASE64_STANDARD.decode(body).ok()?).ok()
    }

    pub(crate) fn outline(&self) -> StoreOutline {
        StoreOutline {
            cluster: self.cluster,
            applied: self.applied,
            membership: self.membership.clone(),
            members: self.members.clone(),
        }
    }

    pub(crate) fn users(&self) -> Option<&(NodeId, Bytes)> {
        self.members.iter().find(|(id, _)| *id == USERS_ROW)
    }

    /// Replaces the users among these rows of the member table.
    pub(crate) fn override_users(&self, rows: &mut Vec<(NodeId, Bytes)>) {
        rows.retain(|(id, _)| *id != USERS_ROW);
        rows.extend(self.users().cloned());
    }

    fn has_same_content(&self, other: &AccessRules) -> bool {
        self.membership == other.membership
            && self.members == other.members
            && self.tokens == other.tokens
    }

    fn has_all_users_of(&self, old: &AccessRules) -> bool {
        let decode = |rules: &AccessRules| match rules.users() {
            Some((_, row)) => AuthState::decode(row).ok(),
            None => Some(AuthState::default()),
        };
        self.users() == old.users()
            || decode(self).zip(decode(old)).is_some_and(|(new, old)| new.only_adds_to(&old))
    }

    fn may_allow_less_than(&self, old: &AccessRules) -> bool {
        let is_kept = |token: &TokenRow| {
            let position = self.tokens.binary_search_by(|new| new.name.cmp(&token.name));
            position.is_ok_and(|position| self.tokens[position] == *token)
        };
        !self.has_all_users_of(old)
            || self.membership.removed != old.membership.removed
            || !old.tokens.iter().all(is_kept)
    }
}

pub(crate) struct SavedAccess {
    pub(crate) file: Arc<RememberedFile>,
    incarnation: u64,
    rules: Option<AccessRules>,
    /// When the flush thread should save the file.
    pub(super) save_at: Option<Instant>,
}

impl SavedAccess {
    pub(crate) fn load(data_dir: &Path, identity: &Identity) -> SavedAccess {
        let Identity { cluster, incarnation, .. } = *identity;
        let file = Arc::new(RememberedFile::new(ACCESS.file(data_dir)));
        let rules = AccessRules::read(data_dir)
            .filter(|rules| rules.cluster == cluster && rules.incarnation == incarnation);
        SavedAccess { file, incarnation, rules, save_at: None }
    }

    pub(crate) fn rules(&self) -> Option<&AccessRules> {
        self.rules.as_ref()
    }

    /// Returns the saved rules while they apply instead of the store's.
    pub(crate) fn in_place_of(&self, store: &Store) -> Option<&AccessRules> {
        let is_unreadable = store.is_damaged() || store.receive_mark().is_some();
        let applied = store.applied();
        let is_newer = |saved: EntryId| saved.index > applied.index && saved.term >= applied.term;
        self.rules().filter(|rules| is_unreadable || is_newer(rules.applied))
    }

    /// Deletes rules that no longer describe the store.
    pub(crate) fn discard(&mut self) {
        self.rules = None;
        remove(&self.file);
    }

    /// Takes the rules from a readable store, which has these tokens.
    pub(super) fn update(&mut self, store: &Store, tokens: Vec<TokenRow>) {
        let StoreOutline { cluster, applied, membership, members } = store.outline();
        let incarnation = self.incarnation;
        let new = AccessRules { cluster, incarnation, applied, membership, members, tokens };

        let old = self.rules.take();
        let is_urgent = old.as_ref().is_some_and(|old| new.may_allow_less_than(old));
        let has_same_voters =
            old.as_ref().is_some_and(|old| old.membership.voters == new.membership.voters);
        let members_delay =
            Duration::from_secs(new.membership.members().skip(SMALL_CLUSTER).count() as u64);

        // Unchanged rules keep their entry, so that the file is only verified.
        let rules = self.rules.insert(old.filter(|old| old.has_same_content(&new)).unwrap_or(new));
        let bytes = postcard::to_vec(rules).expect("the rules can be encoded");
        let body = BASE64_STANDARD.encode(bytes);
        let size_delay = (DELAY_PER_BLOCK * (body.len() / BLOCK_BYTES) as u32).min(SIZE_DELAY_MAX);
        self.file.set(&body);

        if is_urgent {
            self.save_now();
        } else if has_same_voters {
            self.save_at.get_or_insert(Instant::now() + members_delay.max(size_delay));
        } else {
            self.save_at = Some(Instant::now());
        }
    }

    pub(super) fn save_now(&mut self) {
        self.save_at = None;
        save(&self.file);
    }

    /// Returns the file if it should be passed to `save` by this time.
    pub(super) fn take_due(&mut self, time: Instant) -> Option<Arc<RememberedFile>> {
        self.save_at.take_if(|at| *at <= time).map(|_| self.file.clone())
    }
}

pub(super) fn save(copy: &RememberedFile) {
    if let Err(error) = copy.save() {
        log::warn!(
            "{error}. If this board restarts with a damaged or incomplete store, it may reject all \
             clients until it has copied the store"
        );
        if !may_keep_old_file(copy) {
            remove(copy);
        }
    }
}

fn may_keep_old_file(copy: &RememberedFile) -> bool {
    let decode = |body: Option<String>| AccessRules::decode(&body?);
    let Some(old) = decode(copy.file.read().unwrap_or_default()) else { return false };
    let Some(new) = decode(copy.wanted()) else { return false };
    new.membership == old.membership && !new.may_allow_less_than(&old)
}

fn remove(copy: &RememberedFile) {
    if let Err(error) = copy.file.remove() {
        log::warn!("{error}");
    }
}
