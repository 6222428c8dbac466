//! Creates and lists invitations, the URLs that boards use to join. The first invitation makes a
//! standalone board joinable without a restart: the board creates keys, listens on the network and
//! enables autopilot.
//!
//! ```text
//! https://HOST,HOST/join/ID#SECRET.CA_FINGERPRINT
//! ```
//!
//! The cluster stores each invitation as a *token* under its ID, with a lease as its lifetime.
//! *Autopilot* is the leader's automatic choice of voters. The *feature level* is the protocol
//! level that all members support.

use std::net::IpAddr;
use std::time::Duration;

use smol::lock::MutexGuardArc;
use solder_base::signal::within;
use solder_base::types::{Bytes, Command, Error, LeaseId, hex};

use super::address_changes::has_host_name;
use super::tokens::{JoinRole, JoinToken, TOKENS_MAX};
use crate::member::board::addresses::{addresses, distinct, primary_address};
use crate::member::board::options::PeerNetwork;
use crate::member::board::secret::random_secret;
use crate::member::engine::core::autopilot;
use crate::member::engine::handle::JoiningHandle;
use crate::member::trust::InviteError;
use crate::member::trust::key_renewal::identify_command;
use crate::peer::{PeerListener, PeerUrl, Tls, TlsIdentity};

/// The most boards in one URL, and the most addresses of each. One reachable host is enough, and
/// more make the URL long.
const BOARDS_MAX: usize = 3;
const ADDRESSES_MAX: usize = 3;

/// How long to wait after startup until member rows can be written.
const LEVEL_TIMEOUT: Duration = Duration::from_secs(3);

/// The parameters of a new invitation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct InvitationOptions {
    /// 0: it does not expire.
    pub ttl_s: i64,
    /// 0: any number of boards.
    pub uses: u32,
    pub role: JoinRole,
}

/// A newly created invitation.
pub struct NewInvitation {
    pub url: String,
    pub id: String,
    /// The lifetime as granted.
    pub ttl_s: i64,
    /// An `mdns://` form of the URL without addresses, if this member announces itself by mDNS.
    pub mdns_url: Option<String>,
}

/// An existing invitation, without its secret.
pub struct InvitationInfo {
    pub id: String,
    pub role: JoinRole,
    pub uses: u32,
    pub used: u32,
    /// Its remaining lifetime; `None`: it does not expire.
    pub remaining_s: Option<i64>,
}

impl JoiningHandle<'_> {
    /// Makes a URL by which boards can join.
    pub async fn invite(self, options: InvitationOptions) -> Result<NewInvitation, InviteError> {
        self.enable_joining().await?;
        self.check_signer().await?;
        if self.tokens().await?.len() >= TOKENS_MAX {
            return Err(InviteError::Refused(format!(
                "the limit of {TOKENS_MAX} invitations is reached. Revoke some with `solder invite remove ID`"
            )));
        }
        let (lease, ttl_s) = self.grant_internal_lease(options.ttl_s).await?;
        let id = format!("{:016x}", u128::from_be_bytes(random_secret()) >> 64);
        let secret: [u8; 16] = random_secret();
        let (role, uses) = (options.role, options.uses);
        let token = JoinToken { role, uses, ..JoinToken::from_secret(secret) };
        self.store_token(&id, &token, lease).await?;
        let path = format!(
            "/join/{id}#{}.{}",
            hex(secret),
            self.fingerprint(TlsIdentity::ca_fingerprint)?
        );
        let url = format!("https://{}{path}", self.hosts().join(","));
        let is_announced =
            self.engine.options.peer_network.as_ref().is_some_and(|network| network.is_announced);
        let mdns_url = is_announced.then(|| format!("mdns://{path}"));
        Ok(NewInvitation { url, id, ttl_s, mdns_url })
    }

    /// Grants a lease and returns it with the granted TTL. A `ttl_s` of 0 means no expiry, and no
    /// lease is granted.
    pub(crate) async fn grant_internal_lease(self, ttl_s: i64) -> Result<(LeaseId, i64), Error> {
        if ttl_s == 0 {
            return Ok((LeaseId::NONE, 0));
        }
        // Propose this internally. Client commands wait while a cluster is being founded, and a
        // missing board may need this invitation to join.
        let lease = LeaseId(fastrand::i64(1..));
        let ttl_s = self.engine.with_core(|core| core.leases.lessor.granted_ttl_s(ttl_s));
        self.engine.propose(&Command::LeaseGrant { id: lease, ttl_s }).await?;
        Ok((lease, ttl_s))
    }

    pub async fn invitations(self) -> Result<Vec<InvitationInfo>, Error> {
        let mut infos = Vec::new();
        for stored in self.tokens().await? {
            let remaining_s = match stored.lease {
                LeaseId::NONE => None,
                lease => Some(self.member.leases().remaining_s(lease).await?),
            };
            let JoinToken { role, uses, used, .. } = stored.token;
            infos.push(InvitationInfo { id: stored.id, role, uses, used, remaining_s });
        }
        Ok(infos)
    }

    /// Makes sure that some voter can sign certificates: otherwise no board could join by the URL.
    async fn check_signer(self) -> Result<(), InviteError> {
        if self.engine.has_ca_key() {
            return Ok(());
        }
        let request = async {
            if self.member.certificates().lacks_ca_key() {
                self.member.certificates().fetch_ca_key(None).await
            } else {
                self.probe_signer().await
            }
        };
        let result = within(self.engine.request_timeout(), request).await;
        result.unwrap_or_else(|| Err("timed out".to_owned())).map_err(|error| {
            InviteError::Refused(format!(
                "no reachable voter has the CA key, so new boards cannot join: {error}. If the key is \
                 permanently lost, start one board with --force-new-cluster. This creates a new cluster from \
                 that board's data, which other boards can join"
            ))
        })
    }

    /// Checks that a voter can sign, by requesting a certificate and discarding it. Learners do
    /// this because they never receive the CA key.
    async fn probe_signer(self) -> Result<(), String> {
        let key = self.engine.board_tls.borrow().as_ref().map(TlsIdentity::public_key);
        let key = key.ok_or("this board has no TLS keys")?;
        self.engine.with_peers(|peers| Ok(peers.request_certificate(key)))?.await.map(drop)
    }

    /// Returns the hosts for the URL: this board first, then the voters, which can admit boards
    /// without a redirect. A board's second address may be a forwarded port, which is all that a
    /// remote board can reach.
    fn hosts(self) -> Vec<String> {
        let mut infos = self.member.membership().local_members();
        infos.sort_by_key(|info| (info.id != self.member.id(), info.is_learner));
        let is_alone = infos.len() == 1;
        let mut hosts = Vec::new();
        for info in infos.into_iter().take(BOARDS_MAX) {
            let urls = if info.id == self.member.id() {
                self.current_urls(info.peer_urls, is_alone)
            } else {
                info.peer_urls
            };
            let urls =
                urls.iter().filter_map(|url| PeerUrl::parse(url).ok()).filter(|url| url.is_tls);
            let urls = urls.map(|url| url.to_string().trim_start_matches("https://").to_owned());
            hosts.extend(urls.take(ADDRESSES_MAX));
        }
        distinct(hosts.into_iter())
    }

    /// Returns this board's current URLs, which may be newer than those in the member table. A
    /// standalone board lists all its addresses, because it cannot know which network the other
    /// boards will be on. The `published` URLs are kept if an operator chose them, by a flag or as
    /// a host name, or if the board has no address now.
    fn current_urls(self, published: Vec<String>, is_alone: bool) -> Vec<String> {
        let is_fixed = |network: &PeerNetwork| {
            network.has_fixed_urls() || published.iter().any(|url| has_host_name(url))
        };
        let network =
            self.engine.options.peer_network.as_ref().filter(|network| !is_fixed(network));
        let Some(network) = network else { return published };
        let addresses =
            if is_alone { addresses() } else { self.own_address().into_iter().collect() };
        if addresses.is_empty() {
            return published;
        }
        addresses.into_iter().flat_map(|address| network.urls(address)).collect()
    }

    /// Returns the fingerprint of the CA that members (`TlsIdentity::ca_fingerprint`) or clients
    /// (`TlsIdentity::https_ca_fingerprint`) trust.
    pub(crate) fn fingerprint(
        self,
        get: fn(&TlsIdentity) -> Option<Bytes>,
    ) -> Result<String, InviteError> {
        let pin = self.engine.board_tls.borrow().as_ref().and_then(get);
        pin.map(hex).ok_or_else(|| InviteError::Refused("this board has no CA certificate".into()))
    }

    /// Makes this board joinable if it is not yet. Only one task does this at a time, and it
    /// finishes even if the client disconnects.
    ///
    /// Each step is skipped if it is already done, so a later call completes an interrupted one:
    ///
    /// 1. Create the keys and the CA, and listen for peers with TLS.
    /// 2. Record this board's key hash and hardware fingerprint in its row of the member table.
    /// 3. Publish its `https` peer URLs.
    /// 4. Enable autopilot.
    pub(crate) async fn enable_joining(self) -> Result<(), InviteError> {
        let key_guard = self.engine.key_lock.lock_arc().await;
        let peer_urls = self.own_urls()?;
        // After startup, wait until the cluster's feature level is known. The level does not rise
        // while members run older versions, so the timeout is short.
        let has_level =
            self.engine.wait_until(|core| core.member_table.cluster.level >= autopilot::LEVEL);
        within(LEVEL_TIMEOUT, has_level).await;
        let has_ca = self.engine.has_ca();
        if !has_ca {
            self.check_can_create_ca()?;
            self.create_ca(key_guard).await?;
        }
        let me = self.member.id();
        let row =
            self.engine.with_core(|core| core.member_table.row(me).cloned()).unwrap_or_default();
        let has_autopilot = self.engine.with_core(|core| core.member_table.cluster.voters_max != 0);
        let key =
            self.engine.board_tls.borrow().as_ref().map(TlsIdentity::key_hash).unwrap_or_default();
        if row.key != key {
            self.engine.propose(&identify_command(self.member, key)).await?;
        }
        if !has_ca || !row.peer_urls.iter().all(|url| url.starts_with("https:")) {
            self.engine.propose(&Command::UpdateMember { member: me, peer_urls }).await?;
        }
        if !has_autopilot {
            let change = self.engine.options.join_autopilot.change();
            self.engine.propose(&Command::Autopilot(change)).await?;
        }
        Ok(())
    }

    /// Checks that this board may create a CA. A cluster set up with `--initial-cluster` may not:
    /// its members authenticate each other in another way, or not at all.
    fn check_can_create_ca(self) -> Result<(), InviteError> {
        let alone = self.engine.with_core(|core| core.membership().members().count() == 1);
        let refused = |why: &str| Err(InviteError::Refused(why.into()));
        if !alone {
            return refused(
                "this cluster was set up with --initial-cluster, so its members have no keys that a new \
                 board can trust. Add the board with `solder member add` and start it with \
                 --initial-cluster-state existing",
            );
        }
        if self.engine.options.peer_network.is_none() {
            return refused(
                "this board uses certificates from --peer-cert-file. Add boards with `solder member add`, or \
                 restart this board without that flag so that it generates its own keys",
            );
        }
        Ok(())
    }

    fn peer_network(self) -> Result<PeerNetwork, InviteError> {
        let network = self.engine.options.peer_network.clone();
        let why = "this board uses certificates from --peer-cert-file";
        network.ok_or_else(|| InviteError::Refused(why.into()))
    }

    /// Binds the peer listeners, then creates the keys and the CA. The next start acts on the keys
    /// on disk, so they must not exist if binding fails. The lock `key_guard` is held until the
    /// keys are on disk, even if this future is dropped.
    async fn create_ca(self, key_guard: MutexGuardArc<()>) -> Result<(), InviteError> {
        let refused = InviteError::Refused;
        let listeners = self.rebind().await?;
        let dir = self.engine.tls_dir();
        let created = smol::unblock({
            let (dir, options) = (dir.clone(), &self.engine.options);
            let (hardware, on_keys_created) = (options.hardware.clone(), options.on_keys_created);
            move || {
                let mut tls = TlsIdentity::open_or_create(&dir)?;
                if let Some(on_keys_created) = on_keys_created {
                    on_keys_created(&dir, &hardware);
                }
                tls.found_cluster()?;
                Ok::<_, String>((tls, key_guard))
            }
        });
        let (tls, _key_guard) = created.await.map_err(refused)?;
        self.engine
            .with_peers(|peers| peers.listen(listeners, Some(Tls::Board(dir))))
            .map_err(refused)?;
        *self.engine.board_tls.borrow_mut() = Some(tls);
        let listen_urls = self.peer_network()?.listen;
        let listen_urls: Vec<String> = listen_urls.iter().map(ToString::to_string).collect();
        log::info!("listening for peers at {}", listen_urls.join(", "));
        Ok(())
    }

    /// Replaces the peer listeners. The old listener may hold the port, so it is closed first. That
    /// is safe because a standalone board has no peers.
    async fn rebind(self) -> Result<Vec<PeerListener>, InviteError> {
        let refused = InviteError::Refused;
        let network = self.peer_network()?;
        let bind =
            |urls: &[PeerUrl]| urls.iter().map(PeerListener::bind).collect::<Result<Vec<_>, _>>();
        self.engine.with_peers(|peers| Ok(peers.close_listeners())).map_err(refused)?.await;
        bind(&network.listen).map_err(|why| {
            let old = bind(&network.standalone_listen);
            if let Err(error) =
                old.and_then(|old| self.engine.with_peers(|peers| peers.listen(old, None)))
            {
                log::warn!("no longer listening for peers: {error}");
            }
            InviteError::Refused(format!("{why}. Nothing was changed"))
        })
    }

    /// Returns the peer URLs that this member will advertise.
    fn own_urls(self) -> Result<Vec<String>, InviteError> {
        // If the board has no keys and cannot create any, report that error first.
        if self.engine.board_tls.borrow().is_none() {
            self.check_can_create_ca()?;
        }
        let network = self.peer_network()?;
        let placeholder = network.has_fixed_urls().then_some(PLACEHOLDER_ADDRESS);
        let Some(address) = primary_address().or(placeholder) else {
            return Err(InviteError::Refused(
                "this board has no address that other boards can reach. Connect it to a network, or set \
                 --initial-advertise-peer-urls"
                    .into(),
            ));
        };
        Ok(network.urls(address))
    }
}

/// A placeholder address for when the URLs do not depend on the address. It is never published.
const PLACEHOLDER_ADDRESS: IpAddr = IpAddr::V4(std::net::Ipv4Addr::LOCALHOST);
