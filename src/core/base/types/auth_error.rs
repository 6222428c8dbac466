//! The errors of authentication, authorization and user management.

/// Why authentication, authorization or a user management request failed. The messages are etcd's.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AuthError {
    #[error("etcdserver: root user does not exist")]
    RootUserMissing,
    #[error("etcdserver: root user does not have root role")]
    RootRoleMissing,
    #[error("etcdserver: user name is empty")]
    UserNameEmpty,
    #[error("etcdserver: user name already exists")]
    UserExists,
    #[error("etcdserver: user name not found")]
    UserNotFound,
    #[error("etcdserver: role name is empty")]
    RoleNameEmpty,
    #[error("etcdserver: role name already exists")]
    RoleExists,
    #[error("etcdserver: role name not found")]
    RoleNotFound,
    #[error("etcdserver: role is not granted to the user")]
    RoleNotGranted,
    #[error("etcdserver: permission not given")]
    PermissionNotGiven,
    #[error("etcdserver: permission is not granted to the role")]
    PermissionNotGranted,
    /// The change would lock out root, or grants a range without keys.
    #[error("etcdserver: invalid auth management")]
    InvalidChange,
    #[error("etcdserver: authentication is not enabled")]
    NotEnabled,
    #[error("etcdserver: authentication failed, invalid user ID or password")]
    WrongPassword,
    /// The user was added without a password.
    #[error("auth: authentication failed, password was given for no password user")]
    NoPassword,
    #[error("etcdserver: invalid auth token")]
    InvalidToken,
    #[error("etcdserver: permission denied")]
    Denied,
    /// Users or roles have changed since the request was authorized.
    #[error("etcdserver: revision of auth store is old")]
    OldRevision,
    /// The users and roles would exceed `limits::USERS_BYTES_MAX`. etcd has no such error.
    #[error(
        "etcdserver: too many users and roles: \
         their names, roles and ranges may have 256 KiB in all"
    )]
    TooManyUsers,
}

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
