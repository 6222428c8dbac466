//! Keeps passwords, tokens and keys out of help texts, errors, lists and logs.
//!
//! - [`Secret`] holds a password, a token or a key. It prints as `(hidden)`.
//! - [`SecretUrl`] holds a URL from a user, valid or not. It prints as `http://(hidden)@host/path`.
//!
//! Code that sends or saves the secret calls `expose`. Neither type implements `Serialize`, so a
//! secret cannot reach a JSON response by accident.
//!
//! [`hide_secrets`] is the last defence, for text of unknown origin. It has to guess where a
//! URL ends, so use the types wherever the value is known.

mod random;
mod text;
mod url;

use std::fmt;

use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize, Serializer};

pub use self::random::random_secret;
pub use self::text::hide_secrets;
pub use self::url::SecretUrl;
use crate::types::hex;

/// Printed in place of a secret.
pub const HIDDEN: &str = "(hidden)";

/// A value that must not be printed. It has no `Display`, and its `Debug` prints `(hidden)`.
#[derive(Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(transparent)]
pub struct Secret<T = String>(T);

impl<T> Secret<T> {
    pub const fn new(value: T) -> Secret<T> {
        Secret(value)
    }

    pub fn expose(&self) -> &T {
        &self.0
    }

    /// For `#[serde(serialize_with)]`, on a field whose purpose is to store the secret.
    pub fn serialize_exposed<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error>
    where
        T: Serialize,
    {
        self.0.serialize(serializer)
    }
}

impl<const N: usize> Secret<[u8; N]> {
    pub fn expose_hex(&self) -> String {
        hex(self.0)
    }

    /// Returns the SHA-256 of the secret. If the secret is random, the hash reveals nothing.
    pub fn hash(&self) -> [u8; 32] {
        digest(&SHA256, &self.0).as_ref().try_into().expect("a SHA-256 hash has 32 bytes")
    }
}

impl From<&str> for Secret {
    fn from(text: &str) -> Secret {
        Secret(text.to_owned())
    }
}

impl<T> fmt::Debug for Secret<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(HIDDEN)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn debug_output_hides_the_value() {
        assert_eq!(format!("{:?}", Some(Secret::from("hunter2"))), "Some((hidden))");
        assert_eq!(format!("{:#x?}", Secret::new([7; 16])), "(hidden)");
    }
}
