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

use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use smol::lock::MutexGuardArc;
use solder_base::secret::random_secret;
use solder_base::signal::within;
use solder_base::types::{Command, Error, LeaseId, hex};
use solder_datadir::board::{PeerNetwork, addresses, distinct, primary_address};
use solder_engine::AUTOPILOT_LEVEL;
use solder_peer::{ListenError, PeerListener, PeerUrl};

use super::address_changes::has_host_name;
use super::tokens::{JoinRole, JoinToken, TOKENS_MAX};
use super::{InviteError, Joining};

/// The most boards in one URL, and the most addresses of each. One reachable host is enough, and
/// more make the URL long.
const BOARDS_MAX: usize = 3;
const ADDRESSES_MAX: usize = 3;

/// How long to wait after startup for the feature level to reach `AUTOPILOT_LEVEL`.
const LEVEL_TIMEOUT: Duration = Duration::from_secs(3);

/// A placeholder address for when the URLs do not depend on the address. It is never published.
const PLACEHOLDER_ADDRESS: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

/// An invitation's ID has 16 hexadecimal digits.
const ID_BYTES: usize = 8;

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
    /// How many boards may join. 0: any number.
    pub uses: u32,
    pub used: u32,
    /// Its remaining lifetime; `None`: it does not expire.
    pub remaining_s: Option<i64>,
}

impl Joining {
    /// Makes a URL by which boards can join.
    pub async fn invite(&self, options: InvitationOptions) -> Result<NewInvitation, InviteError> {
        self.enable_joining().await?;
        // A new board needs a certificate, so this board or a reachable voter must have the CA key.
        self.certificates.check_signer().await.map_err(InviteError::NoSigner)?;
        if self.tokens().await?.len() >= TOKENS_MAX {
            return Err(InviteError::TooManyInvitations);
        }

        let (lease, ttl_s) = self.engine.leases().grant_internal(options.ttl_s).await?;
        let id = hex(&random_secret()[..ID_BYTES]);
        let secret = random_secret();
        let token =
            JoinToken { role: options.role, uses: options.uses, ..JoinToken::from_secret(secret) };
        self.store_token(&id, &token, lease).await?;

        let path = format!("/join/{id}#{}.{}", hex(secret), self.certificates.ca_fingerprint()?);
        let url = format!("https://{}{path}", self.hosts().join(","));
        let mdns_url = self.is_announced().then(|| format!("mdns://{path}"));
        Ok(NewInvitation { url, id, ttl_s, mdns_url })
    }

    /// Lists the invitations in the order of their IDs.
    pub async fn invitations(&self) -> Result<Vec<InvitationInfo>, Error> {
        let tokens = self.tokens().await?;
        let leases: Vec<LeaseId> = tokens.iter().map(|stored| stored.lease).collect();
        let times = self.engine.leases().all_remaining_s(&leases).await?;

        let mut infos = Vec::new();
        for (stored, lease_s) in tokens.into_iter().zip(times) {
            let remaining_s = (!stored.lease.is_none()).then_some(lease_s);
            let JoinToken { role, uses, used, .. } = stored.token;
            infos.push(InvitationInfo { id: stored.id, role, uses, used, remaining_s });
        }
        Ok(infos)
    }

    /// Returns the hosts for the URL: this board first, then the voters, which can admit boards
    /// without a redirect. A board's second address may be a forwarded port, which is all that a
    /// remote board can reach.
    fn hosts(&self) -> Vec<String> {
        let me = self.engine.id();
        let mut members = self.membership().local_members();
        members.sort_by_key(|member| (member.id != me, member.is_learner));
        let is_alone = members.len() == 1;

        let mut hosts = Vec::new();
        for member in members.into_iter().take(BOARDS_MAX) {
            let urls = if member.id == me {
                self.current_urls(member.peer_urls, is_alone)
            } else {
                member.peer_urls
            };
            hosts.extend(urls.iter().filter_map(|url| tls_host(url)).take(ADDRESSES_MAX));
        }
        distinct(hosts.into_iter())
    }

    /// Returns this board's current URLs, which may be newer than those in the member table. A
    /// standalone board lists all its addresses, because it cannot know which network the other
    /// boards will be on. The `published` URLs are kept if an operator chose them, by a flag or as
    /// a host name, or if the board has no address now.
    fn current_urls(&self, published: Vec<String>, is_alone: bool) -> Vec<String> {
        let Some(network) = &self.engine.options().membership.peer_network else {
            return published;
        };
        if network.has_fixed_urls() || published.iter().any(|url| has_host_name(url)) {
            return published;
        }

        if !is_alone {
            return match self.membership().own_address() {
                Some(address) => network.urls(address),
                None => published,
            };
        }

        let addresses = addresses();
        if addresses.is_empty() {
            return published;
        }
        addresses.into_iter().flat_map(|address| network.urls(address)).collect()
    }

    /// Makes this board joinable if it is not yet. The key lock keeps two calls from each creating
    /// a CA.
    ///
    /// Each step is skipped if it is already done, so a later call completes an interrupted one:
    ///
    /// 1. Create the keys and the CA, and listen for peers with TLS.
    /// 2. Record this board's key hash and hardware fingerprint in its row of the member table.
    /// 3. Publish its `https` peer URLs.
    /// 4. Enable autopilot.
    pub async fn enable_joining(&self) -> Result<(), InviteError> {
        let key_guard = self.certificates.lock_keys().await;
        let peer_urls = self.own_urls()?;

        // After startup, wait until the cluster's feature level is known. The level does not rise
        // until all members have published theirs, so the timeout is short.
        let has_level =
            self.engine.wait_until(|| self.engine.cluster_settings().level >= AUTOPILOT_LEVEL);
        within(LEVEL_TIMEOUT, has_level).await;

        let needs_ca = !self.certificates.has_ca();
        if needs_ca {
            self.check_can_create_ca()?;
            self.create_ca(key_guard).await?;
        }

        let me = self.engine.id();
        let row = self.engine.member_row(me).unwrap_or_default();
        let has_autopilot = self.engine.cluster_settings().voters_max != 0;
        let key = self.certificates.key_hash().unwrap_or_default();
        if row.key != key {
            let identify = self.certificates.identify_command(key);
            self.engine.propose(&identify).await?;
        }

        let has_tls_urls = row.peer_urls.iter().all(|url| url.starts_with("https:"));
        if needs_ca || !has_tls_urls {
            self.engine.propose(&Command::UpdateMember { member: me, peer_urls }).await?;
        }

        if !has_autopilot {
            let change = self.engine.options().membership.join_autopilot.change();
            self.engine.propose(&Command::Autopilot(change)).await?;
        }
        Ok(())
    }

    /// Checks that this board may create a CA. A cluster set up with `--initial-cluster` may not:
    /// its members authenticate each other in another way, or not at all.
    fn check_can_create_ca(&self) -> Result<(), InviteError> {
        if self.engine.membership().members().count() != 1 {
            return Err(InviteError::StaticCluster);
        }
        if self.engine.options().membership.peer_network.is_none() {
            return Err(InviteError::CannotCreateKeys);
        }
        Ok(())
    }

    /// The addresses for a board that uses its own keys. They are unset with `--peer-cert-file`.
    fn peer_network(&self) -> Result<PeerNetwork, InviteError> {
        self.engine.options().membership.peer_network.clone().ok_or(InviteError::KeysNotInUse)
    }

    /// Binds the peer listeners, then creates the keys and the CA. The next start acts on the keys
    /// on disk, so they must not exist if binding fails. The lock `key_guard` is held until the
    /// keys are on disk, even if this future is dropped.
    async fn create_ca(&self, key_guard: MutexGuardArc<()>) -> Result<(), InviteError> {
        let listeners = self.rebind().await?;
        self.certificates.create_ca(key_guard, listeners).await?;

        let listen_urls = self.peer_network()?.listen;
        let listen_urls: Vec<String> = listen_urls.iter().map(ToString::to_string).collect();
        log::info!("listening for peers at {}", listen_urls.join(", "));
        Ok(())
    }

    /// Replaces the peer listeners. The old listener may hold the port, so it is closed first. That
    /// is safe because a standalone board has no peers.
    async fn rebind(&self) -> Result<Vec<PeerListener>, InviteError> {
        let network = self.peer_network()?;
        let closed = self.engine.connections.with_peers(|peers| peers.close_listeners())?;
        closed.await;

        match bind_all(&network.listen) {
            Ok(listeners) => Ok(listeners),
            Err(bind_error) => {
                if let Err(error) = self.restore_listeners(&network) {
                    log::warn!("no longer listening for peers: {error}");
                }
                Err(InviteError::Listen(bind_error))
            }
        }
    }

    /// Listens as a standalone board again. The error is only logged.
    fn restore_listeners(&self, network: &PeerNetwork) -> Result<(), Box<dyn std::error::Error>> {
        let listeners = bind_all(&network.standalone_listen)?;
        let listening =
            self.engine.connections.with_peers(|peers| peers.listen(listeners, None))?;
        Ok(listening?)
    }

    /// Returns the peer URLs that this member will advertise.
    fn own_urls(&self) -> Result<Vec<String>, InviteError> {
        // If the board has no keys and cannot create any, report that error first.
        if self.certificates.key_hash().is_none() {
            self.check_can_create_ca()?;
        }

        let network = self.peer_network()?;
        match primary_address() {
            Some(address) => Ok(network.urls(address)),
            None if network.has_fixed_urls() => Ok(network.urls(PLACEHOLDER_ADDRESS)),
            None => Err(InviteError::NoAddress),
        }
    }
}

fn bind_all(urls: &[PeerUrl]) -> Result<Vec<PeerListener>, ListenError> {
    urls.iter().map(PeerListener::bind).collect()
}

/// Returns the `HOST:PORT` of a valid `https` peer URL.
fn tls_host(url: &str) -> Option<String> {
    let url = PeerUrl::parse(url).ok()?;
    url.is_tls.then(|| url.address())
}
