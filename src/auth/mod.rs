//! Permissions: what a client may do that shows a credential. Pure.
//!
//! ```text
//!   Authorization: .. --credential--> name, secret   --> Access (hash, rights) --allows--> Need
//!                     --basic-------> name, password --> User --roles--> permissions on ranges
//!                     --token-------> a login of a user
//! ```
//!
//! An access belongs to one laptop, phone or program. `Rights` can limit it to reading, and to keys with a common prefix. Users and
//! roles are etcd's. All members keep them (`types::AuthState`), and requests state their needs in the same way for both.
//!
//! Not here: where accesses and users are stored, which needs a request has, HTTP.

mod attempts;
mod credential;
mod jwt;
pub mod password;
mod remembered;
mod rights;

use std::time::Duration;

pub use self::{
    attempts::{Attempts, network},
    credential::{BROWSER, Credential, SECRET_BYTES, Secret, basic, is_basic, token},
    jwt::{Jwt, JwtKeys},
    remembered::Remembered,
    rights::{Access, MIRRORS, Need, Rights},
};

/// How users log in.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Options {
    /// See `password::hash`.
    pub bcrypt_cost: u32,
    /// How long a simple token is valid after it was last used.
    pub token_ttl: Duration,
    /// `None`: tokens are simple ones.
    pub jwt: Option<JwtKeys>,
}

impl Default for Options {
    /// etcd's defaults.
    fn default() -> Options {
        Options { bcrypt_cost: 10, token_ttl: Duration::from_secs(300), jwt: None }
    }
}
