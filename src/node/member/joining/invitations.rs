//! Creates and lists invitations, the URLs that boards use to join. The first invitation makes a standalone board
//! joinable without a restart: the board creates keys, listens on the network and enables autopilot.

use std::{net::IpAddr, time::Duration};

use smol::lock::MutexGuardArc;
use solder_base::{
    signal::within,
    types::{Bytes, Command, Error, LeaseId, hex},
};

use super::{
    relocation::has_name,
    tokens::{Role, TOKENS_MAX, Token},
};
use crate::{
    member::{
        board::{
            addresses::{address_outward, addresses, distinct},
            options::Reach,
            secret::draw,
        },
        engine::{core::autopilot, handle::JoiningHandle},
    },
    peer::{BoardTls, PeerListener, PeerUrl, Tls},
};

/// The most hosts in one URL. One reachable host is enough, and more make the URL long.
const HOSTS_MAX: usize = 3;

/// How long to wait after startup until member rows can be written.
const SETTLED_WITHIN: Duration = Duration::from_secs(3);

/// The parameters of a new invitation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Invitation {
    /// 0: it does not expire.
    pub ttl_s: i64,
    /// 0: any number of boards.
    pub uses: u32,
    pub role: Role,
}

/// A newly created invitation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Invited {
    pub url: String,
    pub id: String,
    /// The lifetime as granted.
    pub ttl_s: i64,
    /// An `mdns://` form of the URL without addresses, if this member announces itself by mDNS.
    pub near_url: Option<String>,
}

/// An existing invitation, without its secret.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Invitee {
    pub id: String,
    pub role: Role,
    pub uses: u32,
    pub used: u32,
    /// Its remaining lifetime; `None`: it does not expire.
    pub left_s: Option<i64>,
}

/// Why an invitation or access token operation failed.
#[derive(Clone, Debug, PartialEq, Eq, derive_more::From)]
pub enum InviteError {
    /// One line that says what to do.
    Refused(String),
    #[from]
    Failed(Error),
}

impl JoiningHandle<'_> {
    /// Makes a URL by which boards can join.
    pub async fn invite(self, wanted: Invitation) -> Result<Invited, InviteError> {
        self.open_to_others().await?;
        self.check_signer().await?;
        if self.tokens().await?.len() >= TOKENS_MAX {
            return Err(InviteError::Refused(format!(
                "there are {TOKENS_MAX} invitations: end some with `solder invite --revoke ID`"
            )));
        }
        let (lease, ttl_s) = self.lease_of(wanted.ttl_s).await?;
        let id = format!("{:016x}", u128::from_be_bytes(draw()) >> 64);
        let secret: [u8; 16] = draw();
        let (role, uses) = (wanted.role, wanted.uses);
        let token = Token { role, uses, ..Token::of(secret) };
        self.keep_token(&id, &token, lease).await?;
        let path = format!("/join/{id}#{}.{}", hex(secret), self.fingerprint(BoardTls::pin)?);
        let url = format!("https://{}{path}", self.hosts().join(","));
        let is_announced = self.engine.options.reach.as_ref().is_some_and(|reach| reach.is_announced);
        let near_url = is_announced.then(|| format!("mdns://{path}"));
        Ok(Invited { url, id, ttl_s, near_url })
    }

    /// Grants a lease and returns it with the granted TTL. A `ttl_s` of 0 means no expiry, and no lease is granted.
    pub(crate) async fn lease_of(self, ttl_s: i64) -> Result<(LeaseId, i64), Error> {
        if ttl_s == 0 {
            return Ok((LeaseId::NONE, 0));
        }
        // Propose this internally. Client commands wait while a cluster is being founded, and a missing board may need
        // this invitation to join.
        let lease = LeaseId(fastrand::i64(1..));
        let ttl_s = self.engine.look(|core| core.leases.lessor.ttl_s(ttl_s));
        self.engine.propose(&Command::LeaseGrant { id: lease, ttl_s }).await?;
        Ok((lease, ttl_s))
    }

    pub async fn invitations(self) -> Result<Vec<Invitee>, Error> {
        let mut invitees = Vec::new();
        for kept in self.tokens().await? {
            let left_s = match kept.lease {
                LeaseId::NONE => None,
                lease => Some(self.member.lease_handle().remaining_s(lease).await?),
            };
            let Token { role, uses, used, .. } = kept.token;
            invitees.push(Invitee { id: kept.id, role, uses, used, left_s });
        }
        Ok(invitees)
    }

    /// Makes sure that some voter can sign certificates: otherwise no board could join by the URL.
    async fn check_signer(self) -> Result<(), InviteError> {
        if self.engine.has_ca_key() {
            return Ok(());
        }
        let asking = async {
            if self.member.certificates().lacks_ca_key() {
                self.member.certificates().fetch_ca_key(None).await
            } else {
                self.ask_for_own_certificate().await
            }
        };
        let told = within(self.engine.request_timeout(), asking).await;
        told.unwrap_or_else(|| Err("no answer in time".to_owned())).map_err(|trouble| {
            InviteError::Refused(format!(
                "no reachable voter has the CA key, so no board could join by a URL: {trouble}; if the key is lost for good, \
                 --force-new-cluster on one board makes a new cluster of its data, which others can join"
            ))
        })
    }

    /// Checks that a voter can sign, by requesting a certificate and discarding it. Learners do this because they never
    /// receive the CA key.
    async fn ask_for_own_certificate(self) -> Result<(), String> {
        let key = self.engine.trust.borrow().as_ref().map(BoardTls::public_key);
        let key = key.ok_or("this board has no keys")?;
        self.engine.with_peers(|peers| Ok(peers.ask_certificate(key)))?.await.map(drop)
    }

    /// Returns the hosts for the URL: this board first, then the voters, which can admit boards without a redirect.
    fn hosts(self) -> Vec<String> {
        let mut infos = self.member.membership().members_here();
        infos.sort_by_key(|info| (info.id != self.member.id(), info.is_learner));
        let is_alone = infos.len() == 1;
        let mut hosts = Vec::new();
        for info in infos {
            let urls = if info.id == self.member.id() {
                self.urls_now(info.peer_urls, is_alone)
            } else {
                info.peer_urls.into_iter().take(1).collect()
            };
            let urls = urls.iter().filter_map(|url| PeerUrl::parse(url).ok()).filter(|url| url.is_tls);
            hosts.extend(urls.map(|url| url.to_string().trim_start_matches("https://").to_owned()));
        }
        let mut hosts = distinct(hosts.into_iter());
        hosts.truncate(HOSTS_MAX);
        hosts
    }

    /// Returns this board's current URLs, which may be newer than those in the member table. A standalone board lists
    /// all its addresses, because it cannot know which network the other boards will be on.
    fn urls_now(self, known: Vec<String>, is_alone: bool) -> Vec<String> {
        let settled = |reach: &Reach| reach.is_settled() || known.iter().any(|url| has_name(url));
        let Some(reach) = self.engine.options.reach.as_ref().filter(|reach| !settled(reach)) else {
            return known;
        };
        let addresses = if is_alone { addresses() } else { self.own_address().into_iter().collect() };
        if addresses.is_empty() {
            known
        } else {
            addresses.into_iter().flat_map(|address| reach.urls(address)).collect()
        }
    }

    /// Returns the fingerprint of the CA that members (`BoardTls::pin`) or clients (`BoardTls::https_pin`) trust.
    pub(crate) fn fingerprint(self, of: fn(&BoardTls) -> Option<Bytes>) -> Result<String, InviteError> {
        let pin = self.engine.trust.borrow().as_ref().and_then(of);
        pin.map(hex).ok_or_else(|| InviteError::Refused("this board has no CA certificate".into()))
    }

    /// Makes this board joinable if it is not yet. Only one task does this at a time, and it finishes even if the
    /// client disconnects.
    pub(crate) async fn open_to_others(self) -> Result<(), InviteError> {
        let place = self.engine.opening.lock_arc().await;
        let address = self.own_urls()?;
        // After startup, wait until the cluster's feature level is known. The level does not rise while members run
        // older versions, so the timeout is short.
        let is_settled = self.engine.until(|core| core.member_table.cluster.level >= autopilot::LEVEL);
        within(SETTLED_WITHIN, is_settled).await;
        let is_open = self.engine.trust.borrow().as_ref().is_some_and(|tls| tls.pin().is_some());
        if !is_open {
            self.check_alone()?;
            self.make_trust(place).await?;
        }
        let me = self.member.id();
        let (row, cluster) =
            self.engine.look(|core| (core.member_table.row(me).cloned(), core.member_table.cluster.clone()));
        let row = row.unwrap_or_default();
        let key = self.engine.trust.borrow().as_ref().map(BoardTls::key_hash).unwrap_or_default();
        if row.key != key {
            let board = if row.key.is_empty() {
                self.engine.options.hardware.mark(self.reach()?.port())
            } else {
                row.board.clone()
            };
            self.engine.propose(&Command::Identify { member: me, key, board }).await?;
        }
        if !is_open || !row.peer_urls.iter().all(|url| url.starts_with("https:")) {
            self.engine.propose(&Command::UpdateMember { member: me, peer_urls: address }).await?;
        }
        if cluster.voters_max == 0 {
            let change = self.engine.options.joining.change();
            self.engine.propose(&Command::Autopilot(change)).await?;
        }
        Ok(())
    }

    /// Checks that this board may create a CA. A cluster set up with `--initial-cluster` may not: its members
    /// authenticate each other in another way, or not at all.
    fn check_alone(self) -> Result<(), InviteError> {
        let alone = self.engine.look(|core| core.membership().members().count() == 1);
        let refused = |why: &str| Err(InviteError::Refused(why.into()));
        if !alone {
            return refused(
                "this cluster was set up by --initial-cluster, and its members have no keys that a new board could trust: add \
                 the board with `solder member add` and start it with --initial-cluster-state existing",
            );
        }
        if self.engine.options.reach.is_none() {
            return refused(
                "this board uses the certificates of --peer-cert-file: add boards with `solder member add`, or start this board \
                 without that flag, so that it makes keys by itself",
            );
        }
        Ok(())
    }

    fn reach(self) -> Result<Reach, InviteError> {
        let reach = self.engine.options.reach.clone();
        reach.ok_or_else(|| {
            InviteError::Refused("this board uses the certificates of --peer-cert-file".into())
        })
    }

    /// Binds the peer listeners, then creates the keys and the CA. The next start acts on the keys on disk, so they
    /// must not exist if binding fails. The lock `place` is held until the keys are on disk, even if this future is
    /// dropped.
    async fn make_trust(self, place: MutexGuardArc<()>) -> Result<(), InviteError> {
        let refused = InviteError::Refused;
        let listeners = self.rebind().await?;
        let dir = self.engine.tls_dir();
        let made = smol::unblock({
            let (dir, options) = (dir.clone(), &self.engine.options);
            let (hardware, has_made_keys) = (options.hardware.clone(), options.has_made_keys);
            move || {
                let mut tls = BoardTls::make(&dir)?;
                if let Some(has_made_keys) = has_made_keys {
                    has_made_keys(&dir, &hardware);
                }
                tls.found()?;
                Ok::<_, String>((tls, place))
            }
        });
        let (tls, _place) = made.await.map_err(refused)?;
        self.engine.with_peers(|peers| peers.listen(listeners, Some(Tls::Board(dir)))).map_err(refused)?;
        *self.engine.trust.borrow_mut() = Some(tls);
        let listened = self.reach()?.listen;
        let listened: Vec<String> = listened.iter().map(ToString::to_string).collect();
        log::info!("listening for peers at {}", listened.join(", "));
        Ok(())
    }

    /// Replaces the peer listeners. The old listener may hold the port, so it is closed first. That is safe because a
    /// standalone board has no peers.
    async fn rebind(self) -> Result<Vec<PeerListener>, InviteError> {
        let refused = InviteError::Refused;
        let reach = self.reach()?;
        let bind = |urls: &[PeerUrl]| urls.iter().map(PeerListener::bind).collect::<Result<Vec<_>, _>>();
        self.engine.with_peers(|peers| Ok(peers.close_listeners())).map_err(refused)?.await;
        bind(&reach.listen).map_err(|why| {
            let old = bind(&reach.until_then);
            if let Err(error) = old.and_then(|old| self.engine.with_peers(|peers| peers.listen(old, None))) {
                log::warn!("no longer listening for peers: {error}");
            }
            InviteError::Refused(format!("{why}; nothing was changed"))
        })
    }

    /// Returns the peer URLs that this member will advertise.
    fn own_urls(self) -> Result<Vec<String>, InviteError> {
        // If the board has no keys and cannot create any, report that error first.
        if self.engine.trust.borrow().is_none() {
            self.check_alone()?;
        }
        let reach = self.reach()?;
        let Some(address) = address_outward().or_else(|| reach.is_settled().then_some(HOME)) else {
            return Err(InviteError::Refused(
                "this board has no address at which other boards could reach it: connect it to a network, or give \
                 --initial-advertise-peer-urls"
                    .into(),
            ));
        };
        Ok(reach.urls(address))
    }
}

/// A placeholder address for when the URLs do not depend on the address. It is never published.
const HOME: IpAddr = IpAddr::V4(std::net::Ipv4Addr::LOCALHOST);
