//! Parses discovery URL paths, and maps them to keys in the store.
//!
//! ```text
//! path                                key
//! /new
//! /<token>, /<token>/                 /_etcd/registry/<token>/...
//! /<token>/_config/size               /_etcd/registry/<token>/_config/size
//! /<token>/_config/ttl                /_etcd/registry/<token>/_config/ttl
//! /<token>/<id>                       /_etcd/registry/<token>/members/<id>
//! ```
//!
//! Each token also has a marker key, `/_etcd/tokens/<token>`, so that tokens can be counted.

use solder_base::types::{Bytes, KeyRange, hex};

const TOKEN_DIGITS: usize = 32;

/// Longer than any etcd member ID, which is a 64-bit number in hexadecimal.
const ID_BYTES_MAX: usize = 64;

/// The path of the cluster size, relative to the token.
pub const SIZE_PATH: &str = "_config/size";

/// The path of the lifetime in seconds, which tells the founder how long its cluster is to accept the
/// token. It exists only if the lifetime is not the default.
pub(super) const TTL_PATH: &str = "_config/ttl";

/// A parsed discovery path.
#[derive(Clone, Debug, PartialEq)]
pub enum DiscoveryPath {
    New,
    /// A token and the path under it: empty (the token itself), a setting such as `_config/size`,
    /// or a member ID.
    Token(Token, String),
}

/// 32 hexadecimal digits that identify a future cluster.
#[derive(Clone, Debug, PartialEq, derive_more::Display)]
pub struct Token(String);

/// Parses a path. Returns `None` if it is not a discovery path.
pub fn find(path: &str) -> Option<DiscoveryPath> {
    if path == "/new" {
        return Some(DiscoveryPath::New);
    }

    let (token, rest) = path.strip_prefix('/')?.split_at_checked(TOKEN_DIGITS)?;
    let is_lowercase_hex = token.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'));
    if !is_lowercase_hex {
        return None;
    }

    let name = if rest.is_empty() { "" } else { rest.strip_prefix('/')? };
    Some(DiscoveryPath::Token(Token(token.to_owned()), name.to_owned()))
}

/// Returns whether `name` is a valid member ID. An ID must not need escaping, in a path or
/// elsewhere.
pub fn is_id(name: &str) -> bool {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-.".contains(&byte);
    (1..=ID_BYTES_MAX).contains(&name.len()) && name.bytes().all(is_plain)
}

impl Token {
    pub fn new(random: [u8; 16]) -> Token {
        Token(hex(random))
    }

    /// The range of marker keys, one for each token.
    pub fn all_markers() -> KeyRange {
        KeyRange::prefix(b"/_etcd/tokens/")
    }

    pub fn marker_key(&self) -> Bytes {
        format!("/_etcd/tokens/{self}").into_bytes().into()
    }

    /// All keys of the token.
    pub fn keys(&self) -> KeyRange {
        KeyRange::prefix(self.key_prefix().as_bytes())
    }

    pub fn members(&self) -> KeyRange {
        KeyRange::prefix(format!("{}members/", self.key_prefix()).as_bytes())
    }

    pub fn size_key(&self) -> Bytes {
        format!("{}{SIZE_PATH}", self.key_prefix()).into_bytes().into()
    }

    pub fn ttl_key(&self) -> Bytes {
        format!("{}{TTL_PATH}", self.key_prefix()).into_bytes().into()
    }

    pub fn member_key(&self, id: &str) -> Bytes {
        format!("{}members/{id}", self.key_prefix()).into_bytes().into()
    }

    /// Returns the member ID in `key`, or `None` if it is not a member's key.
    pub(super) fn member_id<'k>(&self, key: &'k [u8]) -> Option<&'k str> {
        let rest = key.strip_prefix(self.key_prefix().as_bytes())?.strip_prefix(b"members/")?;
        str::from_utf8(rest).ok().filter(|id| is_id(id))
    }

    fn key_prefix(&self) -> String {
        format!("/_etcd/registry/{self}/")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_only_discovery_paths() {
        const TOKEN: &str = "0123456789abcdef0123456789abcdef";
        let rest =
            |name: &str| Some(DiscoveryPath::Token(Token(TOKEN.to_owned()), name.to_owned()));
        let cases = [
            ("/new".to_owned(), Some(DiscoveryPath::New)),
            ("/new/".to_owned(), None),
            (format!("/{TOKEN}"), rest("")),
            (format!("/{TOKEN}/"), rest("")),
            (format!("/{TOKEN}/_config/size"), rest("_config/size")),
            (format!("/{TOKEN}/8e9e05c52164694d"), rest("8e9e05c52164694d")),
            (format!("/{TOKEN}/a/b"), rest("a/b")),
            (format!("/{TOKEN}0"), None),
            (format!("/{}", TOKEN.to_ascii_uppercase()), None),
            (format!("/{}", &TOKEN[1..]), None),
            ("/0123456789abcdef0123456789abcde\u{fc}".to_owned(), None),
            ("/".to_owned(), None),
        ];

        for (path, expected) in cases {
            assert_eq!(find(&path), expected, "{path}");
        }
    }

    #[test]
    fn maps_member_ids_to_keys_and_back() {
        let token = Token::new([0xab; 16]);
        let key = token.member_key("8e9e");

        assert_eq!(&key[..], format!("/_etcd/registry/{token}/members/8e9e").as_bytes());
        assert_eq!(token.member_id(&key), Some("8e9e"));
        assert_eq!(token.member_id(&token.size_key()), None);

        assert!(token.keys().contains(&token.size_key()));
        assert!(token.keys().contains(&key));
        assert!(token.members().contains(&key));
        assert!(!token.members().contains(&token.size_key()));
    }

    #[test]
    fn rejects_invalid_member_ids() {
        for bad in ["", "_config", "a/b", "a%20b", &"a".repeat(65)] {
            assert!(!is_id(bad), "{bad}");
        }
    }
}
