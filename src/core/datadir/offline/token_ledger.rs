//! Gives each access token of a backup one [`TokenState`], which decides whether a restore may
//! bring it back.
//!
//! A cluster's *ledger* lists the tokens that it has not revoked: its valid tokens, and those that a
//! restore or a plain snapshot has left out. Any other token is revoked, so revoking, rejecting or
//! expiring a token only has to delete it.
//!
//! A name does not identify a token: the owner of a stolen phone revokes `phone`, and creates a new
//! `phone`. So a token is listed by its secret wherever that is known.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use solder_base::types::reserved::BOARD_PREFIX;

use super::cluster_identity::ClusterSummary;
use super::inherited::{InheritedTokens, secret_hash, token_name};
use crate::board::ids::derive_id;

/// Two entries for each token that a cluster can have. Tokens beyond this count as revoked.
const ENTRIES_MAX: usize = 2048;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum TokenState {
    /// The token was revoked, has expired, or was rejected in a restore. It never returns.
    Revoked,
    /// An unrevoked token has this name, but may be a successor. Only an operator can tell.
    Doubtful,
    Unrevoked,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct TokenLedger(BTreeSet<Entry>);

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct Entry {
    name: String,
    evidence: Evidence,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
enum Evidence {
    /// A fingerprint of the secret's hash.
    Secret(u64),
    /// The token has this name in the backup with this fingerprint, or in some backup of the
    /// cluster with this ID.
    NameIn(u64),
}

impl Entry {
    /// What this entry proves about the token of the same name in `backup`, which has `saved`.
    fn state(&self, backup: &ClusterSummary, saved: &TokenLedger) -> TokenState {
        match self.evidence {
            Evidence::Secret(_) if saved.0.contains(self) => TokenState::Unrevoked,
            Evidence::NameIn(id) if id == backup.fingerprint() => TokenState::Unrevoked,
            Evidence::NameIn(id) if id == backup.id.0 => TokenState::Doubtful,
            _ => TokenState::Revoked,
        }
    }
}

impl TokenLedger {
    /// Returns a ledger that also lists these valid tokens.
    #[must_use]
    pub fn with(&self, valid: &InheritedTokens) -> TokenLedger {
        let mut ledger = self.clone();
        ledger.extend(valid.keys.rows.iter().filter_map(|row| {
            let name = token_name(row).filter(|name| !name.starts_with(BOARD_PREFIX))?;
            let fingerprint = derive_id([secret_hash(row)?.as_str()?.as_bytes()]);
            Some(Entry { name: name.to_owned(), evidence: Evidence::Secret(fingerprint) })
        }));
        ledger
    }

    /// Adds tokens whose secrets are unknown. `source` is a backup's fingerprint or a cluster's ID.
    pub(super) fn add_names(&mut self, names: &[String], source: u64) {
        self.extend(
            names.iter().cloned().map(|name| Entry { name, evidence: Evidence::NameIn(source) }),
        );
    }

    fn extend(&mut self, entries: impl Iterator<Item = Entry>) {
        self.0.extend(entries.take(ENTRIES_MAX.saturating_sub(self.0.len())));
    }

    pub fn remove(&mut self, names: &[String]) {
        self.0.retain(|entry| !names.contains(&entry.name));
    }

    /// Returns the names of the tokens in `backup` that have this state. `saved` are those whose
    /// secrets the backup has.
    pub fn names(
        &self,
        state: TokenState,
        backup: &ClusterSummary,
        saved: &InheritedTokens,
    ) -> Vec<String> {
        let names = [saved.token_names(), backup.omitted_tokens.clone()].concat();
        let mut states: BTreeMap<_, _> =
            names.into_iter().map(|name| (name, TokenState::Revoked)).collect();

        let saved = TokenLedger::default().with(saved);
        for entry in &self.0 {
            if let Some(best) = states.get_mut(&entry.name) {
                *best = entry.state(backup, &saved).max(*best);
            }
        }
        states.retain(|_, found| *found == state);
        states.into_keys().collect()
    }

    /// Removes the tokens that `other` has revoked. The two clusters have split after `backup`.
    pub(super) fn retain_shared(
        &mut self,
        other: &TokenLedger,
        backup: &ClusterSummary,
        saved: &InheritedTokens,
    ) {
        let unrevoked = other.names(TokenState::Unrevoked, backup, saved);
        let saved = TokenLedger::default().with(saved);
        self.0.retain(|entry| {
            let is_in_backup = entry.state(backup, &saved) == TokenState::Unrevoked;
            other.0.contains(entry) || (is_in_backup && unrevoked.contains(&entry.name))
        });
    }
}

#[cfg(test)]
mod tests {
    use solder_base::types::reserved::ROW_TAG;
    use solder_base::types::{ClusterId, Index, LeaseId};
    use solder_replica::snapshot::{InternalKey, InternalKeys};

    use super::TokenState::{Doubtful, Revoked, Unrevoked};
    use super::*;
    use crate::offline::cluster_identity::IdentityRow;

    fn phone(secret: &str) -> InheritedTokens {
        let value = format!(r#"{{"hash":"{secret}"}}"#).into_bytes().into();
        let row = InternalKey { key: "/_solder/access/phone".into(), value, lease: LeaseId::NONE };
        InheritedTokens { keys: InternalKeys::new(vec![row], Vec::new()) }
    }

    fn backup(cluster: u64, index: u64) -> ClusterSummary {
        ClusterSummary::new(ClusterId(cluster), Index(index), &[])
    }

    /// The ledger of a cluster that was restored without these tokens.
    fn restored(left_out: TokenLedger) -> TokenLedger {
        let row = IdentityRow { left_out, ..IdentityRow::default() }.encode();
        ClusterSummary::new(ClusterId(9), Index(1), &[row]).left_out
    }

    fn restored_with_names_only(backup: &ClusterSummary) -> TokenLedger {
        let (id, _) = IdentityRow::default().encode();
        let fields = (Some(1_u64), 0_u8, Some(backup.fingerprint()), vec!["phone"]);
        let row = postcard::serialize_with_flavor(&fields, vec![ROW_TAG]).unwrap();
        ClusterSummary::new(ClusterId(9), Index(1), &[(id, row.into())]).left_out
    }

    #[test]
    fn each_token_has_one_state() {
        let monday = backup(7, 10);
        let saved = phone("old");
        let none = TokenLedger::default;
        let valid = || none().with(&saved);
        let omitted = |cluster, index| {
            restored(backup(cluster, index).omitting(saved.token_names()).left_out)
        };
        let rejected = |mut ledger: TokenLedger| {
            ledger.remove(&saved.token_names());
            restored(ledger)
        };
        let split = |mut ours: TokenLedger, theirs: TokenLedger| {
            ours.retain_shared(&theirs, &monday, &saved);
            ours
        };

        for (history, ledger, expected) in [
            ("still valid", valid(), Unrevoked),
            ("revoked or expired", none(), Revoked),
            ("revoked and created again", none().with(&phone("new")), Revoked),
            ("left out", restored(valid()), Unrevoked),
            ("left out twice", restored(restored(valid())), Unrevoked),
            ("left out and created again", restored(valid()).with(&phone("new")), Unrevoked),
            ("its successor was left out", restored(none().with(&phone("new"))), Revoked),
            ("rejected", rejected(valid()), Revoked),
            ("omitted at the same index", omitted(7, 10), Unrevoked),
            ("omitted later", omitted(7, 20), Doubtful),
            ("omitted by another cluster", omitted(8, 10), Revoked),
            ("omitted and rejected", rejected(omitted(7, 10)), Revoked),
            ("left out by name", restored_with_names_only(&monday), Unrevoked),
            ("left out of another backup", restored_with_names_only(&backup(7, 20)), Revoked),
            ("valid across a split", split(omitted(7, 10), valid()), Unrevoked),
            ("omitted across a split", split(valid(), omitted(7, 10)), Unrevoked),
            ("revoked across a split", split(valid(), none()), Revoked),
            ("replaced across a split", split(omitted(7, 10), none().with(&phone("new"))), Revoked),
        ] {
            let mut states = vec![Revoked, Doubtful, Unrevoked];
            states.retain(|&state| ledger.names(state, &monday, &saved) == ["phone"]);
            assert_eq!(states, [expected], "{history}");
        }
    }
}
