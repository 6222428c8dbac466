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
//! publishes that token.

use std::collections::BTreeMap;
use std::time::Duration;

use async_io::Timer;
use futures_lite::future::or;
use solder_base::input::Url;
use solder_base::signal::within;
use solder_base::types::{
    Bytes, Command, CompareValue, Error, LeaseId, LeaseRemaining, MemberRow, NodeId, Revision, hex,
};

use super::browser_login::{CODE_TTL_S, delete_browser_ops};
use super::token_cache::{BOARD_PREFIX, TokenRecord};
use super::url::is_valid_name;
use super::{Access, AccessError};
use crate::auth::{AccessToken, Credential, Rights, Secret};
use crate::board::addresses::{addresses, distinct};
use crate::board::secret::random_secret;
use crate::engine::internal_keys::{compare, delete_key, put};
use crate::membership::MembershipHandle;
use crate::threads::token_feed::ACCESS_PREFIX;

/// The most access tokens. It keeps the list short enough for an operator to read.
pub(super) const ACCESS_TOKENS_MAX: usize = 1000;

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

impl Access {
    /// Creates an access token. With a `ttl_s` of 0 it never expires. Fails if the name is taken or
    /// the boards cannot get a certificate.
    pub async fn create_token(
        &self,
        name: &str,
        rights: Rights,
        ttl_s: i64,
    ) -> Result<NewAccessToken, AccessError> {
        if !is_valid_name(name) {
            return Err(AccessError::InvalidName { name: name.to_owned() });
        }

        let pin = match self.engine.options().https.pin {
            Some(pin) => hex(pin),
            None => {
                self.check_ca()?;
                self.joining.enable_joining().await?;
                self.certificates.https_ca_fingerprint()?
            }
        };
        let is_client_token = |name: &&String| !name.starts_with(BOARD_PREFIX);
        let count = self.cache.borrow().tokens().keys().filter(is_client_token).count();
        if count >= ACCESS_TOKENS_MAX {
            return Err(AccessError::TooManyTokens);
        }
        let (lease, ttl_s) = self.engine.grant_internal_lease(ttl_s).await?;
        let secret = Secret(random_secret());
        let token = AccessToken { hash: secret.hash(), rights };
        let value = TokenRecord::new(&token, self.engine.identity().cluster).with_ttl(ttl_s);
        let key = format!("{ACCESS_PREFIX}{name}");
        // A create revision of 0 means that the key does not exist, so the transaction fails if the
        // name is taken.
        let absent = compare(&key, CompareValue::Create(Revision(0)));
        let old_code_lease = self.code_lease(name);
        let (code_lease, _) = self.engine.grant_internal_lease(CODE_TTL_S).await?;
        let (code, put_code) = self.new_code(name, code_lease);
        // An expired token with this name may have left its browser secret behind.
        let [old_browser, _] = delete_browser_ops(name);
        let changes = vec![put(key, value.encode(), lease), put_code, old_browser];
        if !self.engine.internal_txn(vec![absent], changes).await? {
            self.discard_lease(code_lease).await;
            self.discard_lease(lease).await;
            return Err(AccessError::NameTaken { name: name.to_owned() });
        }
        self.discard_lease(old_code_lease).await;
        self.wait_for_code(name).await;
        log::info!("created the access token {name}");
        // The first token makes all boards serve HTTPS. Wait for them, so that the URL lists other
        // boards to fail over to. A board publishes its URL before it has a certificate, and the
        // client connects to this board first.
        let has_cert = || {
            self.engine.options().https.pin.is_some() || !self.certificates.https_key().is_empty()
        };
        within(
            HTTPS_READY_TIMEOUT,
            self.wait_on_tokens_and_key(|| has_cert() && self.all_serve_https()),
        )
        .await;
        let hosts = self.client_hosts();
        let url = format!("https://{}/access/{name}#{secret}.{pin}", hosts.join(","));
        let web_ui_url = format!("https://{}/#{}", hosts[0], code.to_token());
        let credential = Credential { name: name.to_owned(), secret };
        Ok(NewAccessToken { url, web_ui_url, credential, ttl_s })
    }

    /// Waits for a condition that also depends on this board's HTTPS key.
    async fn wait_on_tokens_and_key(&self, condition: impl Fn() -> bool) {
        or(self.waiters.wait_until(&condition), self.certificates.wait_on_https_key(&condition))
            .await;
    }

    /// Returns whether all members have published that they serve clients over HTTPS.
    fn all_serve_https(&self) -> bool {
        let serves =
            |row: &MemberRow| row.client_urls.iter().any(|url| Url::https_host(url).is_some());
        let table = self.engine.member_table();
        self.engine.membership().members().all(|id| table.row(id).is_some_and(serves))
    }

    /// Checks that the cluster has a CA or can create one. A cluster set up with
    /// `--initial-cluster` cannot: its members authenticate each other in another way, or not at
    /// all.
    fn check_ca(&self) -> Result<(), AccessError> {
        let can_create =
            self.engine.is_alone() && self.engine.options().membership.peer_network.is_some();
        if self.certificates.has_ca() || can_create { Ok(()) } else { Err(AccessError::NoCa) }
    }

    pub async fn list_tokens(&self) -> Result<Vec<AccessTokenInfo>, Error> {
        self.engine.read_barrier().await?;
        let tokens = self.cache.borrow().tokens().clone();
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
    pub fn token_prefixes(&self) -> Vec<(String, Bytes)> {
        let tokens = self.cache.borrow().tokens().clone();
        let tokens = tokens.into_iter().filter(|(name, _)| !name.starts_with(BOARD_PREFIX));
        tokens.map(|(name, token)| (name, token.access.rights.prefix)).collect()
    }

    /// Returns the rights of an access token, or `None` if there is no token with this name.
    pub async fn token_rights(&self, name: &str) -> Result<Option<Rights>, Error> {
        self.engine.read_barrier().await?;
        let token = self.cache.borrow().tokens().get(name).cloned();
        Ok(token.map(|token| token.access.rights))
    }

    /// Revokes an access token on all boards. Returns false if there is no token with this name.
    pub async fn revoke_token(&self, name: &str) -> Result<bool, Error> {
        self.engine.read_barrier().await?;
        let Some(token) = self.cache.borrow().tokens().get(name).cloned() else {
            return Ok(false);
        };
        let key = format!("{ACCESS_PREFIX}{name}");
        let code_lease = self.code_lease(name);
        let [browser, code] = delete_browser_ops(name);
        self.engine.internal_write(vec![delete_key(&key), browser, code]).await?;
        self.discard_lease(token.lease).await;
        self.discard_lease(code_lease).await;
        log::info!("revoked the access token {name}");
        Ok(true)
    }

    /// Revokes a lease that is no longer needed. Errors are ignored, because the lease expires
    /// anyway.
    pub(super) async fn discard_lease(&self, lease: LeaseId) {
        if !lease.is_none() {
            let _ = self.engine.propose(&Command::LeaseRevoke { id: lease, only_in: None }).await;
        }
    }

    /// Returns the URL of this board's own access token, which local commands use to reach the
    /// other boards. Returns `None` if the token is not published yet.
    ///
    /// The secret is derived from the board's key, so it need not be stored, and using it needs no
    /// leader.
    pub fn own_token_url(&self) -> Option<String> {
        let credential = self.own_credential()?;
        self.rights(&credential)?;
        let Credential { name, secret } = credential;
        let hosts = self.client_hosts().join(",");
        let pin = self.certificates.https_ca_fingerprint().ok()?;
        Some(format!("https://{hosts}/access/{name}#{secret}.{pin}"))
    }

    fn own_credential(&self) -> Option<Credential> {
        let secret = self.certificates.derive_secret(b"access to the other boards")?;
        Some(Credential { name: format!("{BOARD_PREFIX}{}", self.engine.id()), secret })
    }

    /// Checkpoints the remaining lifetimes of access tokens before the leader stops. Boards without
    /// a clock resume counting from the checkpoint.
    pub(crate) async fn checkpoint_token_leases(&self) {
        if !self.engine.is_leader() {
            return;
        }

        let mut leases = Vec::new();
        for token in self.cache.borrow().tokens().values() {
            if !token.lease.is_none()
                && let Some((ttl, _)) = self.engine.local_time_to_live(token.lease)
            {
                let remaining_s = i64::try_from(ttl.as_secs()).unwrap_or(i64::MAX).max(1);
                leases.push(LeaseRemaining { id: token.lease, remaining_s });
            }
        }

        if !leases.is_empty() {
            let record = Command::LeaseCheckpoint { leases, only_in: None };
            within(CHECKPOINT_TIMEOUT, self.engine.propose(&record)).await;
        }
    }

    /// Background task that publishes this board's own access token to the other boards. It does so
    /// once a client token exists, and again when this board's HTTPS key changes.
    pub(super) async fn publish_own_token(&self) {
        let me = self.engine.id();
        loop {
            let needs_publishing = || {
                // A board without a key has no token to publish.
                let is_published =
                    self.own_credential().is_none_or(|own| self.rights(&own).is_some());
                let has_current_key =
                    self.cache.borrow().https_key(me) == self.certificates.https_key();
                self.has_client_tokens() && !(is_published && has_current_key)
            };
            self.wait_on_tokens_and_key(needs_publishing).await;

            if let Some(own) = self.own_credential() {
                let access = AccessToken { hash: own.secret.hash(), rights: Rights::default() };
                let value = TokenRecord::new(&access, self.engine.identity().cluster);
                let value = value.with_https_key(&self.certificates.https_key());
                let key = format!("{ACCESS_PREFIX}{}", own.name);
                let result =
                    self.engine.internal_write(vec![put(key, value.encode(), LeaseId::NONE)]).await;
                if let Err(error) = result {
                    log::debug!("cannot publish this board's access token yet: {error}");
                }
            }
            Timer::after(RETRY_DELAY).await;
        }
    }

    /// Returns the hash of each board's HTTPS key in hexadecimal. Omits boards whose key is
    /// unknown.
    pub fn https_keys(&self) -> BTreeMap<NodeId, String> {
        let cache = self.cache.borrow();
        let membership = self.engine.membership();
        let keys = membership.members().map(|id| (id, cache.https_key(id).to_owned()));
        keys.filter(|(_, key)| !key.is_empty()).collect()
    }

    /// Returns the HTTPS addresses of this board, followed by those of other boards.
    fn client_hosts(&self) -> Vec<String> {
        let port = self.engine.options().https.port;
        let own = addresses()
            .into_iter()
            .map(|address| std::net::SocketAddr::new(address, port).to_string());
        let others =
            MembershipHandle::internal(&self.engine).others().flat_map(|info| info.client_urls);
        let others = others.filter_map(|url| Url::https_host(&url));
        let mut hosts = distinct(own.take(HOSTS_MAX / 2).chain(others));
        if hosts.is_empty() {
            hosts.push(format!("localhost:{port}"));
        }
        hosts.truncate(HOSTS_MAX);
        hosts
    }
}
