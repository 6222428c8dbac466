//! Decides how this board starts: from its existing data, as a member of --initial-cluster, or by
//! joining with a URL.
//!
//! There are two ways to secure connections to peers. A *static* member uses certificate files from
//! its settings, or no TLS. A *dynamic* member has its own keys in the data directory, signed by
//! the cluster's CA. With a discovery URL, the board that registers first is the *founder*: it
//! creates that CA, and then admits the others.

use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;

use solder_client::rpc::Condition;
use solder_node::board::{self, Bootstrap, DataDir, PeerNetwork, primary_address};
use solder_node::join::{
    self, Discovery, FounderState, JoinOptions, JoinOutcome, JoinUrl, KeyOrigin,
};
use solder_node::peer::{PeerUrl, Tls, TlsIdentity};

use super::error::ServeError;
use super::foreign_data::{self, DataDecision};
use super::waiting::WaitingServer;
use super::{bootstrap, options};
use crate::config::Settings;

/// Everything that the member needs to run.
pub(super) struct StartupPlan {
    pub(super) dir_lock: DataDir,
    pub(super) options: board::Options,
    /// This board's own keys, if it has joined by a URL or admits others.
    pub(super) trust: Option<TlsIdentity>,
    pub(super) tls: Option<Tls>,
    /// The URLs on which it listens for peers.
    pub(super) listen: Vec<PeerUrl>,
    /// Set if this board is founding a cluster that the other boards cannot join yet.
    pub(super) founding: Option<FounderState>,
    /// Why --discovery is ignored.
    pub(super) ignored_url: Option<Condition>,
}

/// Prepares the member's startup. Blocks while it waits for other boards.
///
/// A board without a network configuration or without a certificate uses `prepare_static`. For
/// boards that generate their own keys:
///
/// 1. If the board has both data and a join URL, decide whether it keeps the data (see
///    `foreign_data`).
/// 2. Check whether the keys were copied from another board. A board without data discards such
///    keys.
/// 3. Apply --force-new-cluster. It can replace the keys, so it runs before they are opened.
/// 4. Without data, join by the URL, unless an earlier attempt has already made this board the
///    founder.
/// 5. As the founder, create the CA and bootstrap the cluster.
pub(super) fn prepare(
    settings: &Settings,
    waiting: &WaitingServer<'_>,
) -> Result<StartupPlan, ServeError> {
    board::swap::settle_interrupted(&settings.data_dir)?;
    if let Some(path) = board::swap::abandoned_scratch(&settings.data_dir) {
        log::warn!(
            "an interrupted command left {} behind. Delete it to free its space",
            path.display()
        );
    }

    let mut options = options::member_options(settings);
    let Some(network) = &settings.peers.network else {
        return prepare_static(settings, options, waiting);
    };
    let tls_dir = board::tls_dir(&settings.data_dir);
    // `--discovery mdns` only announces this board. It names no cluster to join.
    let url =
        settings.cluster.discovery.as_ref().filter(|url| url.discovery != Discovery::AnnounceOnly);
    if url.is_none() && !tls_dir.exists() {
        return prepare_static(settings, options, waiting);
    }
    let dir_lock = board::lock_data_dir(&settings.data_dir)?;
    let mut has_data = board::has_data(&settings.data_dir);
    TlsIdentity::recover_renewal(&tls_dir)?;
    let mut ignored_url = None;
    if let Some(url) = url.filter(|_| has_data) {
        match foreign_data::decide(settings, url, &dir_lock)? {
            DataDecision::Serve => {}
            DataDecision::Join => has_data = false,
            DataDecision::IgnoreUrl(reason) => ignored_url = Some(reason),
        }
    }
    let known_peers = match has_data {
        true if tls_dir.exists() => KeyOrigin::check_member_data(&tls_dir, &options.hardware),
        true => Vec::new(),
        false => KeyOrigin::discard_if_cloned(&tls_dir, &options.hardware).map(|()| Vec::new())?,
    };
    // Hints are addresses at which to look for members whose known URLs do not work.
    if let Some(network) = &mut options.membership.peer_network {
        network.hints.extend(known_peers);
    }
    if has_data {
        dir_lock.force_new_cluster(&options)?;
        options.recovery.force_new_cluster = false;
    }
    let mut trust = TlsIdentity::open(&tls_dir)?;
    let read_founding = |tls: &Option<TlsIdentity>| match tls {
        Some(tls) => FounderState::read(&tls_dir, tls, &options.hardware, network.port()),
        None => Ok(None),
    };
    let mut founding = read_founding(&trust)?;
    if let Some(url) = url.filter(|_| !has_data && founding.is_none()) {
        let mut tls = TlsIdentity::open_or_create(&tls_dir)?;
        let joined = join_by_url(settings, waiting, url, network, &options, &tls_dir, &mut tls)?;

        options.membership.replaces.clone_from(&settings.cluster.replaces);
        options.name = joined.name;
        options.peer_urls = joined.peer_urls;
        options.start = joined.start;
        if let Some(network) = &mut options.membership.peer_network {
            network.hints.extend(joined.hints);
        }
        trust = Some(tls);
        founding = read_founding(&trust)?;
    }
    if let (Some(founding), Some(tls)) = (&founding, &mut trust) {
        // A crash may have interrupted the founding before this step.
        tls.found_cluster()?;
        options.start = Bootstrap::Discovery(founding.formation.clone());
        options.peer_urls =
            network.urls(primary_address().unwrap_or(IpAddr::V4(Ipv4Addr::LOCALHOST)));
    }
    if !trust.as_ref().is_some_and(TlsIdentity::has_certificate) {
        drop(dir_lock);
        return Ok(StartupPlan { ignored_url, ..prepare_static(settings, options, waiting)? });
    }
    options.membership.uses_board_keys = true;
    let (tls, listen) = (Some(Tls::Board(tls_dir)), network.listen.clone());
    Ok(StartupPlan { dir_lock, options, trust, tls, listen, founding, ignored_url })
}

/// For members of --initial-cluster, which use certificate files or no TLS.
fn prepare_static(
    settings: &Settings,
    mut options: board::Options,
    waiting: &WaitingServer<'_>,
) -> Result<StartupPlan, ServeError> {
    options.start = bootstrap::start_mode(settings, &options, waiting)?;
    let tls = settings.peers.peer_tls.clone().map(Tls::Files);
    // Lock the data directory only now, so that a rejected board leaves no directory behind.
    let dir_lock = board::lock_data_dir(&settings.data_dir)?;
    let listen = settings.peers.listen_peer.clone();
    Ok(StartupPlan {
        dir_lock,
        options,
        trust: None,
        tls,
        listen,
        founding: None,
        ignored_url: None,
    })
}

/// Blocks until the cluster admits this board or makes it the founder. Tells clients why it is
/// waiting.
fn join_by_url(
    settings: &Settings,
    waiting: &WaitingServer<'_>,
    url: &JoinUrl,
    network: &PeerNetwork,
    options: &board::Options,
    tls_dir: &Path,
    tls: &mut TlsIdentity,
) -> Result<JoinOutcome, ServeError> {
    if url.token_is_secret {
        log::warn!(
            "the --discovery URL has no secret after a #, so anyone who has seen it on the network can join \
             this cluster. Create a URL with a secret using `solder discovery new`"
        );
    }
    // With --replace, the old member keeps its name until it is replaced. Until then, this board
    // adds a suffix.
    let (name, is_default_name) = match &settings.cluster.replaces {
        Some(name) if settings.is_default_name || settings.name == *name => (name, true),
        Some(name) => {
            return Err(ServeError::ReplacementHasName {
                name: settings.name.clone(),
                replaces: name.clone(),
            });
        }
        None => (&settings.name, settings.is_default_name),
    };
    let join_options = JoinOptions {
        url,
        name,
        is_default_name,
        network,
        client_urls: &settings.clients.advertise_client_urls,
        hardware: &options.hardware,
        key_dir: tls_dir,
        on_wait: &|reason| waiting.set_reason(reason),
    };
    let joining = Box::pin(join::join_cluster(join_options, tls));
    Ok(waiting.serve_during(joining)?)
}
