//! Remembers the access tokens that restores have left out although nobody revoked them, so that
//! any backup that has them can bring them back.
//!
//! A name does not identify a token: the owner of a stolen phone revokes `phone`, and creates a new
//! `phone`. So a token is recognized by its secret, if the restore has seen the token itself.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use solder_base::types::ClusterId;
use solder_raft_store::snapshot::InternalKey;

use super::inherited::{InheritedTokens, secret_hash, token_name};
use crate::access::BOARD_PREFIX;
use crate::board::ids::derive_id;

/// Each restore can add tokens. Those beyond this limit count as revoked.
const TOKENS_MAX: usize = 1024;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct LostTokens(BTreeSet<LostToken>);

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct LostToken {
    name: String,
    evidence: Evidence,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
enum Evidence {
    /// A fingerprint of the secret's hash.
    Secret(u64),
    /// A plain snapshot of this cluster has listed the name.
    NameIn(u64),
}

impl LostToken {
    fn from_row(row: &InternalKey) -> Option<LostToken> {
        let name = token_name(row).filter(|name| !name.starts_with(BOARD_PREFIX))?;
        let fingerprint = derive_id([secret_hash(row)?.as_str()?.as_bytes()]);
        Some(LostToken { name: name.to_owned(), evidence: Evidence::Secret(fingerprint) })
    }

    fn from_name(name: &str, cluster: ClusterId) -> LostToken {
        LostToken { name: name.to_owned(), evidence: Evidence::NameIn(cluster.0) }
    }
}

impl LostTokens {
    pub fn add(&mut self, tokens: &InheritedTokens) {
        self.extend(identify(tokens));
    }

    /// Adds the tokens that a plain snapshot of `cluster` omits.
    pub fn add_names(&mut self, names: &[String], cluster: ClusterId) {
        self.extend(names.iter().map(|name| LostToken::from_name(name, cluster)));
    }

    fn extend(&mut self, tokens: impl Iterator<Item = LostToken>) {
        self.0.extend(tokens.take(TOKENS_MAX.saturating_sub(self.0.len())));
    }

    pub fn remove(&mut self, names: &[String]) {
        self.0.retain(|token| !names.contains(&token.name));
    }

    /// Keeps the tokens that another cluster has not revoked, because they are lost or valid there.
    pub(super) fn retain_shared(&mut self, lost: &LostTokens, valid: &InheritedTokens) {
        let valid: BTreeSet<LostToken> = identify(valid).collect();
        self.0.retain(|token| lost.0.contains(token) || valid.contains(token));
    }

    /// The names of the `saved` tokens that are lost.
    pub(super) fn matching_secrets(&self, saved: &InheritedTokens) -> Vec<String> {
        identify(saved).filter(|token| self.0.contains(token)).map(|token| token.name).collect()
    }

    /// The names of the `saved` tokens of `cluster` that are either lost, or were replaced by a
    /// lost token of the same name.
    pub fn matching_names(&self, saved: &InheritedTokens, cluster: ClusterId) -> Vec<String> {
        let mut names = saved.token_names();
        names.retain(|name| self.0.contains(&LostToken::from_name(name, cluster)));
        names
    }
}

fn identify(tokens: &InheritedTokens) -> impl Iterator<Item = LostToken> {
    tokens.keys.rows.iter().filter_map(LostToken::from_row)
}
