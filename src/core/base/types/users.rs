//! etcd's users and roles, replicated on all members.
//!
//! They are stored in one row of the `members` table, under the reserved id `USERS_ROW`. That makes
//! them part of snapshots, of the state hash, and of the copy of the store that a board receives
//! when it is too far behind.
//!
//! ```text
//! | 0       | 1 ..                                                |
//! | version | postcard(is_enabled, revision, since, users, roles) |     version = 1
//! ```
//!
//! A missing row means `AuthState::default()`.
//!
//! The rules and the order of checks are etcd's (server/auth/store.go). Every change increments the
//! auth revision, except for enabling authentication.
//!
//! `AuthState` applies changes, and answers whether a login is still valid and which keys a user
//! may read or write. A `since` field is set to `revision + 1`, the revision that the current
//! change is about to create.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::{AuthError, Bytes, DecodeError, KeyRange, RangeEnd, codec, limits};

const VERSION: u8 = 1;

/// The name of both the root user, which must exist to enable authentication, and the role that may
/// do everything.
pub const ROOT: &str = "root";

/// All users and roles, and whether authentication is enabled.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuthState {
    // The store decodes only the first two fields to check a write.
    pub is_enabled: bool,
    /// The auth revision. It starts at 1 and is incremented by each change.
    pub revision: u64,
    /// The revision at which authentication was last disabled. Earlier logins are invalid.
    pub since: u64,
    pub users: BTreeMap<String, User>,
    /// The permissions of each role, in the order of their ranges.
    pub roles: BTreeMap<String, Vec<Permission>>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct User {
    /// `None`: the user has no password, and needs a client certificate.
    pub password: Option<PasswordHash>,
    pub roles: BTreeSet<String>,
    /// The revision at which the password was set. Earlier logins are invalid.
    pub since: u64,
}

/// A bcrypt hash string, such as `$2b$10$..`. The empty string matches no password.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, derive_more::Debug)]
// The hash must never appear in a log.
#[debug("PasswordHash")]
pub struct PasswordHash(pub String);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Permission {
    pub range: KeyRange,
    pub reads: bool,
    pub writes: bool,
}

/// A change to users or roles, or enabling or disabling authentication.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AuthChange {
    Enable,
    Disable,
    AddUser {
        name: String,
        password: Option<PasswordHash>,
    },
    DeleteUser {
        name: String,
    },
    SetPassword {
        name: String,
        password: PasswordHash,
    },
    GrantRole {
        user: String,
        role: String,
    },
    RevokeRole {
        user: String,
        role: String,
    },
    AddRole {
        name: String,
    },
    DeleteRole {
        name: String,
    },
    GrantPermission {
        role: String,
        permission: Permission,
    },
    /// The range must be exactly that of a permission.
    RevokePermission {
        role: String,
        range: KeyRange,
    },
}

impl Default for AuthState {
    fn default() -> AuthState {
        AuthState {
            is_enabled: false,
            revision: 1,
            since: 0,
            users: BTreeMap::new(),
            roles: BTreeMap::new(),
        }
    }
}

impl AuthState {
    pub fn encode(&self) -> Bytes {
        codec::encode(VERSION, self)
    }

    pub fn decode(bytes: &[u8]) -> Result<AuthState, DecodeError> {
        let (_, fields) = codec::split_version(bytes, VERSION)?;
        codec::decode(fields)
    }

    /// Whether authentication is enabled, and the auth revision, without decoding the rest.
    pub fn decode_header(bytes: &[u8]) -> Result<(bool, u64), DecodeError> {
        let (_, fields) = codec::split_version(bytes, VERSION)?;
        let (header, _) = postcard::take_from_bytes(fields).map_err(DecodeError::Malformed)?;
        Ok(header)
    }

    /// If authentication is enabled, rejects a write that was authorized at an older auth revision.
    /// An `authorized_at` of 0 means that authentication was disabled at the time.
    pub fn check_revision(
        (is_enabled, revision): (bool, u64),
        authorized_at: u64,
    ) -> Result<(), AuthError> {
        if !is_enabled {
            return Ok(());
        }

        if authorized_at == 0 {
            return Err(AuthError::UserNameEmpty);
        }
        if authorized_at < revision {
            return Err(AuthError::OldRevision);
        }
        Ok(())
    }

    /// Applies a change, and returns whether it had any effect.
    pub fn apply(&mut self, change: &AuthChange) -> Result<bool, AuthError> {
        let has_changed = match change {
            // As in etcd, this change does not increment the revision.
            AuthChange::Enable => return self.enable(),
            AuthChange::Disable => self.disable(),
            AuthChange::AddUser { name, password } => self.add_user(name, password.clone())?,
            AuthChange::DeleteUser { name } => self.delete_user(name)?,
            AuthChange::SetPassword { name, password } => self.set_password(name, password)?,
            AuthChange::GrantRole { user, role } => self.grant_role(user, role)?,
            AuthChange::RevokeRole { user, role } => self.revoke_role(user, role)?,
            AuthChange::AddRole { name } => self.add_role(name)?,
            AuthChange::DeleteRole { name } => self.delete_role(name)?,
            AuthChange::GrantPermission { role, permission } => {
                self.grant_permission(role, permission)?
            }
            AuthChange::RevokePermission { role, range } => self.revoke_permission(role, range)?,
        };

        if has_changed {
            self.revision += 1;
        }
        Ok(has_changed)
    }

    fn enable(&mut self) -> Result<bool, AuthError> {
        if self.is_enabled {
            return Ok(false);
        }

        let root = self.users.get(ROOT).ok_or(AuthError::RootUserMissing)?;
        if !root.roles.contains(ROOT) {
            return Err(AuthError::RootRoleMissing);
        }

        self.is_enabled = true;
        Ok(true)
    }

    fn disable(&mut self) -> bool {
        if !self.is_enabled {
            return false;
        }

        self.is_enabled = false;
        self.since = self.revision + 1;
        true
    }

    fn add_user(&mut self, name: &str, password: Option<PasswordHash>) -> Result<bool, AuthError> {
        if name.is_empty() {
            return Err(AuthError::UserNameEmpty);
        }
        if self.users.contains_key(name) {
            return Err(AuthError::UserExists);
        }

        let user = User { password, roles: BTreeSet::new(), since: self.revision + 1 };
        self.users.insert(name.to_owned(), user);
        Ok(true)
    }

    fn delete_user(&mut self, name: &str) -> Result<bool, AuthError> {
        if self.is_enabled && name == ROOT {
            return Err(AuthError::InvalidChange);
        }

        self.users.remove(name).ok_or(AuthError::UserNotFound)?;
        Ok(true)
    }

    fn set_password(&mut self, name: &str, password: &PasswordHash) -> Result<bool, AuthError> {
        let user = self.users.get_mut(name).ok_or(AuthError::UserNotFound)?;
        user.password = Some(password.clone());
        user.since = self.revision + 1;
        Ok(true)
    }

    /// Grants a role. The root role can be granted even if it was never created.
    fn grant_role(&mut self, user: &str, role: &str) -> Result<bool, AuthError> {
        let user = self.users.get_mut(user).ok_or(AuthError::UserNotFound)?;
        if role != ROOT && !self.roles.contains_key(role) {
            return Err(AuthError::RoleNotFound);
        }

        Ok(user.roles.insert(role.to_owned()))
    }

    fn revoke_role(&mut self, user: &str, role: &str) -> Result<bool, AuthError> {
        if self.is_enabled && user == ROOT && role == ROOT {
            return Err(AuthError::InvalidChange);
        }

        let user = self.users.get_mut(user).ok_or(AuthError::UserNotFound)?;
        let was_granted = user.roles.remove(role);
        if !was_granted {
            return Err(AuthError::RoleNotGranted);
        }
        Ok(true)
    }

    fn add_role(&mut self, name: &str) -> Result<bool, AuthError> {
        if name.is_empty() {
            return Err(AuthError::RoleNameEmpty);
        }
        if self.roles.contains_key(name) {
            return Err(AuthError::RoleExists);
        }

        self.roles.insert(name.to_owned(), Vec::new());
        Ok(true)
    }

    fn delete_role(&mut self, name: &str) -> Result<bool, AuthError> {
        if self.is_enabled && name == ROOT {
            return Err(AuthError::InvalidChange);
        }

        self.roles.remove(name).ok_or(AuthError::RoleNotFound)?;
        for user in self.users.values_mut() {
            user.roles.remove(name);
        }
        Ok(true)
    }

    fn grant_permission(&mut self, role: &str, permission: &Permission) -> Result<bool, AuthError> {
        if permission.range.key.is_empty() || permission.range.is_empty() {
            return Err(AuthError::InvalidChange);
        }

        let permissions = self.roles.get_mut(role).ok_or(AuthError::RoleNotFound)?;
        match permissions.binary_search_by(|granted| granted.range.cmp(&permission.range)) {
            Ok(index) => permissions[index] = permission.clone(),
            Err(index) => permissions.insert(index, permission.clone()),
        }
        Ok(true)
    }

    fn revoke_permission(&mut self, role: &str, range: &KeyRange) -> Result<bool, AuthError> {
        let permissions = self.roles.get_mut(role).ok_or(AuthError::RoleNotFound)?;
        let Some(index) = permissions.iter().position(|granted| granted.range == *range) else {
            return Err(AuthError::PermissionNotGranted);
        };

        permissions.remove(index);
        Ok(true)
    }

    /// Returns whether this differs from `old` only by added users, roles and permissions.
    pub fn only_adds_to(&self, old: &AuthState) -> bool {
        let has_user = |(name, old): (&String, &User)| {
            self.users.get(name).is_some_and(|new| {
                (&new.password, new.since) == (&old.password, old.since)
                    && new.roles.is_superset(&old.roles)
            })
        };
        let has_role = |(name, old): (&String, &Vec<Permission>)| {
            self.roles.get(name).is_some_and(|new| old.iter().all(|it| new.contains(it)))
        };

        (self.is_enabled, self.since) == (old.is_enabled, old.since)
            && old.users.iter().all(has_user)
            && old.roles.iter().all(has_role)
    }

    /// Returns whether the user has the root role.
    pub fn is_root(&self, user: &str) -> bool {
        self.users.get(user).is_some_and(|user| user.roles.contains(ROOT))
    }

    /// Returns whether a login made at auth revision `at` is still valid. Deleting the user,
    /// changing the password and disabling authentication all invalidate it.
    pub fn is_login_valid(&self, user: &str, at: u64) -> bool {
        self.is_enabled
            && at >= self.since
            && self.users.get(user).is_some_and(|user| at >= user.since)
    }

    /// Returns whether the user may read at least one key of the range.
    pub fn can_read_any(&self, user: &str, range: &KeyRange) -> bool {
        let Some(user) = self.users.get(user) else { return false };
        if user.roles.contains(ROOT) {
            return true;
        }

        self.permissions_of(user)
            .any(|permission| permission.reads && permission.range.intersection(range).is_some())
    }

    /// Returns whether the user may read (or, with `writes`, write) every key of the range. Several
    /// permissions may cover the range together.
    pub fn permits(&self, user: &str, range: &KeyRange, writes: bool) -> bool {
        let Some(user) = self.users.get(user) else { return false };
        if user.roles.contains(ROOT) {
            return true;
        }

        // etcd's search for the start key of a reversed range can stop at a permission between the
        // two ends, depending on the shape of its tree. Deny the range wherever etcd may.
        let is_between = |granted: &KeyRange| {
            (&range.range_end..&range.key).contains(&&granted.key) && !granted.contains(&range.key)
        };
        if range.is_empty() && self.permissions_of(user).any(|it| is_between(&it.range)) {
            return false;
        }

        let mut ranges: Vec<&KeyRange> = self
            .permissions_of(user)
            .filter(|permission| if writes { permission.writes } else { permission.reads })
            .map(|permission| &permission.range)
            .collect();
        ranges.sort();

        is_covered(range, &ranges)
    }

    /// Like `permissions_of`, by the user's name. The root role needs and adds no permissions.
    pub fn permissions(&self, user: &str) -> impl Iterator<Item = &Permission> {
        self.users.get(user).into_iter().flat_map(|user| self.permissions_of(user))
    }

    /// The permissions of all the user's roles.
    fn permissions_of(&self, user: &User) -> impl Iterator<Item = &Permission> {
        user.roles.iter().filter_map(|role| self.roles.get(role)).flatten()
    }
}

/// Returns whether `ranges`, which must be sorted by start key, cover all keys of `wanted`.
fn is_covered(wanted: &KeyRange, ranges: &[&KeyRange]) -> bool {
    // An empty range holds no key, but etcd checks it like its start key.
    if wanted.is_single() || wanted.is_empty() {
        return ranges.iter().any(|range| range.contains(&wanted.key));
    }

    // Everything from `wanted.key` up to here is covered.
    let mut covered_to = wanted.key.to_vec();
    for range in ranges {
        if range.key[..] > covered_to[..] {
            return false;
        }

        match range.end() {
            RangeEnd::Open => return true,
            RangeEnd::Before(end) if end > &covered_to[..] => covered_to = end.to_vec(),
            // The successor of a key is that key with a zero byte appended.
            RangeEnd::Single if range.key[..] == covered_to[..] => covered_to.push(0),
            _ => {}
        }

        if wanted.ends_by(&covered_to) {
            return true;
        }
    }

    false
}

/// Checks that the encoded users and roles are small enough to fit into every message and snapshot.
pub fn check_users_size(encoded: &Bytes) -> Result<(), AuthError> {
    if encoded.len() > limits::USERS_BYTES_MAX {
        return Err(AuthError::TooManyUsers);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn range(key: &str, end: &str) -> KeyRange {
        KeyRange::new(key.as_bytes(), end.as_bytes())
    }

    fn state(changes: &[AuthChange]) -> AuthState {
        let mut state = AuthState::default();
        for change in changes {
            assert!(state.apply(change).is_ok(), "{change:?}");
        }
        state
    }

    fn user(name: &str) -> AuthChange {
        AuthChange::AddUser { name: name.into(), password: None }
    }

    fn grant(user: &str, role: &str) -> AuthChange {
        AuthChange::GrantRole { user: user.into(), role: role.into() }
    }

    fn permission(key: &str, end: &str, reads: bool, writes: bool) -> AuthChange {
        AuthChange::GrantPermission {
            role: "r".into(),
            permission: Permission { range: range(key, end), reads, writes },
        }
    }

    #[test]
    fn encodes_the_state_in_the_documented_format() {
        let state = state(&[
            user("a"),
            AuthChange::AddRole { name: "r".into() },
            permission("k", "", true, false),
        ]);
        let bytes = state.encode();

        assert_eq!(
            bytes[..],
            *b"\x01\x00\x04\x00\x01\x01a\x00\x00\x02\x01\x01r\x01\x01k\x00\x01\x00"
        );
        assert_eq!(AuthState::decode(&bytes), Ok(state));
        assert_eq!(AuthState::decode_header(&bytes), Ok((false, 4)));
        assert_eq!(AuthState::decode(b"\x02"), Err(DecodeError::Version(2)));
    }

    #[test]
    fn tells_additions_from_changes_that_may_withdraw_something() {
        let role = |name: &str| AuthChange::AddRole { name: name.into() };
        let old = state(&[
            user("a"),
            user(ROOT),
            grant(ROOT, ROOT),
            role("r"),
            role("s"),
            grant("a", "r"),
            permission("k", "", true, true),
        ]);

        for (change, only_adds) in [
            (user("b"), true),
            (role("t"), true),
            (grant("a", "s"), true),
            (permission("l", "", true, false), true),
            (permission("k", "", true, false), false),
            (AuthChange::Enable, false),
            (AuthChange::DeleteUser { name: "a".into() }, false),
            (AuthChange::DeleteRole { name: "r".into() }, false),
            (AuthChange::RevokeRole { user: "a".into(), role: "r".into() }, false),
            (AuthChange::RevokePermission { role: "r".into(), range: range("k", "") }, false),
        ] {
            let mut new = old.clone();
            assert_eq!(new.apply(&change), Ok(true));
            assert_eq!(new.only_adds_to(&old), only_adds, "{change:?}");
        }

        let mut replaced = old.clone();
        for change in [AuthChange::DeleteUser { name: "a".into() }, user("a"), grant("a", "r")] {
            assert_eq!(replaced.apply(&change), Ok(true));
        }
        assert!(!replaced.only_adds_to(&old), "the old user's tokens have ended");
    }

    #[test]
    fn root_cannot_be_locked_out() {
        let mut state = AuthState::default();
        assert_eq!(state.apply(&AuthChange::Enable), Err(AuthError::RootUserMissing));
        assert_eq!(state.apply(&user("root")), Ok(true));
        assert_eq!(state.apply(&AuthChange::Enable), Err(AuthError::RootRoleMissing));
        assert_eq!(state.apply(&grant("root", "root")), Ok(true));
        assert_eq!(state.apply(&grant("root", "root")), Ok(false));
        assert_eq!(state.apply(&AuthChange::Enable), Ok(true));
        assert_eq!(state.revision, 3);

        for change in [
            AuthChange::DeleteUser { name: "root".into() },
            AuthChange::DeleteRole { name: "root".into() },
            AuthChange::RevokeRole { user: "root".into(), role: "root".into() },
        ] {
            assert_eq!(state.apply(&change), Err(AuthError::InvalidChange), "{change:?}");
        }

        assert!(state.is_login_valid("root", 3));
        assert!(!state.is_login_valid("root", 1));

        assert_eq!(state.apply(&AuthChange::Disable), Ok(true));
        assert_eq!(state.revision, 4);
        assert_eq!(state.apply(&AuthChange::Enable), Ok(true));
        assert!(!state.is_login_valid("root", 3), "it was before authentication was disabled");
    }

    #[test]
    fn several_permissions_cover_a_range_together() {
        let state = state(&[
            user("u"),
            AuthChange::AddRole { name: "r".into() },
            grant("u", "r"),
            permission("a", "c", true, true),
            permission("c", "", true, false),
            permission("c\0", "e", true, false),
            permission("x", "\0", false, true),
        ]);

        for (key, end, reads, writes) in [
            ("a", "", true, true),
            ("a", "c", true, true),
            ("b", "c\0", true, false),
            ("a", "e", true, false),
            ("a", "e\0", false, false),
            ("0", "b", false, false),
            ("d", "", true, false),
            ("e", "", false, false),
            ("x", "", false, true),
            ("y", "\0", false, true),
            ("w", "\0", false, false),
            ("b", "a", true, true),
            ("d", "d", true, false),
            ("d", "c\0", true, false),
            ("d", "c", false, false),
            ("y", "a", false, false),
            ("\0", "\0", false, false),
        ] {
            let range = range(key, end);
            assert_eq!(state.permits("u", &range, false), reads, "reading {range:?}");
            assert_eq!(state.permits("u", &range, true), writes, "writing {range:?}");
        }

        assert!(!state.permits("nobody", &range("a", ""), false));
    }

    /// Compares `is_covered` with a key-by-key check, for all ranges over a few keys.
    #[test]
    fn every_key_of_a_covered_range_is_granted() {
        let keys = ["a", "a\0", "b", "b\0", "c"];
        let mut ranges = Vec::new();
        for key in keys {
            for end in ["", "\0", "a\0", "b", "b\0", "c"] {
                ranges.push(range(key, end));
            }
        }

        for first in &ranges {
            for second in &ranges {
                let mut granted = [first, second];
                granted.sort();

                for wanted in ranges.iter().filter(|wanted| is_covered(wanted, &granted)) {
                    for key in keys.map(str::as_bytes) {
                        let is_granted = first.contains(key) || second.contains(key);
                        assert!(is_granted || !wanted.contains(key), "{wanted:?} by {granted:?}");
                    }
                }
            }
        }
    }

    #[test]
    fn writes_are_refused_under_another_revision() {
        let check = AuthState::check_revision;
        assert_eq!(check((false, 5), 0), Ok(()));
        assert_eq!(check((false, 5), 3), Ok(()));
        assert_eq!(check((true, 5), 0), Err(AuthError::UserNameEmpty));
        assert_eq!(check((true, 5), 4), Err(AuthError::OldRevision));
        assert_eq!(check((true, 5), 5), Ok(()));
    }
}
