//! Accesses: URLs by which a laptop, a phone or another machine uses the store, over https.
//!
//! ```text
//!   https://10.0.0.5:2379,10.0.0.6:2379/access/laptop#SECRET.PIN
//!           boards that can be asked           name   |      SHA-256 of the CA certificate that they show
//!                                                     128 bits; only their hash is stored
//! ```
//!
//! As with invitations, the first access turns a board that ran alone into one with a CA, because clients must be able to tell its
//! boards from others.

use std::{collections::BTreeMap, time::Duration};

use async_io::Timer;

use crate::{
    auth::{Access, Credential, Rights, SECRET_BYTES, Secret},
    input::Url,
    peer::BoardTls,
    signal::within,
    types::{
        Bytes, Command, CompareValue, Error, KeyRange, LeaseId, LeaseRemaining, NodeId, Revision, from_hex,
        hex,
    },
};

use crate::member::{
    board::{
        addresses::{addresses, as_host, distinct},
        secret::draw,
    },
    engine::{
        accesses::{BOARD, Value},
        core::Core,
        handle::Member,
    },
    joining::invitations::InviteError,
    requests::own_keys::{compare, delete, put},
    threads::access_feed::ACCESSES,
};

use super::browsers::{CODE_TTL_S, without_browser};

/// The most accesses: a list that an operator can still read.
const ACCESSES_MAX: usize = 1000;

const NAME_BYTES_MAX: usize = 64;

/// How long a new access waits for other boards, some of which may be off.
const PUBLISHED_WITHIN: Duration = Duration::from_secs(2);

/// How long a stop may wait for the record of the remaining times.
const RECORDED_WITHIN: Duration = Duration::from_secs(1);

/// The pause after a board has written its own access.
const AGAIN_AFTER: Duration = Duration::from_secs(1);

/// How often the leader looks for accesses whose time is over.
const LOOK_EVERY: Duration = Duration::from_secs(10);

/// Hosts in one URL. The client learns the others from the first that answers.
const HOSTS_MAX: usize = 4;

/// An access that was made. This is the only time that its secret is known.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewAccess {
    pub url: String,
    /// Opens the page in a browser, once.
    pub page_url: String,
    pub credential: Credential,
    /// The lifetime as granted; 0: it does not expire.
    pub ttl_s: i64,
}

/// An existing access, without its secret.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AccessInfo {
    pub name: String,
    pub rights: Rights,
    /// Its remaining lifetime; `None`: it does not expire.
    pub left_s: Option<i64>,
}

impl Member {
    /// Gives a client access. `ttl_s` 0: it does not expire. Errors: the name is taken, or no board could show a certificate.
    pub async fn access_new(&self, name: &str, rights: Rights, ttl_s: i64) -> Result<NewAccess, InviteError> {
        check_name(name)?;
        let pin = match self.engine.options.https.pin {
            Some(pin) => hex(pin),
            None => {
                self.check_ca()?;
                self.open_to_others().await?;
                self.fingerprint(BoardTls::https_pin)?
            }
        };
        let is_clients = |name: &&String| !name.starts_with(BOARD);
        if self.engine.look(|core| core.accesses.known().keys().filter(is_clients).count()) >= ACCESSES_MAX {
            return Err(InviteError::Refused(format!(
                "there are {ACCESSES_MAX} accesses: end some with `solder access revoke NAME`"
            )));
        }
        let (lease, ttl_s) = self.lease_of(ttl_s).await?;
        let secret = Secret(draw());
        let value = Value::new(&Access { hash: secret.hash(), rights }, self.engine.identity.cluster);
        let value = value.ends_after(ttl_s);
        let key = format!("{ACCESSES}{name}");
        let absent = compare(&key, CompareValue::Create(Revision(0)));
        let old_code_lease = self.code_lease(name);
        let (code_lease, _) = self.lease_of(CODE_TTL_S).await?;
        let (code, put_code) = self.new_code(name, code_lease);
        // An access of this name that has expired may have left its browser behind.
        let [old_browser, _] = without_browser(name);
        let changes = vec![put(key, value.encode(), lease), put_code, old_browser];
        if !self.change(vec![absent], changes).await? {
            self.end_lease(code_lease).await;
            self.end_lease(lease).await;
            return Err(InviteError::Refused(format!(
                "there is an access {name:?} already: choose another name, or end it with `solder access revoke {name}`"
            )));
        }
        self.end_lease(old_code_lease).await;
        self.code_noticed(name).await;
        log::info!("made the access {name}");
        // The first access makes all boards serve https. The URL names them, so that the client goes on if this one is lost.
        self.engine.until_within(PUBLISHED_WITHIN, |core| core.all_serve_https()).await;
        let hosts = self.client_hosts();
        let url = format!("https://{}/access/{name}#{secret}.{pin}", hosts.join(","));
        let page_url = format!("https://{}/#{}", hosts[0], code.token());
        Ok(NewAccess { url, page_url, credential: Credential { name: name.to_owned(), secret }, ttl_s })
    }

    /// Members that were set up by --initial-cluster trust each other by other means, or by none.
    fn check_ca(&self) -> Result<(), InviteError> {
        let has_keys = self.engine.trust.borrow().as_ref().is_some_and(|tls| tls.pin().is_some());
        if has_keys || (self.is_alone() && self.engine.options.reach.is_some()) {
            Ok(())
        } else {
            Err(InviteError::Refused(
                "the members of this cluster have no CA of their own, which clients could trust: give each --cert-file and \
                 --key-file, and listen on https:// with --listen-client-urls"
                    .into(),
            ))
        }
    }

    pub async fn accesses(&self) -> Result<Vec<AccessInfo>, Error> {
        self.read_barrier().await?;
        let known = self.engine.look(|core| core.accesses.known().clone());
        let mut infos = Vec::new();
        for (name, known) in known.into_iter().filter(|(name, _)| !name.starts_with(BOARD)) {
            let left_s = match known.lease {
                LeaseId::NONE => None,
                lease => {
                    let by_lease = self.time_to_live(lease, false).await?.map_or(0, |left| left.ttl_s);
                    let by_clock = known.left_s().map(|left_s| i64::try_from(left_s).unwrap_or(i64::MAX));
                    Some(by_clock.map_or(by_lease, |left_s| left_s.min(by_lease)))
                }
            };
            infos.push(AccessInfo { name, rights: known.access.rights, left_s });
        }
        Ok(infos)
    }

    /// The accesses that this member knows, each with the beginning of the keys that it is for.
    pub fn access_prefixes(&self) -> Vec<(String, Bytes)> {
        let known = self.engine.look(|core| core.accesses.known().clone());
        let known = known.into_iter().filter(|(name, _)| !name.starts_with(BOARD));
        known.map(|(name, known)| (name, known.access.rights.prefix)).collect()
    }

    /// What this access may do. `None`: there is none of this name.
    pub async fn access_rights(&self, name: &str) -> Result<Option<Rights>, Error> {
        self.read_barrier().await?;
        let known = self.engine.look(|core| core.accesses.known().get(name).cloned());
        Ok(known.map(|known| known.access.rights))
    }

    /// Ends an access on all boards. False: there is none of this name.
    pub async fn access_revoke(&self, name: &str) -> Result<bool, Error> {
        self.read_barrier().await?;
        let Some(known) = self.engine.look(|core| core.accesses.known().get(name).cloned()) else {
            return Ok(false);
        };
        let key = format!("{ACCESSES}{name}");
        let code_lease = self.code_lease(name);
        let [browser, code] = without_browser(name);
        self.change(Vec::new(), vec![delete(KeyRange::single(key.as_bytes())), browser, code]).await?;
        self.end_lease(known.lease).await;
        self.end_lease(code_lease).await;
        log::info!("revoked the access {name}");
        Ok(true)
    }

    /// Ends the lease of an access that is gone. If that fails, the lease ends when its time is over.
    pub(super) async fn end_lease(&self, lease: LeaseId) {
        if !lease.is_none() {
            let _ = self.engine.propose(&Command::LeaseRevoke { id: lease, only_in: None }).await;
        }
    }

    /// The URL of this board's own access, with which commands on it reach the other boards. `None`: there is none yet.
    ///
    /// Its secret comes from the board's key, so that there is nothing to keep, and no leader is needed to use it.
    pub fn own_access(&self) -> Option<String> {
        let credential = self.own_credential()?;
        self.rights(&credential)?;
        let Credential { name, secret } = credential;
        let (hosts, pin) = (self.client_hosts().join(","), self.fingerprint(BoardTls::https_pin).ok()?);
        Some(format!("https://{hosts}/access/{name}#{secret}.{pin}"))
    }

    fn own_credential(&self) -> Option<Credential> {
        let trust = self.engine.trust.borrow();
        let secret = Secret(trust.as_ref()?.secret(b"access to the other boards"));
        Some(Credential { name: format!("{BOARD}{}", self.id()), secret })
    }

    /// Ends the accesses whose time is over by the clock. Their leases last longer if the boards were off meanwhile.
    async fn end_old_accesses(&self) {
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

    /// Records how much time accesses have left, before a leader stops: boards without a clock count on from there.
    pub(in crate::member) async fn record_accesses(&self) {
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

    /// Makes this board's own access known to the others, as long as the member runs: after the first access was given to a client, and
    /// when this board serves https with another key.
    pub(in crate::member) async fn tell_own_access<T>(&self) -> T {
        let me = self.id();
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
                let told = self.change(Vec::new(), vec![put(key, value.encode(), LeaseId::NONE)]).await;
                if let Err(error) = told {
                    log::debug!("the other boards do not know this board's access yet: {error}");
                }
            }
            Timer::after(AGAIN_AFTER).await;
        }
    }

    /// Ends accesses in time, as long as the member runs.
    pub(in crate::member) async fn watch_accesses<T>(&self) -> T {
        loop {
            self.until_accessible(true).await;
            self.end_old_accesses().await;
            Timer::after(LOOK_EVERY).await;
        }
    }

    /// The keys with which the boards serve clients by https, in hexadecimal, as far as they are known.
    pub fn https_keys(&self) -> BTreeMap<NodeId, String> {
        self.engine.look(|core| {
            let members = core.membership().members();
            let keys = members.map(|id| (id, core.accesses.https_key(id).to_owned()));
            keys.filter(|(_, key)| !key.is_empty()).collect()
        })
    }

    /// Where clients reach this board and the others by https: this one first.
    fn client_hosts(&self) -> Vec<String> {
        let port = self.engine.options.https.port;
        let own = addresses().into_iter().map(|address| format!("{}:{port}", as_host(address)));
        let others = self.members_here().into_iter().filter(|info| info.id != self.id());
        let others = others.flat_map(|info| info.client_urls);
        let others = others.filter_map(|url| Url::https_host(&url));
        let mut hosts = distinct(own.take(HOSTS_MAX / 2).chain(others));
        if hosts.is_empty() {
            hosts.push(format!("localhost:{port}"));
        }
        hosts.truncate(HOSTS_MAX);
        hosts
    }
}

/// It is part of a URL, a token and a key.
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
    /// Errors say what is wrong and how such a URL is made.
    pub fn parse(text: &str) -> Result<AccessUrl, String> {
        let url = crate::input::plain_url(text);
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
