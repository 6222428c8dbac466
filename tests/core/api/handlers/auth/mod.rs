//! Authentication and permissions. Solder has two kinds of credentials:
//!
//! - Access tokens, which are Solder's own. A token may be read-only, or limited to a key prefix.
//! - etcd's users and roles, which take effect after `/v3/auth/enable`.

mod device_permissions;
mod matrix;
mod passwords;
pub(super) mod setup;
mod streams;
mod token_permissions;
mod tokens;
mod user_permissions;
mod users;
