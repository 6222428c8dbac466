//! The errors of authentication, authorization and user management.

use std::fmt;

/// Why authentication, authorization or a user management request failed. The messages are etcd's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AuthError {
    RootUserMissing,
    RootRoleMissing,
    UserNameEmpty,
    UserExists,
    UserNotFound,
    RoleNameEmpty,
    RoleExists,
    RoleNotFound,
    RoleNotGranted,
    PermissionNotGiven,
    PermissionNotGranted,
    /// The change would lock out root, or grants a range without keys.
    InvalidChange,
    NotEnabled,
    WrongPassword,
    /// The user was added without a password.
    NoPassword,
    InvalidToken,
    Denied,
    /// Users or roles have changed since the request was authorized.
    OldRevision,
    /// The users and roles would exceed `limits::USERS_BYTES_MAX`. etcd has no such error.
    TooManyUsers,
}

impl fmt::Display for AuthError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            AuthError::RootUserMissing => f.write_str("etcdserver: root user does not exist"),
            AuthError::RootRoleMissing => {
                f.write_str("etcdserver: root user does not have root role")
            }
            AuthError::UserNameEmpty => f.write_str("etcdserver: user name is empty"),
            AuthError::UserExists => f.write_str("etcdserver: user name already exists"),
            AuthError::UserNotFound => f.write_str("etcdserver: user name not found"),
            AuthError::RoleNameEmpty => f.write_str("etcdserver: role name is empty"),
            AuthError::RoleExists => f.write_str("etcdserver: role name already exists"),
            AuthError::RoleNotFound => f.write_str("etcdserver: role name not found"),
            AuthError::RoleNotGranted => f.write_str("etcdserver: role is not granted to the user"),
            AuthError::PermissionNotGiven => f.write_str("etcdserver: permission not given"),
            AuthError::PermissionNotGranted => {
                f.write_str("etcdserver: permission is not granted to the role")
            }
            AuthError::InvalidChange => f.write_str("etcdserver: invalid auth management"),
            AuthError::NotEnabled => f.write_str("etcdserver: authentication is not enabled"),
            AuthError::WrongPassword => {
                f.write_str("etcdserver: authentication failed, invalid user ID or password")
            }
            AuthError::NoPassword => {
                f.write_str("auth: authentication failed, password was given for no password user")
            }
            AuthError::InvalidToken => f.write_str("etcdserver: invalid auth token"),
            AuthError::Denied => f.write_str("etcdserver: permission denied"),
            AuthError::OldRevision => f.write_str("etcdserver: revision of auth store is old"),
            AuthError::TooManyUsers => f.write_str(
                "etcdserver: too many users and roles: their names, roles and ranges may have \
                 256 KiB in all",
            ),
        }
    }
}

impl std::error::Error for AuthError {}

impl AuthError {
    /// Every variant, so that a client can recognize their messages.
    pub const ALL: [AuthError; 19] = [
        AuthError::RootUserMissing,
        AuthError::RootRoleMissing,
        AuthError::UserNameEmpty,
        AuthError::UserExists,
        AuthError::UserNotFound,
        AuthError::RoleNameEmpty,
        AuthError::RoleExists,
        AuthError::RoleNotFound,
        AuthError::RoleNotGranted,
        AuthError::PermissionNotGiven,
        AuthError::PermissionNotGranted,
        AuthError::InvalidChange,
        AuthError::NotEnabled,
        AuthError::WrongPassword,
        AuthError::NoPassword,
        AuthError::InvalidToken,
        AuthError::Denied,
        AuthError::OldRevision,
        AuthError::TooManyUsers,
    ];
}
