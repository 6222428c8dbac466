//! Authentication and authorization of requests.
//!
//! 1. `identity` determines the [`Caller`], the client that sent the request. It uses `credentials`
//!    and `cookie` to read the headers, and `passwords` to verify users.
//! 2. The request's handler describes the permissions that it requires as [`Needs`].
//! 3. `permission` checks that the caller meets all needs, or rejects the request before it has any
//!    effect.

mod cookie;
mod credentials;
mod identity;
mod passwords;
mod permission;
mod requirements;
mod token_rights;
mod unit_login;
mod user_roles;

pub use self::cookie::{TOKEN_COOKIE, USER_COOKIE};
pub use self::credentials::{authorization, reject_access_token, send_unauthorized};
pub use self::passwords::PasswordChecker;
pub use self::permission::{Caller, describe_range};
pub use self::requirements::{LeaseAccess, Needs, UserRule};
