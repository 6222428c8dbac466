//! Credentials and permissions: decides what a client with a given credential may do. This module
//! does no I/O.
//!
//! ```text
//!   Authorization header
//!     +--> access token: name, secret --> AccessToken (hash, rights) --allows--> Need
//!     +--> Basic: name, password -------> User --roles--> permissions on ranges
//!     '--> bearer token ----------------> a user's login
//! ```
//!
//! An access token (`AccessToken`) belongs to one laptop, phone or program. `Rights` can limit it
//! to key prefixes, each read-only or writable, and to switching devices. Users and roles work as
//! in etcd, and every member stores them (`types::AuthState`). A request states its required
//! permissions (`Need`) in the same way for access tokens and for users.
//!
//! `access` stores the access tokens and users.

mod credential;
mod jwt;
mod jwt_cache;
mod jwt_error;
mod jwt_method;
mod login_limiter;
pub mod password;
mod password_cache;
mod rights;
mod rights_codec;
mod scope;

use std::time::Duration;

pub use self::credential::{Credential, TokenSecret, is_basic, parse_basic, parse_bearer};
pub use self::jwt::{Jwt, JwtKeys, VerifiedJwt};
pub use self::jwt_cache::JwtCache;
pub use self::jwt_error::JwtError;
pub use self::login_limiter::{LoginLimiter, client_network};
pub use self::password_cache::PasswordCache;
pub(crate) use self::rights::AccessToken;
pub use self::rights::{Need, Rights};
pub use self::scope::{Scope, ScopeError};

/// How users log in.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Options {
    /// See `password::hash`.
    pub bcrypt_cost: u32,
    /// How long a simple token is valid after it was last used.
    pub token_ttl: Duration,
    /// The JWT configuration, or `None` to issue simple tokens.
    pub jwt: Option<JwtKeys>,
}

impl Default for Options {
    /// etcd's defaults.
    fn default() -> Options {
        Options { bcrypt_cost: 10, token_ttl: Duration::from_secs(300), jwt: None }
    }
}
