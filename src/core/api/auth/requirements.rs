//! Describes the permissions that a request needs, including its nested operations. `permission`
//! checks them.

use std::fmt;

use solder_auth::Need;
use solder_base::types::{Bytes, KeyRange, LeaseId};

/// All permissions that one request needs.
#[derive(Debug, Default)]
pub struct Needs {
    /// The individual permissions, such as reading a range. The client must have all of them.
    pub needs: Vec<Need>,
    /// Leases whose keys the request reads or writes.
    pub leases: Vec<(LeaseId, LeaseAccess)>,
    pub user_rule: UserRule,
    /// The request stores data. Limited access tokens (read-only, or restricted to a prefix) may
    /// not do that once 90% of the store's quota is used.
    pub uses_quota: bool,
    /// Describes the length limit that one of the request's values exceeds. Such a limit applies
    /// only to limited access tokens.
    pub exceeded_limit: Option<String>,
}

/// What a request does to the keys that are attached to a lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeaseAccess {
    Read,
    /// The request can affect when the keys are deleted, for example by ending the lease.
    Write,
}

/// The requirement for etcd users, where it differs from the requirement for access tokens.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum UserRule {
    /// The user's roles must cover `Needs::needs` and the keys of `Needs::leases`.
    #[default]
    SameAsTokens,
    /// Any client is allowed, even without a login.
    NoLogin,
    /// Any logged-in user is allowed.
    Login,
    /// The user must have the root role.
    RootRole,
    /// The user must be allowed to read the keys of all leases.
    EveryLease,
    /// The user must be allowed to read at least one key of this range.
    ReadsAny(KeyRange),
    /// The client must be this user, or have the root role.
    User(String),
    /// The user must have this role or the root role.
    Role(String),
}

impl Needs {
    pub fn of(need: Need) -> Needs {
        Needs { needs: vec![need], ..Needs::default() }
    }

    /// For calls that only operators may make.
    pub fn manage() -> Needs {
        Needs::of(Need::Admin).for_users(UserRule::RootRole)
    }

    pub(crate) fn read(key: &Bytes, range_end: &Bytes) -> Needs {
        Needs::of(Need::Read(KeyRange { key: key.clone(), range_end: range_end.clone() }))
    }

    /// For a put of a key that has no rules.
    pub(crate) fn put(key: &[u8]) -> Needs {
        Needs::of(Need::Write(KeyRange::single(key))).using_quota()
    }

    pub(crate) fn and(mut self, need: Need) -> Needs {
        self.needs.push(need);
        self
    }

    /// Adds a lease whose keys the request uses.
    pub(crate) fn with_lease(mut self, id: i64, access: LeaseAccess) -> Needs {
        // In a request, ID 0 means "no lease".
        if id != 0 {
            self.leases.push((LeaseId(id), access));
        }
        self
    }

    pub fn for_users(self, user_rule: UserRule) -> Needs {
        Needs { user_rule, ..self }
    }

    pub(crate) fn using_quota(self) -> Needs {
        Needs { uses_quota: true, ..self }
    }

    /// Adds the needs of a nested operation. Its `user_rule` is ignored.
    pub(crate) fn merge(mut self, part: Needs) -> Needs {
        self.needs.extend(part.needs);
        self.leases.extend(part.leases);
        self.uses_quota |= part.uses_quota;
        self.exceeded_limit = self.exceeded_limit.or(part.exceeded_limit);
        self
    }
}

/// Formats the needs for the table of all calls: first for access tokens, then any difference for
/// users.
impl fmt::Display for Needs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, need) in self.needs.iter().enumerate() {
            if index > 0 {
                f.write_str(" and ")?;
            }
            write_need(f, need)?;
        }

        let user_rule = match &self.user_rule {
            UserRule::SameAsTokens => "",
            UserRule::NoLogin => "; users: no login",
            UserRule::Login => "; users: a login",
            UserRule::RootRole => "; users: the role root",
            UserRule::EveryLease => "; users: read the keys of all leases",
            UserRule::ReadsAny(_) => "; users: read one of the keys",
            UserRule::User(_) => "; users: be this user",
            UserRule::Role(_) => "; users: have this role",
        };
        f.write_str(user_rule)
    }
}

fn write_need(f: &mut fmt::Formatter<'_>, need: &Need) -> fmt::Result {
    match need {
        Need::Authenticated => f.write_str("nothing more"),
        Need::Read(range) => write!(f, "read {}", describe_keys(range)),
        Need::Write(range) | Need::Delete(range) | Need::Switch(range) => {
            write!(f, "write {}", describe_keys(range))
        }
        Need::Mutate => f.write_str("write something"),
        Need::Admin => f.write_str("manage"),
        Need::ReadAll => f.write_str("read everything"),
    }
}

fn describe_keys(range: &KeyRange) -> &'static str {
    if *range == KeyRange::all() { "all keys" } else { "the request's keys" }
}
