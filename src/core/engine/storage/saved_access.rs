//! Keeps a copy of the members, users and access tokens outside the database. A board needs them
//! if it starts with a store that is damaged, incomplete or older than before: it must reach its
//! peers, and some requests need no store.
//!
//! ```text
//!   data-dir/past/saved-access     a checksum line, then `AccessRules` in postcard and base64
//! ```
//!
//! The file never allows more than this board has last allowed. A change that can withdraw a
//! permission is saved before it is reported, and if that fails, the file is deleted. A flush
//! task saves all other changes. If that fails, the old file stays, unless it lists other members
//! or roles. Each failed save is retried (see `storage_checks`).

use std::sync::Arc;
use std::time::{Duration, Instant};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde::{Deserialize, Serialize};
use solder_base::types::{
    AuthState, Bug, Bugs, Bytes, ClusterId, EntryId, Membership, NodeId, USERS_ROW,
};
use solder_mvcc::store::{Store, StoreOutline};

use super::token_feed::TokenRow;
use super::{Host, SmallFile};
use crate::options::{MemberIds, Options};

/// Each member beyond this number delays a save by a second. The joins of a hundred boards then
/// cost each board a few writes instead of hundreds.
const SMALL_CLUSTER: usize = 5;

/// Likewise, each further block of a large file delays a save, so that added users share it.
const BLOCK_BYTES: usize = 4096;
const DELAY_PER_BLOCK: Duration = Duration::from_secs(5);
const SIZE_DELAY_MAX: Duration = Duration::from_secs(120);

#[derive(Serialize, Deserialize)]
pub struct AccessRules {
    cluster: ClusterId,
    pub incarnation: u64,
    /// The other fields are as of this entry.
    pub applied: EntryId,
    pub membership: Membership,
    /// The rows of the member table, which include the users.
    pub members: Vec<(NodeId, Bytes)>,
    /// Sorted by name.
    pub tokens: Vec<TokenRow>,
}

impl AccessRules {
    pub fn read(file: &dyn SmallFile) -> Option<AccessRules> {
        AccessRules::decode(&file.read()?)
    }

    fn decode(body: &str) -> Option<AccessRules> {
        postcard::from_bytes(&BASE64_STANDARD.decode(body).ok()?).ok()
    }

    pub fn outline(&self) -> StoreOutline {
        StoreOutline {
            cluster: self.cluster,
            applied: self.applied,
            membership: self.membership.clone(),
            members: self.members.clone(),
        }
    }

    pub fn users(&self) -> Option<&(NodeId, Bytes)> {
        self.members.iter().find(|(id, _)| *id == USERS_ROW)
    }

    /// Replaces the users among these rows of the member table.
    pub fn override_users(&self, rows: &mut Vec<(NodeId, Bytes)>) {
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

pub struct SavedAccess {
    host: Arc<dyn Host>,
    incarnation: u64,
    bugs: Bugs,
    rules: Option<AccessRules>,
    /// When a flush task should save the file.
    pub(super) save_at: Option<Instant>,
}

impl SavedAccess {
    pub fn load(host: Arc<dyn Host>, options: &Options) -> SavedAccess {
        let MemberIds { cluster, incarnation, .. } = options.ids;
        let rules = AccessRules::read(host.access_file())
            .filter(|rules| rules.cluster == cluster && rules.incarnation == incarnation);
        SavedAccess { host, incarnation, bugs: options.bugs, rules, save_at: None }
    }

    pub fn rules(&self) -> Option<&AccessRules> {
        self.rules.as_ref()
    }

    /// Returns the saved rules while they apply instead of the store's.
    pub fn in_place_of(&self, store: &Store) -> Option<&AccessRules> {
        let is_unreadable = store.is_damaged() || store.receive_mark().is_some();
        let applied = store.applied();
        let is_newer = |saved: EntryId| saved.index > applied.index && saved.term >= applied.term;
        self.rules().filter(|rules| is_unreadable || is_newer(rules.applied))
    }

    /// Deletes rules that no longer describe the store.
    pub fn discard(&mut self) {
        self.rules = None;
        remove(self.host.access_file());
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
        self.host.access_file().set(&body);

        if is_urgent && !self.bugs.has(Bug::RevocationSavedLate) {
            self.save_now();
        } else if has_same_voters {
            self.save_at.get_or_insert(self.host.now() + members_delay.max(size_delay));
        } else {
            self.save_at = Some(self.host.now());
        }
    }

    pub(super) fn save_now(&mut self) {
        self.save_at = None;
        save(self.host.access_file());
    }

    /// Returns true once, if the file should be passed to `save` by this time.
    pub(super) fn take_due(&mut self, time: Instant) -> bool {
        self.save_at.take_if(|at| *at <= time).is_some()
    }
}

pub(super) fn save(copy: &dyn SmallFile) {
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

fn may_keep_old_file(copy: &dyn SmallFile) -> bool {
    let decode = |body: Option<String>| AccessRules::decode(&body?);
    let Some(old) = decode(copy.read()) else { return false };
    let Some(new) = decode(copy.wanted()) else { return false };
    new.membership == old.membership && !new.may_allow_less_than(&old)
}

fn remove(copy: &dyn SmallFile) {
    if let Err(error) = copy.remove() {
        log::warn!("{error}");
    }
}
