//! Login tokens, like etcd's "simple" tokens. Each member keeps its tokens in memory, so a login
//! writes nothing.
//!
//! ```text
//!   cfkdbNGWopcimRlf.8e9e05c52164694d
//!   random           the issuing member; other members verify the token there, once
//! ```
//!
//! A token expires when it has not been used at this member for its TTL, measured on the monotonic
//! clock. As in etcd, each member tracks expiry independently and forgets its tokens when it stops.
//! Clients then log in again.
//!
//! On each use, `AuthState::is_login_valid` checks that the user's password is unchanged and that
//! authentication has stayed enabled.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use solder_base::secret::random_secret;
use solder_base::types::NodeId;

/// The maximum number of tokens, about 150 bytes each. At the limit, the token that expires next is
/// evicted.
const SESSIONS_MAX: usize = 10_000;

/// The user that a token identifies.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Login {
    pub user: String,
    /// The revision of the users and roles at the time when the password was checked.
    pub auth_revision: u64,
}

/// A stored login and its expiry time.
struct LoginSession {
    login: Login,
    ttl: Duration,
    expires_at: Instant,
}

/// The logins that this member knows, by token.
#[derive(Default)]
pub(super) struct Logins {
    sessions: HashMap<String, LoginSession>,
}

impl Logins {
    /// Adds a login that this member issued or that another member has verified.
    pub(super) fn add(&mut self, token: String, login: Login, ttl: Duration, now: Instant) {
        if self.sessions.len() >= SESSIONS_MAX {
            self.sessions.retain(|_, session| now < session.expires_at);
        }
        if self.sessions.len() >= SESSIONS_MAX {
            self.evict_next_to_expire();
        }

        self.sessions.insert(token, LoginSession { login, ttl, expires_at: now + ttl });
    }

    fn evict_next_to_expire(&mut self) {
        let next = self.sessions.iter().min_by_key(|(_, session)| session.expires_at);
        if let Some((token, _)) = next {
            let token = token.clone();
            self.sessions.remove(&token);
        }
    }

    /// Returns the token's login and extends its lifetime.
    pub(super) fn touch(&mut self, token: &str, now: Instant) -> Option<Login> {
        let session = self.sessions.get_mut(token)?;
        if now >= session.expires_at {
            self.sessions.remove(token);
            return None;
        }

        session.expires_at = now + session.ttl;
        Some(session.login.clone())
    }
}

/// Generates a new token that is issued by `member`.
pub(super) fn generate_token(member: NodeId) -> String {
    // The first 12 letters are repeated to fill 64 entries.
    const LETTERS: &[u8; 64] = b"abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijkl";

    let letters = random_secret().map(|byte| char::from(LETTERS[usize::from(byte % 64)]));
    format!("{}.{member}", String::from_iter(letters))
}

/// The member that issued the token.
pub(super) fn issuer(token: &str) -> Option<NodeId> {
    let (_, member) = token.rsplit_once('.')?;
    u64::from_str_radix(member, 16).ok().map(NodeId)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn login(user: &str) -> Login {
        Login { user: user.into(), auth_revision: 3 }
    }

    #[test]
    fn a_token_lasts_as_long_as_it_is_used() {
        let mut logins = Logins::default();
        let now = Instant::now();
        let ttl = Duration::from_secs(300);
        let after = |seconds| now + Duration::from_secs(seconds);

        logins.add("t.1".into(), login("a"), ttl, now);

        assert_eq!(logins.touch("t.1", after(299)), Some(login("a")));
        assert_eq!(logins.touch("t.1", after(598)), Some(login("a")));
        assert_eq!(logins.touch("t.1", after(898)), None);
        assert_eq!(logins.touch("t.1", after(0)), None, "it stays expired");
    }

    #[test]
    fn memory_is_bounded() {
        let mut logins = Logins::default();
        let now = Instant::now();

        for number in 0..SESSIONS_MAX as u64 + 10 {
            let ttl = Duration::from_secs(10 + number);
            logins.add(number.to_string(), login("a"), ttl, now);
        }

        assert_eq!(logins.sessions.len(), SESSIONS_MAX);
        assert!(logins.touch("0", now).is_none());
        assert!(logins.touch("10", now).is_some());
    }

    #[test]
    fn a_token_is_random_and_names_its_issuer() {
        let token = generate_token(NodeId(0x1f));

        assert_eq!(token.len(), 19, "{token}");
        assert!(token.ends_with(".1f"), "{token}");
        assert_ne!(token, generate_token(NodeId(0x1f)));
        assert_eq!(issuer(&token), Some(NodeId(0x1f)));
    }

    #[test]
    fn a_malformed_token_has_no_issuer() {
        for token in ["x", "x.y", ""] {
            assert_eq!(issuer(token), None, "{token}");
        }
    }
}
