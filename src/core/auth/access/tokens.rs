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
//! token (see `board_token`).

use futures_lite::future::or;
use solder_base::input::Url;
use solder_base::secret::{Secret, random_secret};
use solder_base::signal::within;
use solder_base::types::reserved::ACCESS_PREFIX;
use solder_base::types::{
    Bytes, Command, CompareValue, Error, LeaseId, LeaseRemaining, MemberRow, Revision, TxnOp, hex,
};
use solder_datadir::board::{addresses, distinct};
use solder_event_loop::MembershipHandle;
use solder_event_loop::internal_keys::{compare, delete_key, put};

use super::browser_login::{CODE_TTL_S, browser_key, code_key};
use super::expiry::token_remaining_s;
use super::token_cache::{TokenRecord, is_client_token};
use super::url::is_valid_name;
use super::{Access, AccessError};
use crate::credentials::{AccessToken, Credential, Rights};

/// The most access tokens. It keeps the list short enough for an operator to read.
pub(super) const ACCESS_TOKENS_MAX: usize = 1000;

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
    /// Its whole lifetime; 0: unlimited or unknown.
    pub ttl_s: i64,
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

        let pin = self.ensure_https_ca().await?;
        let count =
            self.cache.borrow().tokens().keys().filter(|name| is_client_token(name)).count();
        if count >= ACCESS_TOKENS_MAX {
            return Err(AccessError::TooManyTokens);
        }

        let (lease, ttl_s) = self.engine.leases().grant_internal(ttl_s).await?;
        let secret = Secret::new(random_secret());
        let token = AccessToken { hash: secret.hash(), rights };
        let record = TokenRecord::new(&token, self.engine.identity().cluster).with_ttl(ttl_s);
        let code = self.store_token(name, &record, &token.rights, lease).await?;
        log::info!("created the access token {name}");

        self.wait_for_https().await;

        // The certificate of `--auto-tls` can be replaced until the first token is stored.
        let pin = self.provided_pin.get().map_or(pin, hex);
        let hosts = self.client_hosts();
        Ok(NewAccessToken {
            url: format!("https://{}/access/{name}#{}.{pin}", hosts.join(","), secret.expose_hex()),
            web_ui_url: format!("https://{}/#{}", hosts[0], code.to_token()),
            credential: Credential { name: name.to_owned(), secret },
            ttl_s,
        })
    }

    /// Makes new tokens pin the certificate with this SHA-256, instead of the cluster's CA.
    pub fn set_provided_pin(&self, pin: [u8; 32]) {
        self.provided_pin.set(Some(pin));
    }

    /// Returns the fingerprint that clients must pin: `PIN` in the URL. Creates the cluster's CA if
    /// necessary.
    async fn ensure_https_ca(&self) -> Result<String, AccessError> {
        if let Some(pin) = self.provided_pin.get() {
            return Ok(hex(pin));
        }

        self.check_ca()?;
        // Besides creating the CA, this makes the board listen for peers with TLS, and turns on
        // autopilot (the automatic choice of voters).
        self.joining.enable_joining().await?;

        // A token must not trust a CA that another board has just reported stolen.
        self.engine.read_barrier().await?;
        self.certificates.wait_for_https_ca().await;
        Ok(self.certificates.https_ca_fingerprint()?)
    }

    /// Stores a new token together with a one-time code for a browser, and returns the code.
    async fn store_token(
        &self,
        name: &str,
        record: &TokenRecord,
        rights: &Rights,
        lease: LeaseId,
    ) -> Result<Credential, AccessError> {
        let old_code_lease = self.code_lease(name);
        let (code_lease, _) = self.engine.leases().grant_internal(CODE_TTL_S).await?;
        let (code, put_code) = self.new_code(name, rights, code_lease);

        // A create revision of 0 means that the key does not exist, so the transaction fails if the
        // name is taken.
        let key = token_key(name);
        let is_absent = compare(&key, CompareValue::Create(Revision(0)));
        let changes = vec![
            put(key, record.encode(), lease),
            put_code,
            // An expired token with this name may have left its browser secret behind.
            delete_key(&browser_key(name)),
        ];

        let is_stored = self.engine.internal_keys().txn(vec![is_absent], changes).await?;
        if !is_stored {
            self.discard_lease(code_lease).await;
            self.discard_lease(lease).await;
            return Err(AccessError::NameTaken { name: name.to_owned() });
        }

        self.discard_lease(old_code_lease).await;
        self.wait_for_code(name).await;
        Ok(code)
    }

    /// The first token makes all boards serve HTTPS. Waits briefly for them, so that the token's
    /// URL lists other boards to fail over to.
    async fn wait_for_https(&self) {
        // A board publishes its URL before it has a certificate, and the client connects to this
        // board first.
        let is_ready = || self.has_https_certificate() && self.all_serve_https();
        within(self.engine.timing().calls().quorum, self.wait_on_tokens_and_key(is_ready)).await;
    }

    fn has_https_certificate(&self) -> bool {
        self.provided_pin.get().is_some() || !self.certificates.https_key().is_empty()
    }

    /// Waits for a condition that also depends on this board's HTTPS key.
    pub(super) async fn wait_on_tokens_and_key(&self, condition: impl Fn() -> bool) {
        or(self.waiters.wait_until(&condition), self.certificates.wait_on_https_key(&condition))
            .await;
    }

    /// Returns whether all members have published that they serve clients over HTTPS.
    fn all_serve_https(&self) -> bool {
        let serves_https =
            |row: &MemberRow| row.client_urls.iter().any(|url| Url::https_host(url).is_some());

        let table = self.engine.member_table();
        self.engine.membership().members().all(|id| table.row(id).is_some_and(serves_https))
    }

    /// Checks that the cluster has a CA or can create one. A cluster set up with
    /// `--initial-cluster` cannot: its members authenticate each other in another way, or not at
    /// all.
    fn check_ca(&self) -> Result<(), AccessError> {
        let can_create = self.engine.status().is_alone()
            && self.engine.options().membership.peer_network.is_some();
        if self.certificates.has_ca() || can_create { Ok(()) } else { Err(AccessError::NoCa) }
    }

    /// Lists the clients' access tokens. The read is linearizable.
    pub async fn list_tokens(&self) -> Result<Vec<AccessTokenInfo>, Error> {
        self.engine.read_barrier().await?;
        let tokens = self.cache.borrow().tokens().clone();

        let leases: Vec<LeaseId> = tokens.values().map(|token| token.lease).collect();
        let times = self.engine.leases().all_remaining_s(&leases).await?;

        let mut infos = Vec::new();
        for ((name, token), lease_s) in tokens.into_iter().zip(times) {
            if !is_client_token(&name) {
                continue;
            }

            let remaining_s = match token.lease {
                LeaseId::NONE => None,
                _ => Some(token_remaining_s(&token, lease_s)),
            };
            let ttl_s = token.record.ttl_s.try_into().unwrap_or(i64::MAX);
            infos.push(AccessTokenInfo { name, rights: token.access.rights, remaining_s, ttl_s });
        }
        Ok(infos)
    }

    /// Returns every key prefix of the access tokens that this member knows, with its token's name.
    pub fn token_prefixes(&self) -> Vec<(String, Bytes)> {
        let cache = self.cache.borrow();
        cache
            .tokens()
            .iter()
            .filter(|(name, _)| is_client_token(name))
            .flat_map(|(name, token)| {
                let rights = &token.access.rights;
                let prefixes = rights.prefixes().chain(rights.device_prefixes());
                prefixes.map(move |prefix| (name.clone(), prefix.clone()))
            })
            .collect()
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
        let code_lease = self.code_lease(name);

        // This is a separate write, because a full store must still accept the revocation. It comes
        // first, so that a concurrent revocation finds either the token or its name.
        if let Err(error) = self.remember_revoked(name).await {
            log::debug!("cannot record that the access token {name} is revoked: {error}");
        }

        self.engine.internal_keys().write(delete_token_ops(name)).await?;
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

    /// Replicates the remaining time of the tokens' leases before the leader stops. The next leader
    /// resumes counting from this checkpoint, even if it does not know the date.
    pub async fn checkpoint_token_leases(&self) {
        if !self.engine.status().is_leader {
            return;
        }

        let mut leases = Vec::new();
        for token in self.cache.borrow().tokens().values() {
            if !token.lease.is_none()
                && let Some((ttl, _)) = self.engine.leases().local_time_to_live(token.lease)
            {
                let remaining_s = i64::try_from(ttl.as_secs()).unwrap_or(i64::MAX).max(1);
                leases.push(LeaseRemaining { id: token.lease, remaining_s });
            }
        }

        if !leases.is_empty() {
            let record = Command::LeaseCheckpoint { leases, only_in: None };
            within(self.engine.timing().calls().details, self.engine.propose(&record)).await;
        }
    }

    /// Returns the HTTPS addresses of this board, followed by those of other boards.
    pub(super) fn client_hosts(&self) -> Vec<String> {
        let https = &self.engine.options().https;
        // Leave half of the list for other boards, so that the client can fail over.
        let own_hosts = addresses()
            .into_iter()
            .take(HOSTS_MAX / 2)
            .map(|address| https.address_on(address).to_string());
        let other_hosts = MembershipHandle::internal(&self.engine)
            .others()
            .flat_map(|member| member.client_urls)
            .filter_map(|url| Url::https_host(&url));
        let mut hosts = distinct(own_hosts.chain(other_hosts));

        if hosts.is_empty() {
            hosts.push(format!("localhost:{}", https.port));
        }
        hosts.truncate(HOSTS_MAX);
        hosts
    }
}

/// The key under which an access token is stored.
pub(super) fn token_key(name: &str) -> String {
    format!("{ACCESS_PREFIX}{name}")
}

/// Returns operations that delete an access token, its browser secret and its unused code.
pub(super) fn delete_token_ops(name: &str) -> Vec<TxnOp> {
    vec![delete_key(&token_key(name)), delete_key(&browser_key(name)), delete_key(&code_key(name))]
}
