//! Authentication and authorization of requests.
//!
//! 1. `identity` determines the [`Caller`], the client that sent the request. It uses `credentials`
//!    and `cookie` to read the headers, and `passwords` to verify users.
//! 2. The request's handler describes the permissions that it requires as [`Needs`].
//! 3. `permission` checks that the caller meets all needs, or rejects the request before it has any
//!    effect.
//! 4. `revocation` ends the request if the caller loses a permission that it has used.

mod caller;
mod cookie;
mod credentials;
mod identity;
mod passwords;
mod permission;
mod requirements;
mod revocation;
mod token_rights;
mod unit_login;
mod user_roles;
mod user_session;

pub use self::caller::{Caller, Principal};
pub use self::cookie::{TOKEN_COOKIE, USER_COOKIE};
pub use self::credentials::authorization;
pub(crate) use self::credentials::{reject_access_token, send_unauthorized};
pub use self::passwords::PasswordChecker;
pub use self::permission::describe_range;
pub use self::requirements::{LeaseAccess, Needs, UserRule};
