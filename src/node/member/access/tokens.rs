//! Creates, lists and revokes access tokens. A token is a URL that lets a laptop, a phone or
//! another machine use the store over HTTPS.
//!
//! ```text
//!   https://10.0.0.5:2379,10.0.0.6:2379/access/laptop#SECRET.PIN
//!           boards to connect to               name   |      SHA-256 of their CA certificate
//!                                                     128 bits; only their hash is stored
//! ```
//!
//! Like the first invitation, the first access token makes a standalone board create a CA, because
//! clients must be able to authenticate the cluster's boards.
//!
//! A token is a key under `ACCESS_PREFIX`, with a lease if it expires. It comes with a single-use
//! *code* that logs a browser in to the web UI (see `browser_login`). Each board also has its own
//! token, whose name starts with `BOARD_PREFIX`. This file contains the background task that
//! publishes that token, and the parser for the URL.

use std::collections::BTreeMap;
use std::time::Duration;

use async_io::Timer;
use solder_base::input::Url;
use solder_base::signal::within;
use solder_base::types::{
    Bytes, Command, CompareValue, Error, LeaseId, LeaseRemaining, NodeId, Revision, from_hex, hex,
};

use super::browser_login::{CODE_TTL_S, delete_browser_ops};
use crate::auth::{AccessToken, Credential, Rights, SECRET_BYTES, Secret};
use crate::member::board::addresses::{addresses, distinct};
use crate::member::board::secret::random_secret;
use crate::member::engine::core::Core;
use crate::member::engine::handle::AuthHandle;
use crate::member::engine::token_cache::{BOARD_PREFIX, TokenRecord};
use crate::member::requests::internal_keys::{compare, delete_key, put};
use crate::member::threads::token_feed::ACCESS_PREFIX;
use crate::member::trust::InviteError;
use crate::peer::TlsIdentity;

/// The most access tokens. It keeps the list short enough for an operator to read.
const ACCESS_TOKENS_MAX: usize = 1000;

const NAME_BYTES_MAX: usize = 64;

/// How long creating a token waits for the boards to serve HTTPS. Some of them may be offline.
const HTTPS_READY_TIMEOUT: Duration = Duration::from_secs(2);

/// How long shutdown waits for the checkpoint of the tokens' remaining lifetimes.
const CHECKPOINT_TIMEOUT: Duration = Duration::from_secs(1);

/// The delay after each attempt to publish this board's own access token.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Hosts in one URL. The client learns the others from the first that answers.
const HOSTS_MAX: usize = 4;

/// A newly created access token. This is the only time that its secret is available.
pub struct NewAccessToken {
    pub url: String,
    /// A single-use URL that opens the web UI in a browser.
    pub web_ui_url: String,
    pub credential: Credential,
    /// The lifetime as granted; 0: it does not expire.
    pub ttl_s: i64,
}

/// An existing access token, without its secret.
pub struct AccessTokenInfo {
    pub name: String,
    pub rights: Rights,
    /// Its remaining lifetime; `None`: it does not expire.
    pub remaining_s: Option<i64>,
}

impl AuthHandle<'_> {
    /// Creates an access token. With a `ttl_s` of 0 it never expires. Fails if the name is taken or
    /// the boards cannot get a certificate.
    pub async fn create_token(
        self,
        name: &str,
        rights: Rights,
        ttl_s: i64,
    ) -> Result<NewAccessToken, InviteError> {
        check_name(name)?;
        let pin = match self.engine.options.https.pin {
            Some(pin) => hex(pin),
            None => {
                self.check_ca()?;
                self.member.joining().enable_joining().await?;
                self.member.joining().fingerprint(TlsIdentity::https_ca_fingerprint)?
            }
        };
        let is_client_token = |name: &&String| !name.starts_with(BOARD_PREFIX);
        let count = self
            .engine
            .with_core(|core| core.tokens.tokens().keys().filter(is_client_token).count());
        if count >= ACCESS_TOKENS_MAX {
            return Err(InviteError::Refused(format!(
                "the limit of {ACCESS_TOKENS_MAX} access tokens is reached. Revoke some with `solder access \
                 revoke NAME`"
            )));
        }
        let (lease, ttl_s) = self.member.joining().grant_internal_lease(ttl_s).await?;
        let secret = Secret(random_secret());
        let token = AccessToken { hash: secret.hash(), rights };
        let value = TokenRecord::new(&token, self.engine.identity.cluster).with_ttl(ttl_s);
        let key = format!("{ACCESS_PREFIX}{name}");
        // A create revision of 0 means that the key does not exist, so the transaction fails if the
        // name is taken.
        let absent = compare(&key, CompareValue::Create(Revision(0)));
        let old_code_lease = self.code_lease(name);
        let (code_lease, _) = self.member.joining().grant_internal_lease(CODE_TTL_S).await?;
        let (code, put_code) = self.new_code(name, code_lease);
        // An expired token with this name may have left its browser secret behind.
        let [old_browser, _] = delete_browser_ops(name);
        let changes = vec![put(key, value.encode(), lease), put_code, old_browser];
        if !self.member.internal_txn(vec![absent], changes).await? {
            self.discard_lease(code_lease).await;
            self.discard_lease(lease).await;
            return Err(InviteError::Refused(format!(
                "the access token {name:?} already exists. Choose another name, or run `solder access revoke \
                 {name}`"
            )));
        }
        self.discard_lease(old_code_lease).await;
        self.wait_for_code(name).await;
        log::info!("created the access token {name}");
        // The first token makes all boards serve HTTPS. Wait for them, so that the URL lists other
        // boards to fail over to. A board publishes its URL before it has a certificate, and the
        // client connects to this board first.
        let has_cert = || {
            self.engine.options.https.pin.is_some() || !self.engine.https_key.borrow().is_empty()
        };
        within(HTTPS_READY_TIMEOUT, self.wait_until(|core| has_cert() && core.all_serve_https()))
            .await;
        let hosts = self.client_hosts();
        let url = format!("https://{}/access/{name}#{secret}.{pin}", hosts.join(","));
        let web_ui_url = format!("https://{}/#{}", hosts[0], code.to_token());
        let credential = Credential { name: name.to_owned(), secret };
        Ok(NewAccessToken { url, web_ui_url, credential, ttl_s })
    }

    /// Checks that the cluster has a CA or can create one. A cluster set up with
    /// `--initial-cluster` cannot: its members authenticate each other in another way, or not at
    /// all.
    fn check_ca(self) -> Result<(), InviteError> {
        let can_create =
            self.member.membership().is_alone() && self.engine.options.peer_network.is_some();
        if self.engine.has_ca() || can_create {
            Ok(())
        } else {
            Err(InviteError::Refused(
                "this cluster has no CA that clients could trust. Start each member with --cert-file, \
                 --key-file and an https:// URL in --listen-client-urls"
                    .into(),
            ))
        }
    }

    pub async fn list_tokens(self) -> Result<Vec<AccessTokenInfo>, Error> {
        self.member.read_barrier().await?;
        let tokens = self.engine.with_core(|core| core.tokens.tokens().clone());
        let mut infos = Vec::new();
        for (name, token) in tokens.into_iter().filter(|(name, _)| !name.starts_with(BOARD_PREFIX))
        {
            let remaining_s = match token.lease {
                LeaseId::NONE => None,
                _ => Some(self.token_remaining_s(&token).await?),
            };
            infos.push(AccessTokenInfo { name, rights: token.access.rights, remaining_s });
        }
        Ok(infos)
    }

    /// Returns the name and key prefix of each access token that this member knows.
    pub fn token_prefixes(self) -> Vec<(String, Bytes)> {
        let tokens = self.engine.with_core(|core| core.tokens.tokens().clone());
        let tokens = tokens.into_iter().filter(|(name, _)| !name.starts_with(BOARD_PREFIX));
        tokens.map(|(name, token)| (name, token.access.rights.prefix)).collect()
    }

    /// Returns the rights of an access token, or `None` if there is no token with this name.
    pub async fn token_rights(self, name: &str) -> Result<Option<Rights>, Error> {
        self.member.read_barrier().await?;
        let token = self.engine.with_core(|core| core.tokens.tokens().get(name).cloned());
        Ok(token.map(|token| token.access.rights))
    }

    /// Revokes an access token on all boards. Returns false if there is no token with this name.
    pub async fn revoke_token(self, name: &str) -> Result<bool, Error> {
        self.member.read_barrier().await?;
        let Some(token) = self.engine.with_core(|core| core.tokens.tokens().get(name).cloned())
        else {
            return Ok(false);
        };
        let key = format!("{ACCESS_PREFIX}{name}");
        let code_lease = self.code_lease(name);
        let [browser, code] = delete_browser_ops(name);
        self.member.internal_write(vec![delete_key(&key), browser, code]).await?;
        self.discard_lease(token.lease).await;
        self.discard_lease(code_lease).await;
        log::info!("revoked the access token {name}");
        Ok(true)
    }

    /// Revokes a lease that is no longer needed. Errors are ignored, because the lease expires
    /// anyway.
    pub(super) async fn discard_lease(self, lease: LeaseId) {
        if !lease.is_none() {
            let _ = self.engine.propose(&Command::LeaseRevoke { id: lease, only_in: None }).await;
        }
    }

    /// Returns the URL of this board's own access token, which local commands use to reach the
    /// other boards. Returns `None` if the token is not published yet.
    ///
    /// The secret is derived from the board's key, so it need not be stored, and using it needs no
    /// leader.
    pub fn own_token_url(self) -> Option<String> {
        let credential = self.own_credential()?;
        self.rights(&credential)?;
        let Credential { name, secret } = credential;
        let hosts = self.client_hosts().join(",");
        let pin = self.member.joining().fingerprint(TlsIdentity::https_ca_fingerprint).ok()?;
        Some(format!("https://{hosts}/access/{name}#{secret}.{pin}"))
    }

    fn own_credential(self) -> Option<Credential> {
        let tls = self.engine.board_tls.borrow();
        let secret = Secret(tls.as_ref()?.derive_secret(b"access to the other boards"));
        Some(Credential { name: format!("{BOARD_PREFIX}{}", self.member.id()), secret })
    }

    /// Checkpoints the remaining lifetimes of access tokens before the leader stops. Boards without
    /// a clock resume counting from the checkpoint.
    pub(crate) async fn checkpoint_token_leases(self) {
        let leases = self.engine.with_core(|core| {
            let now = core.leases.now();
            let ids =
                core.tokens.tokens().values().map(|token| token.lease).filter(|id| !id.is_none());
            let leases = ids.filter_map(|id| {
                let (ttl, _) =
                    core.leases.lessor.time_to_live(id, now).filter(|_| core.is_leader())?;
                let remaining_s = i64::try_from(ttl.as_secs()).unwrap_or(i64::MAX).max(1);
                Some(LeaseRemaining { id, remaining_s })
            });
            leases.collect::<Vec<_>>()
        });
        if !leases.is_empty() {
            let record = Command::LeaseCheckpoint { leases, only_in: None };
            within(CHECKPOINT_TIMEOUT, self.engine.propose(&record)).await;
        }
    }

    /// Background task that publishes this board's own access token to the other boards. It does so
    /// once a client token exists, and again when this board's HTTPS key changes.
    pub(crate) async fn publish_own_token<T>(self) -> T {
        let me = self.member.id();
        loop {
            let needs_publishing = |core: &Core| {
                // A board without a key has no token to publish.
                let is_published =
                    self.own_credential().is_none_or(|own| core.rights(&own).is_some());
                core.tokens.has_client_tokens()
                    && !(is_published
                        && core.tokens.https_key(me) == *self.engine.https_key.borrow())
            };
            self.wait_until(needs_publishing).await;
            if let Some(own) = self.own_credential() {
                let access = AccessToken { hash: own.secret.hash(), rights: Rights::default() };
                let value = TokenRecord::new(&access, self.engine.identity.cluster);
                let value = value.with_https_key(&self.engine.https_key.borrow());
                let key = format!("{ACCESS_PREFIX}{}", own.name);
                let result =
                    self.member.internal_write(vec![put(key, value.encode(), LeaseId::NONE)]).await;
                if let Err(error) = result {
                    log::debug!("cannot publish this board's access token yet: {error}");
                }
            }
            Timer::after(RETRY_DELAY).await;
        }
    }

    /// Returns the hash of each board's HTTPS key in hexadecimal. Omits boards whose key is
    /// unknown.
    pub fn https_keys(self) -> BTreeMap<NodeId, String> {
        self.engine.with_core(|core| {
            let members = core.membership().members();
            let keys = members.map(|id| (id, core.tokens.https_key(id).to_owned()));
            keys.filter(|(_, key)| !key.is_empty()).collect()
        })
    }

    /// Returns the HTTPS addresses of this board, followed by those of other boards.
    fn client_hosts(self) -> Vec<String> {
        let port = self.engine.options.https.port;
        let own = addresses()
            .into_iter()
            .map(|address| std::net::SocketAddr::new(address, port).to_string());
        let others = self.member.membership().others().flat_map(|info| info.client_urls);
        let others = others.filter_map(|url| Url::https_host(&url));
        let mut hosts = distinct(own.take(HOSTS_MAX / 2).chain(others));
        if hosts.is_empty() {
            hosts.push(format!("localhost:{port}"));
        }
        hosts.truncate(HOSTS_MAX);
        hosts
    }
}

/// Restricts the name to characters that are safe in a URL, a bearer token and a key.
fn check_name(name: &str) -> Result<(), InviteError> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    if (1..=NAME_BYTES_MAX).contains(&name.len()) && name.bytes().all(is_allowed) {
        Ok(())
    } else {
        Err(InviteError::Refused(format!(
            "invalid access token name {name:?}. Use up to {NAME_BYTES_MAX} letters, digits, '-', '_' and \
             '.', for example laptop"
        )))
    }
}

/// The parts of an access token's URL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AccessUrl {
    /// `host:port` of boards.
    pub hosts: Vec<String>,
    pub credential: Credential,
    pub pin: [u8; 32],
}

impl AccessUrl {
    /// The error says what is wrong and how to get a valid URL.
    pub fn parse(text: &str) -> Result<AccessUrl, String> {
        let url = solder_base::input::clean_url(text);
        let invalid = |reason: &str| {
            format!(
                "invalid access token URL: {reason}. Copy the whole line that `solder access new NAME` prints"
            )
        };
        if url.contains("/join/") {
            return Err(invalid("it is an invitation, which is for `sudo solder join`"));
        }
        let rest = url
            .strip_prefix("https://")
            .ok_or_else(|| invalid("it does not begin with https://"))?;
        let (location, secrets) =
            rest.split_once('#').ok_or_else(|| invalid("the part from # on is missing"))?;
        let (hosts, name) = location
            .split_once("/access/")
            .ok_or_else(|| invalid("it does not contain /access/"))?;
        let is_name =
            |name: &str| check_name(name.strip_prefix(BOARD_PREFIX).unwrap_or(name)).is_ok();
        let (secret, pin) = secrets.split_once('.').ok_or_else(|| invalid("its end is missing"))?;
        let secret: [u8; SECRET_BYTES] =
            from_hex(secret).ok_or_else(|| invalid("its secret is incomplete"))?;
        let pin = from_hex(pin).ok_or_else(|| invalid("its end is missing"))?;
        let hosts: Vec<_> =
            hosts.split(',').filter(|host| !host.is_empty()).map(str::to_owned).collect();
        if hosts.is_empty() || !is_name(name) {
            return Err(invalid("the host or the token name is missing"));
        }
        let credential = Credential { name: name.to_owned(), secret: Secret(secret) };
        Ok(AccessUrl { hosts, credential, pin })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names() {
        for good in ["laptop", "my.phone-2_b", &"a".repeat(64)] {
            assert!(check_name(good).is_ok(), "{good}");
        }
        for bad in ["", "a b", "a/b", "a:b", "läptop", &"a".repeat(65)] {
            assert!(check_name(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn urls_as_people_paste_them() {
        let (secret, pin) = ("0f".repeat(16), "a0".repeat(32));
        let url = format!("https://10.0.0.5:2379,[fd00::5]:2379/access/laptop#{secret}.{pin}");
        let parsed = AccessUrl::parse(&url).expect("a good one");
        assert_eq!(parsed.hosts, ["10.0.0.5:2379", "[fd00::5]:2379"]);
        assert_eq!(
            (parsed.credential.to_token(), parsed.pin),
            (format!("laptop.{secret}"), [0xa0; 32])
        );
        for typed in [format!(" <{url}>\n"), url.replace('#', "%23"), format!("\"{url}\".")] {
            assert_eq!(AccessUrl::parse(&typed), Ok(parsed.clone()), "{typed}");
        }
        for (typed, reason) in [
            (url.replace("https", "http"), "https://"),
            (url.split('#').next().unwrap_or_default().into(), "from # on"),
            (url[..url.len() - 1].to_owned(), "end is missing"),
            (url.replace("/access/", "/join/"), "invitation"),
            (url.replace("laptop", ""), "token name is missing"),
            ("laptop".into(), "https://"),
        ] {
            let error = AccessUrl::parse(&typed).expect_err(&typed);
            assert!(
                error.contains(reason) && error.contains("solder access new"),
                "{typed}: {error}"
            );
        }
    }
}
