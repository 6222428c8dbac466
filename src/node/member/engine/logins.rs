//! Login tokens, like etcd's "simple" tokens. Each member keeps its tokens in memory, so a login writes nothing.
//!
//! ```text
//!   cfkdbNGWopcimRlf.8e9e05c52164694d
//!   random           the issuing member; other members verify the token there, once
//! ```
//!
//! A token expires when it has not been used at this member for its TTL, measured on the monotonic clock. As in etcd,
//! each member tracks expiry independently and forgets its tokens when it stops. Clients then log in again.
//!
//! On each use, `AuthState::is_login_valid` checks that the user's password is unchanged and that authentication is
//! still enabled.

use std::{
    collections::HashMap,
    time::{Duration, Instant},
};

use solder_base::types::NodeId;

use crate::member::board::secret::draw;

/// The maximum number of tokens, about 150 bytes each. At the limit, the token that expires next is evicted.
const KNOWN_MAX: usize = 10_000;

/// The user that a token identifies.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Login {
    pub user: String,
    /// The auth revision under which the password was checked.
    pub at: u64,
}

/// A stored login and its expiry time.
struct Known {
    login: Login,
    ttl: Duration,
    until: Instant,
}

#[derive(Default)]
pub(crate) struct Logins {
    known: HashMap<String, Known>,
}

impl Logins {
    /// Adds a login that this member issued or that another member has verified.
    pub(crate) fn add(&mut self, token: String, login: Login, ttl: Duration, now: Instant) {
        if self.known.len() >= KNOWN_MAX {
            self.known.retain(|_, known| now < known.until);
        }
        if self.known.len() >= KNOWN_MAX
            && let Some(next) =
                self.known.iter().min_by_key(|(_, known)| known.until).map(|(token, _)| token.clone())
        {
            self.known.remove(&next);
        }
        self.known.insert(token, Known { login, ttl, until: now + ttl });
    }

    /// Returns the token's login and extends its lifetime.
    pub(crate) fn used(&mut self, token: &str, now: Instant) -> Option<Login> {
        let known = self.known.get_mut(token)?;
        if now >= known.until {
            self.known.remove(token);
            return None;
        }
        known.until = now + known.ttl;
        Some(known.login.clone())
    }
}

/// Generates a new token that is issued by `member`.
pub(crate) fn make_token(member: NodeId) -> String {
    const LETTERS: &[u8; 64] = b"abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijkl";
    let letters = draw().map(|byte| char::from(LETTERS[usize::from(byte % 64)]));
    format!("{}.{member}", String::from_iter(letters))
}

/// The member that issued the token.
pub(crate) fn maker(token: &str) -> Option<NodeId> {
    let (_, member) = token.rsplit_once('.')?;
    u64::from_str_radix(member, 16).ok().map(NodeId)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn login(user: &str) -> Login {
        Login { user: user.into(), at: 3 }
    }

    #[test]
    fn a_token_lasts_as_long_as_it_is_used() {
        let (mut logins, now, ttl) = (Logins::default(), Instant::now(), Duration::from_secs(300));
        let after = |seconds| now + Duration::from_secs(seconds);
        logins.add("t.1".into(), login("a"), ttl, now);
        assert_eq!(logins.used("t.1", after(299)), Some(login("a")));
        assert_eq!(logins.used("t.1", after(598)), Some(login("a")));
        assert_eq!(logins.used("t.1", after(898)), None);
        assert_eq!(logins.used("t.1", after(0)), None, "it is gone for good");
    }

    #[test]
    fn memory_is_bounded() {
        let (mut logins, now) = (Logins::default(), Instant::now());
        for number in 0..KNOWN_MAX as u64 + 10 {
            let ttl = Duration::from_secs(10 + number);
            logins.add(number.to_string(), login("a"), ttl, now);
        }
        assert_eq!(logins.known.len(), KNOWN_MAX);
        assert!(logins.used("0", now).is_none() && logins.used("10", now).is_some());
    }

    #[test]
    fn tokens() {
        let token = make_token(NodeId(0x1f));
        assert!(token.len() == 19 && token.ends_with(".1f") && token != make_token(NodeId(0x1f)), "{token}");
        assert_eq!(maker(&token), Some(NodeId(0x1f)));
        assert_eq!((maker("x"), maker("x.y"), maker("")), (None, None, None));
    }
}
