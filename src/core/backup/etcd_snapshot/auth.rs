//! Converts etcd's users and roles. Both programs hash passwords with bcrypt, so they stay valid.
//!
//! ```text
//!   bucket      key            value (protobuf, with field numbers)
//!   auth        authEnabled    one byte, 0 or 1
//!               authRevision   8 bytes, big-endian
//!   authUsers   name           1: name   2: password hash   3: each role   4: options
//!   authRoles   name           1: name   2: each permission
//! ```

use std::collections::{BTreeMap, BTreeSet};

use solder_base::types::{
    AuthState, KeyRange, PasswordHash, Permission, User, check_users_size, limits,
};
use solder_client::internal::protobuf;
use solder_client::rpc::proto::{self, Wire};
use solder_client::rpc::{self, PermissionType, UserAddOptions};

use super::error::ImportError::{self, Damaged};

const PASSWORD_FIELD: u32 = 2;
const ROLE_FIELD: u32 = 3;
const OPTIONS_FIELD: u32 = 4;
const PERMISSION_FIELD: u32 = 2;

/// Bounds the memory before the exact size is known. etcd's encoding is less compact than Solder's.
const INPUT_BYTES_MAX: usize = 4 * limits::USERS_BYTES_MAX;

/// Collects the rows of the three buckets.
#[derive(Default)]
pub(super) struct AuthBuilder {
    state: AuthState,
    input_bytes: usize,
}

impl AuthBuilder {
    pub(super) fn add_setting(&mut self, name: &[u8], value: &[u8]) -> Result<(), ImportError> {
        let damaged = || Damaged("the authentication settings are damaged");
        match (name, value) {
            (b"authEnabled", [0]) => self.state.is_enabled = false,
            (b"authEnabled", [1]) => self.state.is_enabled = true,
            (b"authRevision", _) => {
                let revision = i64::from_be_bytes(value.try_into().map_err(|_| damaged())?);
                self.state.revision = u64::try_from(revision).map_err(|_| damaged())?.max(1);
            }
            // Skipping a damaged row could turn authentication off.
            _ => return Err(damaged()),
        }
        Ok(())
    }

    pub(super) fn add_user(&mut self, name: &[u8], value: &[u8]) -> Result<(), ImportError> {
        self.count_input(name, value)?;

        let mut hash: &[u8] = &[];
        let mut role_names = Vec::new();
        let mut options = UserAddOptions::default();
        protobuf::read_fields(value, &mut |number, wire| {
            match (number, wire) {
                (PASSWORD_FIELD, Wire::Bytes(field)) => hash = field.bytes,
                (ROLE_FIELD, Wire::Bytes(field)) => role_names.push(field.bytes),
                (OPTIONS_FIELD, Wire::Bytes(field)) => options = proto::decode(field.bytes)?,
                _ => {}
            }
            Ok(())
        })?;

        let mut roles = BTreeSet::new();
        for role in role_names {
            roles.insert(decode_name(role)?);
        }

        let hash = PasswordHash(String::from_utf8_lossy(hash).into());
        let password = (!options.no_password).then_some(hash);
        self.state.users.insert(decode_name(name)?, User { password, roles, since: 0 });
        Ok(())
    }

    pub(super) fn add_role(&mut self, name: &[u8], value: &[u8]) -> Result<(), ImportError> {
        self.count_input(name, value)?;

        let mut permissions = BTreeMap::new();
        protobuf::read_fields(value, &mut |number, wire| {
            if let (PERMISSION_FIELD, Wire::Bytes(field)) = (number, wire) {
                add_permission(&mut permissions, proto::decode(field.bytes)?);
            }
            Ok(())
        })?;

        self.state.roles.insert(decode_name(name)?, permissions.into_values().collect());
        Ok(())
    }

    pub(super) fn finish(mut self) -> Result<AuthState, ImportError> {
        // etcd does not record when a password was set. It rejects every JWT from before the
        // current auth revision, so such a token must not become valid again.
        for user in self.state.users.values_mut() {
            user.since = self.state.revision;
        }

        check_users_size(&self.state.encode()).map_err(|_| ImportError::TooManyUsers)?;
        Ok(self.state)
    }

    fn count_input(&mut self, name: &[u8], value: &[u8]) -> Result<(), ImportError> {
        self.input_bytes += name.len() + value.len();
        if self.input_bytes > INPUT_BYTES_MAX {
            return Err(ImportError::TooManyUsers);
        }
        Ok(())
    }
}

/// Adds a permission to those of a role. etcd can list a range twice, and then applies both.
fn add_permission(permissions: &mut BTreeMap<KeyRange, Permission>, granted: rpc::Permission) {
    let reads = matches!(granted.perm_type, PermissionType::Read | PermissionType::ReadWrite);
    let writes = matches!(granted.perm_type, PermissionType::Write | PermissionType::ReadWrite);
    let range = KeyRange::new(granted.key, granted.range_end);

    // Some releases of etcd store these permissions, but they grant nothing there. In Solder, an
    // empty start key would come before all keys.
    if range.key.is_empty() || range.is_empty() || !(reads || writes) {
        return;
    }

    let merged = permissions.entry(range.clone()).or_insert(Permission { range, reads, writes });
    merged.reads |= reads;
    merged.writes |= writes;
}

fn decode_name(name: &[u8]) -> Result<String, ImportError> {
    String::from_utf8(name.to_vec()).map_err(|_| ImportError::BinaryName(name.into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn convert(granted: &[(PermissionType, &str, &str)]) -> Vec<Permission> {
        let mut permissions = BTreeMap::new();
        for &(perm_type, key, end) in granted {
            let granted = rpc::Permission { perm_type, key: key.into(), range_end: end.into() };
            add_permission(&mut permissions, granted);
        }
        permissions.into_values().collect()
    }

    #[test]
    fn merges_permissions_for_the_same_range() {
        let merged =
            convert(&[(PermissionType::Read, "a", "b"), (PermissionType::Write, "a", "b")]);

        let range = KeyRange::new("a", "b");
        assert_eq!(merged, [Permission { range, reads: true, writes: true }]);
    }

    /// etcd stores no hash after a password change that has no password.
    #[test]
    fn a_user_without_a_hash_can_get_a_password_unless_the_options_forbid_it() {
        let mut builder = AuthBuilder::default();
        builder.add_user(b"emptied", b"").expect("a valid user");
        builder.add_user(b"sensor", b"\x22\x02\x08\x01").expect("a user with `no_password`");

        let users = builder.finish().expect("few users").users;
        assert_eq!(users["emptied"].password, Some(PasswordHash(String::new())));
        assert_eq!(users["sensor"].password, None);
    }

    #[test]
    fn drops_permissions_that_grant_nothing_in_etcd() {
        let kept = convert(&[(PermissionType::Read, "", "\0"), (PermissionType::Read, "b", "a")]);

        assert!(kept.is_empty(), "{kept:?}");
    }
}
