//! Invitations: URLs by which boards join. The first invitation turns a board that ran alone into one that others can join,
//! while it serves: it makes keys, listens on the network, and switches autopilot on.

use std::{net::IpAddr, time::Duration};

use smol::lock::MutexGuardArc;

use crate::{
    peer::{BoardTls, PeerListener, PeerUrl, Tls},
    signal::within,
    types::{Bytes, Command, Error, LeaseId, hex},
};

use crate::member::{
    board::{
        addresses::{address_outward, addresses, distinct},
        options::Reach,
        secret::draw,
    },
    engine::{core::autopilot, handle::Member},
};

use super::{
    relocation::has_name,
    tokens::{Role, TOKENS_MAX, Token},
};

/// Hosts in one URL: one that answers is enough, and more make a long line.
const HOSTS_MAX: usize = 3;

/// A board that has just started needs a moment before rows of members can be written.
const SETTLED_WITHIN: Duration = Duration::from_secs(3);

/// The boards that a URL is to admit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Invitation {
    /// 0: it does not expire.
    pub ttl_s: i64,
    /// 0: any number of boards.
    pub uses: u32,
    pub role: Role,
}

/// An invitation that was made.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Invited {
    pub url: String,
    pub id: String,
    /// The lifetime as granted.
    pub ttl_s: i64,
    /// The same URL without addresses, if this member is found by mDNS.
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

/// Why there is no invitation.
#[derive(Clone, Debug, PartialEq, Eq, derive_more::From)]
pub enum InviteError {
    /// One line that says what to do.
    Refused(String),
    #[from]
    Failed(Error),
}

impl Member {
    /// Makes a URL by which boards can join.
    pub async fn invite(&self, wanted: Invitation) -> Result<Invited, InviteError> {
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

    /// A lease that ends something after this time, and the time as granted. 0: it does not end.
    pub(in crate::member) async fn lease_of(&self, ttl_s: i64) -> Result<(LeaseId, i64), Error> {
        if ttl_s == 0 {
            return Ok((LeaseId::NONE, 0));
        }
        // Not proposed as a client's command: those wait while a cluster is being founded, and a missing board may have to join by
        // the URL that gets this lease.
        let lease = LeaseId(fastrand::i64(1..));
        let ttl_s = self.engine.look(|core| core.leases.lessor.ttl_s(ttl_s));
        self.engine.propose(&Command::LeaseGrant { id: lease, ttl_s }).await?;
        Ok((lease, ttl_s))
    }

    pub async fn invitations(&self) -> Result<Vec<Invitee>, Error> {
        let mut invitees = Vec::new();
        for kept in self.tokens().await? {
            let left_s = match kept.lease {
                LeaseId::NONE => None,
                lease => Some(self.time_to_live(lease, false).await?.map_or(0, |left| left.ttl_s)),
            };
            let Token { role, uses, used, .. } = kept.token;
            invitees.push(Invitee { id: kept.id, role, uses, used, left_s });
        }
        Ok(invitees)
    }

    /// Makes sure that some voter can sign certificates: otherwise no board could join by the URL.
    async fn check_signer(&self) -> Result<(), InviteError> {
        if self.engine.has_ca_key() {
            return Ok(());
        }
        let asking = async {
            if self.lacks_ca_key() {
                self.fetch_ca_key(None).await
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

    /// The certificate is not used. The request only shows that a voter can sign one, since learners never receive the CA key.
    async fn ask_for_own_certificate(&self) -> Result<(), String> {
        let key = self.engine.trust.borrow().as_ref().map(BoardTls::public_key);
        let key = key.ok_or("this board has no keys")?;
        self.engine.with_peers(|peers| Ok(peers.ask_certificate(key)))?.await.map(drop)
    }

    /// This board first, then the voters, which can admit boards without asking another.
    fn hosts(&self) -> Vec<String> {
        let mut infos = self.members_here();
        infos.sort_by_key(|info| (info.id != self.id(), info.is_learner));
        let is_alone = infos.len() == 1;
        let mut hosts = Vec::new();
        for info in infos {
            let urls = if info.id == self.id() {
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

    /// This board's current URLs, which may be newer than those that the cluster knows. While it is alone it is unknown in
    /// which of its networks the others will be, so all its addresses are named.
    fn urls_now(&self, known: Vec<String>, is_alone: bool) -> Vec<String> {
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

    /// The fingerprint of the CA by which members (`BoardTls::pin`) or clients (`BoardTls::https_pin`) know the boards.
    pub(in crate::member) fn fingerprint(
        &self,
        of: fn(&BoardTls) -> Option<Bytes>,
    ) -> Result<String, InviteError> {
        let pin = self.engine.trust.borrow().as_ref().and_then(of);
        pin.map(hex).ok_or_else(|| InviteError::Refused("this board has no CA certificate".into()))
    }

    /// Makes sure that boards can join here. Only one task does so at a time, and it finishes even if the client that asked is
    /// gone.
    pub(in crate::member) async fn open_to_others(&self) -> Result<(), InviteError> {
        let place = self.engine.opening.lock_arc().await;
        let address = self.own_urls()?;
        // A board that has just started waits until the cluster's level is known. With members of older builds it does not
        // rise, so the wait is short.
        let is_settled = self.engine.until(|core| core.member_table.cluster.level >= autopilot::LEVEL);
        within(SETTLED_WITHIN, is_settled).await;
        let is_open = self.engine.trust.borrow().as_ref().is_some_and(|tls| tls.pin().is_some());
        if !is_open {
            self.check_alone()?;
            self.make_trust(place).await?;
        }
        let me = self.id();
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

    /// The members of a cluster set up by --initial-cluster trust each other by other means, or by none.
    fn check_alone(&self) -> Result<(), InviteError> {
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

    fn reach(&self) -> Result<Reach, InviteError> {
        let reach = self.engine.options.reach.clone();
        reach.ok_or_else(|| {
            InviteError::Refused("this board uses the certificates of --peer-cert-file".into())
        })
    }

    /// Listens first, then makes the keys: the next start goes by the keys on the disk, so they must not be there if listening
    /// fails. `place` is released when the disk has them, even if no task waits for that.
    async fn make_trust(&self, place: MutexGuardArc<()>) -> Result<(), InviteError> {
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

    /// The old listener may occupy the port of the new one. It can be closed, because this board was alone and has no peers.
    async fn rebind(&self) -> Result<Vec<PeerListener>, InviteError> {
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

    /// This member's URLs, as others reach it from now on.
    fn own_urls(&self) -> Result<Vec<String>, InviteError> {
        // A board that has no keys and cannot have any gets that error first.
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

/// Never published: it is only used where the URLs are given.
const HOME: IpAddr = IpAddr::V4(std::net::Ipv4Addr::LOCALHOST);
