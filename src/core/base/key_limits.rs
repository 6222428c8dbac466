//! Bounds what a board holds in memory of the keys under `devices/` and `services/`.
//!
//! Clients can write any number of keys there, of any size. A reader must not fail because of them,
//! since that would affect every device or service. It leaves out the key instead, and records a
//! [`KeyProblem`] for `solder status`.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::types::Bytes;

/// The most problems that are listed for keys with an owner, and again for keys without an owner.
const LISTED_MAX: usize = 10;

/// Why a key's value is not used. The message follows "the key NAME".
#[derive(Clone, Copy, Debug, PartialEq, Eq, derive_more::Display)]
pub enum KeyFault {
    #[display("has {bytes} bytes, but the limit is {bytes_max}")]
    TooLarge { bytes: usize, bytes_max: usize },
    #[display("has an invalid name")]
    InvalidName,
    #[display("has no effect on its device. Check its spelling")]
    UnknownName,
    #[display("has an invalid value")]
    InvalidValue,
    #[display("and others like it are too many to hold in memory")]
    TooMany,
}

impl KeyFault {
    pub fn check_size(value: &[u8], bytes_max: usize) -> Result<(), KeyFault> {
        if value.len() > bytes_max {
            return Err(KeyFault::TooLarge { bytes: value.len(), bytes_max });
        }
        Ok(())
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyProblem {
    pub key: Bytes,
    pub fault: KeyFault,
    /// The device, board or service that is affected. `None`: the key belongs to nothing that
    /// exists.
    pub owner: Option<String>,
}

/// The first few problems, with at most one for each owner, so that no owner hides the others.
#[derive(Debug, Default)]
pub struct KeyProblems {
    listed: Vec<KeyProblem>,
    has_more: bool,
}

impl KeyProblems {
    pub fn add(&mut self, problem: KeyProblem) {
        let has_owner = problem.owner.is_some();
        let similar = || self.listed.iter().filter(|other| other.owner.is_some() == has_owner);
        let is_repeated = has_owner && similar().any(|other| other.owner == problem.owner);

        if is_repeated || similar().count() >= LISTED_MAX {
            self.has_more = true;
        } else {
            self.listed.push(problem);
        }
    }

    /// Forgets the problem of a key. Returns whether an unlisted problem may now take its place.
    pub fn remove(&mut self, key: &[u8]) -> bool {
        let count = self.listed.len();
        self.listed.retain(|problem| problem.key[..] != *key);
        self.has_more && self.listed.len() < count
    }

    pub fn listed(&self) -> &[KeyProblem] {
        &self.listed
    }
}

/// Counts the bytes that each group of keys holds in memory.
pub struct KeyQuotas<G> {
    /// The group and the size of each key that is counted. The keys of a group share it.
    charges: BTreeMap<Bytes, (Arc<G>, usize)>,
    used_bytes: BTreeMap<Arc<G>, usize>,
}

impl<G> Default for KeyQuotas<G> {
    fn default() -> Self {
        KeyQuotas { charges: BTreeMap::new(), used_bytes: BTreeMap::new() }
    }
}

impl<G: Clone + Ord> KeyQuotas<G> {
    /// Counts a key that is not counted yet. Returns false if its group would exceed `bytes_max`.
    pub fn try_charge(&mut self, key: &[u8], group: &G, bytes: usize, bytes_max: usize) -> bool {
        let used_bytes = self.used_bytes.get(group).unwrap_or(&0) + bytes;
        if used_bytes > bytes_max {
            return false;
        }

        let shared = self.used_bytes.get_key_value(group).map(|(shared, _)| shared.clone());
        let group = shared.unwrap_or_else(|| Arc::new(group.clone()));
        self.charges.insert(key.into(), (group.clone(), bytes));
        self.used_bytes.insert(group, used_bytes);
        true
    }

    /// Stops counting a key. Returns whether it was counted.
    pub fn release(&mut self, key: &[u8]) -> bool {
        let Some((group, bytes)) = self.charges.remove(&Bytes::from(key)) else { return false };

        let remaining = self.used_bytes.remove(&group).expect("the group was charged") - bytes;
        if remaining > 0 {
            self.used_bytes.insert(group, remaining);
        }
        true
    }
}
