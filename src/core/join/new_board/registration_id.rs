//! The ID under which a board registers with a discovery service. Creating a valid ID requires the
//! URL's secret. A client that knows only the token can register too, but its registration is
//! *foreign* (see `decision`).
//!
//! ```text
//!   id  = key mac, in hexadecimal       24 bytes
//!   key = the first 8 bytes of the hash of the board's key: the same at each attempt
//!   mac = the first 16 bytes of HMAC-SHA256(secret, "solder register" token key)
//! ```

use ring::hmac;
use solder_base::types::{from_hex, hex};

use super::url::SECRET_BYTES;

const KEY_BYTES: usize = 8;
const MAC_BYTES: usize = 16;

/// The id of the board whose key has this hash.
///
/// # Panics
///
/// If `key_hash` is shorter than 8 bytes.
pub fn registration_id(secret: &[u8; SECRET_BYTES], token: &str, key_hash: &[u8]) -> String {
    let key = key_hash.first_chunk::<KEY_BYTES>().expect("a key hash has at least KEY_BYTES bytes");
    let mac = mac(secret, token, key);
    hex(key) + &hex(mac)
}

/// Tells whether the id was made with this secret.
pub(super) fn verify_id(secret: &[u8; SECRET_BYTES], token: &str, id: &str) -> bool {
    let Some(bytes) = from_hex::<{ KEY_BYTES + MAC_BYTES }>(id) else { return false };
    let (key, claimed_mac) =
        bytes.split_first_chunk::<KEY_BYTES>().expect("an ID is longer than its key part");

    // Reject upper case, or one key would have several valid IDs.
    let has_uppercase = id.bytes().any(|byte| byte.is_ascii_uppercase());
    mac(secret, token, key) == *claimed_mac && !has_uppercase
}

fn mac(secret: &[u8; SECRET_BYTES], token: &str, key: &[u8; KEY_BYTES]) -> [u8; MAC_BYTES] {
    let message = [b"solder register", token.as_bytes(), key].concat();
    let mac = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, secret), &message);
    *mac.as_ref().first_chunk().expect("HMAC-SHA256 has 32 bytes")
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECRET: &[u8; 16] = b"0123456789abcdef";
    const TOKEN: &str = "0123456789abcdef0123456789abcdef";

    #[test]
    fn an_id_belongs_to_one_secret_token_and_key() {
        let id = registration_id(SECRET, TOKEN, &[7; 32]);
        assert_eq!(id.len(), 48);
        assert_eq!(&id[..16], "0707070707070707");

        let other = registration_id(SECRET, TOKEN, &[8; 32]);
        let mixed = format!("{}{}", &other[..16], &id[16..]);
        for (secret, token, id, is_valid) in [
            (SECRET, TOKEN, &*id, true),
            (SECRET, TOKEN, &other, true),
            (SECRET, TOKEN, &mixed, false),
            (SECRET, TOKEN, &id.to_uppercase(), id == id.to_uppercase()),
            (b"0123456789abcdeg", TOKEN, &id, false),
            (SECRET, "fedcba9876543210fedcba9876543210", &id, false),
            (SECRET, TOKEN, &id[..47], false),
            (SECRET, TOKEN, "8e9e05c52164694d", false),
            (SECRET, TOKEN, "", false),
        ] {
            assert_eq!(verify_id(secret, token, id), is_valid, "{id}");
        }
    }
}
