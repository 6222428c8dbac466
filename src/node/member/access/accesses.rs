//! Creates, lists and revokes access tokens. A token is a URL that lets a laptop, a phone or another machine use the
//! store over HTTPS.
//!
//! ```text
//!   https://10.0.0.5:2379,10.0.0.6:2379/access/laptop#SECRET.PIN
//!           boards to connect to               name   |      SHA-256 of their CA certificate
//!                                                     128 bits; only their hash is stored
//! ```
//!
//! Like the first invitation, the first access token makes a standalone board create a CA, because clients must be able
//! to authenticate the cluster's boards.

use std::{collections::BTreeMap, time::Duration};

use async_io::Timer;
use solder_base::{
    input::Url,
    signal::within,
    types::{
        Bytes, Command, CompareValue, Error, KeyRange, LeaseId, LeaseRemaining, NodeId, Revision, from_hex,
        hex,
    },
};

use super::browsers::{CODE_TTL_S, without_browser};
use crate::{
    auth::{Access, Credential, Rights, SECRET_BYTES, Secret},
    member::{
        board::{
            addresses::{addresses, as_host, distinct},
            secret::draw,
        },
        engine::{
            accesses::{BOARD, Value},
            core::Core,
            handle::AuthHandle,
        },
        joining::invitations::InviteError,
        requests::own_keys::{compare, delete, put},
        threads::access_feed::ACCESSES,
    },
    peer::BoardTls,
};

/// The most access tokens. It keeps the list short enough for an operator to read.
const ACCESSES_MAX: usize = 1000;

const NAME_BYTES_MAX: usize = 64;

/// How long creating a token waits for the other boards to serve HTTPS. Some of them may be offline.
const PUBLISHED_WITHIN: Duration = Duration::from_secs(2);

/// How long shutdown waits for the checkpoint of the tokens' remaining lifetimes.
const RECORDED_WITHIN: Duration = Duration::from_secs(1);

/// The delay after each attempt to publish this board's own access token.
const AGAIN_AFTER: Duration = Duration::from_secs(1);

/// How often the leader checks for expired access tokens.
const LOOK_EVERY: Duration = Duration::from_secs(10);

/// Hosts in one URL. The client learns the others from the first that answers.
const HOSTS_MAX: usize = 4;

/// A newly created access token. This is the only time that its secret is available.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewAccess {
    pub url: String,
    /// A single-use URL that opens the web UI in a browser.
    pub page_url: String,
    pub credential: Credential,
    /// The lifetime as granted; 0: it does not expire.
    pub ttl_s: i64,
}

/// An existing access token, without its secret.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AccessInfo {
    pub name: String,
    pub rights: Rights,
    /// Its remaining lifetime; `None`: it does not expire.
    pub left_s: Option<i64>,
}

impl AuthHandle<'_> {
    /// Creates an access token. With a `ttl_s` of 0 it never expires. Fails if the name is taken or the boards cannot
    /// get a certificate.
    pub async fn access_new(self, name: &str, rights: Rights, ttl_s: i64) -> Result<NewAccess, InviteError> {
        check_name(name)?;
        let pin = match self.engine.options.https.pin {
            Some(pin) => hex(pin),
            None => {
                self.check_ca()?;
                self.member.joining().open_to_others().await?;
                self.member.joining().fingerprint(BoardTls::https_pin)?
            }
        };
        let is_clients = |name: &&String| !name.starts_with(BOARD);
        if self.engine.look(|core| core.accesses.known().keys().filter(is_clients).count()) >= ACCESSES_MAX {
            return Err(InviteError::Refused(format!(
                "there are {ACCESSES_MAX} accesses: end some with `solder access revoke NAME`"
            )));
        }
        let (lease, ttl_s) = self.member.joining().lease_of(ttl_s).await?;
        let secret = Secret(draw());
        let value = Value::new(&Access { hash: secret.hash(), rights }, self.engine.identity.cluster);
        let value = value.ends_after(ttl_s);
        let key = format!("{ACCESSES}{name}");
        let absent = compare(&key, CompareValue::Create(Revision(0)));
        let old_code_lease = self.code_lease(name);
        let (code_lease, _) = self.member.joining().lease_of(CODE_TTL_S).await?;
        let (code, put_code) = self.new_code(name, code_lease);
        // An expired token with this name may have left its browser secret behind.
        let [old_browser, _] = without_browser(name);
        let changes = vec![put(key, value.encode(), lease), put_code, old_browser];
        if !self.member.change(vec![absent], changes).await? {
            self.end_lease(code_lease).await;
            self.end_lease(lease).await;
            return Err(InviteError::Refused(format!(
                "there is an access {name:?} already: choose another name, or end it with `solder access revoke {name}`"
            )));
        }
        self.end_lease(old_code_lease).await;
        self.code_noticed(name).await;
        log::info!("made the access {name}");
        // The first token makes all boards serve HTTPS. Wait for them, so that the URL lists other boards to fail over
        // to.
        self.engine.until_within(PUBLISHED_WITHIN, |core| core.all_serve_https()).await;
        let hosts = self.client_hosts();
        let url = format!("https://{}/access/{name}#{secret}.{pin}", hosts.join(","));
        let page_url = format!("https://{}/#{}", hosts[0], code.token());
        Ok(NewAccess { url, page_url, credential: Credential { name: name.to_owned(), secret }, ttl_s })
    }

    /// Checks that the cluster has a CA or can create one. A cluster set up with `--initial-cluster` cannot: its
    /// members authenticate each other in another way, or not at all.
    fn check_ca(self) -> Result<(), InviteError> {
        let has_keys = self.engine.trust.borrow().as_ref().is_some_and(|tls| tls.pin().is_some());
        if has_keys || (self.member.membership().is_alone() && self.engine.options.reach.is_some()) {
            Ok(())
        } else {
            Err(InviteError::Refused(
                "the members of this cluster have no CA of their own, which clients could trust: give each --cert-file and \
                 --key-file, and listen on https:// with --listen-client-urls"
                    .into(),
            ))
        }
    }

    pub async fn accesses(self) -> Result<Vec<AccessInfo>, Error> {
        self.member.read_barrier().await?;
        let known = self.engine.look(|core| core.accesses.known().clone());
        let mut infos = Vec::new();
        for (name, known) in known.into_iter().filter(|(name, _)| !name.starts_with(BOARD)) {
            let left_s = match known.lease {
                LeaseId::NONE => None,
                lease => {
                    let by_lease = self.member.lease_handle().remaining_s(lease).await?;
                    let by_clock = known.left_s().map(|left_s| i64::try_from(left_s).unwrap_or(i64::MAX));
                    Some(by_clock.map_or(by_lease, |left_s| left_s.min(by_lease)))
                }
            };
            infos.push(AccessInfo { name, rights: known.access.rights, left_s });
        }
        Ok(infos)
    }

    /// Returns the name and key prefix of each access token that this member knows.
    pub fn access_prefixes(self) -> Vec<(String, Bytes)> {
        let known = self.engine.look(|core| core.accesses.known().clone());
        let known = known.into_iter().filter(|(name, _)| !name.starts_with(BOARD));
        known.map(|(name, known)| (name, known.access.rights.prefix)).collect()
    }

    /// Returns the rights of an access token, or `None` if there is no token with this name.
    pub async fn access_rights(self, name: &str) -> Result<Option<Rights>, Error> {
        self.member.read_barrier().await?;
        let known = self.engine.look(|core| core.accesses.known().get(name).cloned());
        Ok(known.map(|known| known.access.rights))
    }

    /// Revokes an access token on all boards. Returns false if there is no token with this name.
    pub async fn access_revoke(self, name: &str) -> Result<bool, Error> {
        self.member.read_barrier().await?;
        let Some(known) = self.engine.look(|core| core.accesses.known().get(name).cloned()) else {
            return Ok(false);
        };
        let key = format!("{ACCESSES}{name}");
        let code_lease = self.code_lease(name);
        let [browser, code] = without_browser(name);
        self.member.change(Vec::new(), vec![delete(KeyRange::single(key.as_bytes())), browser, code]).await?;
        self.end_lease(known.lease).await;
        self.end_lease(code_lease).await;
        log::info!("revoked the access {name}");
        Ok(true)
    }

    /// Revokes a lease that is no longer needed. Errors are ignored, because the lease expires anyway.
    pub(super) async fn end_lease(self, lease: LeaseId) {
        if !lease.is_none() {
            let _ = self.engine.propose(&Command::LeaseRevoke { id: lease, only_in: None }).await;
        }
    }

    /// Returns the URL of this board's own access token, which local commands use to reach the other boards. Returns
    /// `None` if the token is not published yet.
    ///
    /// The secret is derived from the board's key, so it need not be stored, and using it needs no leader.
    pub fn own_access(self) -> Option<String> {
        let credential = self.own_credential()?;
        self.rights(&credential)?;
        let Credential { name, secret } = credential;
        let (hosts, pin) =
            (self.client_hosts().join(","), self.member.joining().fingerprint(BoardTls::https_pin).ok()?);
        Some(format!("https://{hosts}/access/{name}#{secret}.{pin}"))
    }

    fn own_credential(self) -> Option<Credential> {
        let trust = self.engine.trust.borrow();
        let secret = Secret(trust.as_ref()?.secret(b"access to the other boards"));
        Some(Credential { name: format!("{BOARD}{}", self.member.id()), secret })
    }

    /// Revokes access tokens that have expired by the wall clock. Their leases last longer if the boards were powered
    /// off in between.
    async fn end_old_accesses(self) {
        let over = self.engine.look(|core| {
            let known = core
                .accesses
                .known()
                .iter()
                .filter(|(name, known)| core.is_leader() && !name.starts_with(BOARD) && known.is_over());
            known.map(|(name, _)| name.clone()).collect::<Vec<_>>()
        });
        for name in over {
            if let Err(error) = self.access_revoke(&name).await {
                log::debug!("the access {name} is over, but still listed: {error}");
            }
        }
    }

    /// Checkpoints the remaining lifetimes of access tokens before the leader stops. Boards without a clock resume
    /// counting from the checkpoint.
    pub(crate) async fn record_accesses(self) {
        let left = self.engine.look(|core| {
            let now = core.leases.now();
            let leases =
                core.accesses.known().values().map(|known| known.lease).filter(|lease| !lease.is_none());
            let left = leases.filter_map(|id| {
                let (left, _) = core.leases.lessor.time_left(id, now).filter(|_| core.is_leader())?;
                Some(LeaseRemaining {
                    id,
                    remaining_s: i64::try_from(left.as_secs()).unwrap_or(i64::MAX).max(1),
                })
            });
            left.collect::<Vec<_>>()
        });
        if !left.is_empty() {
            let record = Command::LeaseCheckpoint { leases: left, only_in: None };
            within(RECORDED_WITHIN, self.engine.propose(&record)).await;
        }
    }

    /// Background task that publishes this board's own access token to the other boards. It does so once a client token
    /// exists, and again when this board's HTTPS key changes.
    pub(crate) async fn tell_own_access<T>(self) -> T {
        let me = self.member.id();
        loop {
            let is_old = |core: &Core| {
                let is_known = self.own_credential().is_none_or(|own| core.rights(&own).is_some());
                core.accesses.is_any()
                    && !(is_known && core.accesses.https_key(me) == *self.engine.https_key.borrow())
            };
            self.until_accesses(is_old).await;
            if let Some(own) = self.own_credential() {
                let access = Access { hash: own.secret.hash(), rights: Rights::default() };
                let value = Value::new(&access, self.engine.identity.cluster);
                let value = value.of_board(&self.engine.https_key.borrow());
                let key = format!("{ACCESSES}{}", own.name);
                let told =
                    self.member.change(Vec::new(), vec![put(key, value.encode(), LeaseId::NONE)]).await;
                if let Err(error) = told {
                    log::debug!("the other boards do not know this board's access yet: {error}");
                }
            }
            Timer::after(AGAIN_AFTER).await;
        }
    }

    /// Background task that revokes expired access tokens.
    pub(crate) async fn watch_accesses<T>(self) -> T {
        loop {
            self.until_accessible(true).await;
            self.end_old_accesses().await;
            Timer::after(LOOK_EVERY).await;
        }
    }

    /// Returns the hash of each board's HTTPS key in hexadecimal. Omits boards whose key is unknown.
    pub fn https_keys(self) -> BTreeMap<NodeId, String> {
        self.engine.look(|core| {
            let members = core.membership().members();
            let keys = members.map(|id| (id, core.accesses.https_key(id).to_owned()));
            keys.filter(|(_, key)| !key.is_empty()).collect()
        })
    }

    /// Returns the HTTPS addresses of this board, followed by those of other boards.
    fn client_hosts(self) -> Vec<String> {
        let port = self.engine.options.https.port;
        let own = addresses().into_iter().map(|address| format!("{}:{port}", as_host(address)));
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
    let is_good = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    if (1..=NAME_BYTES_MAX).contains(&name.len()) && name.bytes().all(is_good) {
        Ok(())
    } else {
        Err(InviteError::Refused(format!(
            "{name:?} cannot be the name of an access: use up to {NAME_BYTES_MAX} letters, digits, '-', '_' and '.', for example \
             laptop"
        )))
    }
}

/// The parts of an access URL.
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
        let url = solder_base::input::plain_url(text);
        let wrong = |why: &str| {
            format!(
                "this is no URL of an access: {why}: copy the whole line that `solder access new NAME` prints"
            )
        };
        if url.contains("/join/") {
            return Err(wrong("it is an invitation, with which a board joins (`sudo solder join`)"));
        }
        let rest = url.strip_prefix("https://").ok_or_else(|| wrong("it does not begin with https://"))?;
        let (place, secrets) = rest.split_once('#').ok_or_else(|| wrong("the part from # on is missing"))?;
        let (hosts, name) = place.split_once("/access/").ok_or_else(|| wrong("it has no /access/"))?;
        let is_name = |name: &str| check_name(name.strip_prefix(BOARD).unwrap_or(name)).is_ok();
        let (secret, pin) = secrets.split_once('.').ok_or_else(|| wrong("its end is missing"))?;
        let secret: [u8; SECRET_BYTES] =
            from_hex(secret).ok_or_else(|| wrong("its secret is not complete"))?;
        let pin = from_hex(pin).ok_or_else(|| wrong("its end is missing"))?;
        let hosts: Vec<String> =
            hosts.split(',').filter(|host| !host.is_empty()).map(str::to_owned).collect();
        if hosts.is_empty() || !is_name(name) {
            return Err(wrong("it has no host or no name"));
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
        assert_eq!((parsed.credential.token(), parsed.pin), (format!("laptop.{secret}"), [0xa0; 32]));
        for typed in [format!(" <{url}>\n"), url.replace('#', "%23"), format!("\"{url}\".")] {
            assert_eq!(AccessUrl::parse(&typed), Ok(parsed.clone()), "{typed}");
        }
        for (typed, why) in [
            (url.replace("https", "http"), "https://"),
            (url.split('#').next().unwrap_or_default().into(), "from # on"),
            (url[..url.len() - 1].to_owned(), "end is missing"),
            (url.replace("/access/", "/join/"), "invitation"),
            (url.replace("laptop", ""), "no name"),
            ("laptop".into(), "https://"),
        ] {
            let error = AccessUrl::parse(&typed).expect_err(&typed);
            assert!(error.contains(why) && error.contains("solder access new"), "{typed}: {error}");
        }
    }
}
