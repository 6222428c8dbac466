//! The contents of a discovery token, and the transaction that adds a member. This module does no
//! I/O, so that `tests/core/cluster/joining/simulation` can try every order of events. The
//! discovery service's HTTP handlers are in `solder_api`.
//!
//! A *token* is the ID in a discovery URL. The boards of a new cluster register under it to find
//! each other. Each entry has an index, as in etcd's v2 API: 1 for the cluster size, then 2, 3 and
//! so on for the members in the order of registration.

mod path;

use solder_base::types::txn::put;
use solder_base::types::{
    Compare, CompareResult, CompareValue, KeyRange, LeaseId, Revision, TxnRequest, limits,
};
use solder_mvcc::store::RevRecord;

use self::path::TTL_PATH;
pub use self::path::{DiscoveryPath, SIZE_PATH, Token, find, is_id};

/// The index of the size entry. The members' indexes follow it.
const SIZE_INDEX: u64 = 1;

/// The cluster size and the registered members of a token, at one revision.
pub struct Registry {
    size: String,
    ttl: Option<String>,
    lease: LeaseId,
    /// In the order of registration.
    members: Vec<Registration>,
    revision: Revision,
}

struct Registration {
    created: Revision,
    id: String,
    value: String,
}

/// A key below a token, with its value and index.
pub struct RegistryNode<'r> {
    pub name: &'r str,
    pub value: &'r str,
    pub index: u64,
}

impl Registry {
    /// Builds the registry from all the token's rows at `revision`. Returns `None` if the token
    /// does not exist.
    pub fn from_rows(token: &Token, rows: &[RevRecord], revision: Revision) -> Option<Registry> {
        let size_row = rows.iter().find(|row| row.key == token.size_key())?;
        let size = String::from_utf8_lossy(&size_row.value).into_owned();
        let ttl_row = rows.iter().find(|row| row.key == token.ttl_key());
        let ttl = ttl_row.map(|row| String::from_utf8_lossy(&row.value).into_owned());

        let mut members = Vec::new();
        for row in rows {
            if let Some(id) = token.member_id(&row.key) {
                let value = String::from_utf8_lossy(&row.value).into_owned();
                members.push(Registration { created: row.create, id: id.to_owned(), value });
            }
        }
        members.sort_by_key(|member| member.created);

        Some(Registry { size, ttl, lease: size_row.lease, members, revision })
    }

    /// The index of the newest member.
    pub fn index(&self) -> u64 {
        SIZE_INDEX + self.members.len() as u64
    }

    /// In the order of registration.
    pub fn members(&self) -> impl Iterator<Item = RegistryNode<'_>> {
        let indexed = self.members.iter().zip(SIZE_INDEX + 1..);
        indexed.map(|(member, index)| RegistryNode {
            name: &member.id,
            value: &member.value,
            index,
        })
    }

    /// Finds the entry for a member ID or for a setting under `_config/`.
    pub fn node(&self, name: &str) -> Option<RegistryNode<'_>> {
        if name == SIZE_PATH {
            return Some(RegistryNode { name: SIZE_PATH, value: &self.size, index: SIZE_INDEX });
        }
        if name == TTL_PATH {
            let value = self.ttl.as_ref()?;
            return Some(RegistryNode { name: TTL_PATH, value, index: SIZE_INDEX });
        }
        self.members().find(|node| node.name == name)
    }

    /// Returns whether the token has all its members, plus the allowed number of late
    /// registrations. A late board learns from its position in the list that it came too late.
    pub fn is_full(&self) -> bool {
        let size = self.size.parse::<u8>().unwrap_or(0).min(limits::DISCOVERY_SIZE_MAX);
        self.members.len() >= size as usize + limits::DISCOVERY_LATE_MAX
    }

    /// Returns the transaction that appends a member. It succeeds only if the token still exists
    /// and no member was added since this registry was read.
    pub fn register_txn(&self, token: &Token, id: &str, value: &str) -> TxnRequest {
        let token_exists = Compare {
            range: KeyRange::single(token.size_key()),
            result: CompareResult::Greater,
            value: CompareValue::Create(Revision(0)),
        };
        let no_newer_member = Compare {
            range: token.members(),
            result: CompareResult::Less,
            value: CompareValue::Create(self.revision.next()),
        };

        TxnRequest {
            compare: vec![token_exists, no_newer_member],
            success: vec![put(token.member_key(id), value, self.lease)],
            failure: Vec::new(),
        }
    }
}
