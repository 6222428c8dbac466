//! Decides how this board starts: from its existing data, as a member of --initial-cluster, or by
//! joining with a URL.
//!
//! There are two ways to secure connections to peers. A *static* member uses certificate files from
//! its settings, or no TLS. A *dynamic* member has its own keys in the data directory, signed by
//! the cluster's CA. With a discovery URL, the board that registers first is the *founder*: it
//! creates that CA, and then admits the others.

use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;

use solder_client::rpc::Condition;
use solder_config::{Settings, member_options};
use solder_datadir::board::{self, Bootstrap, DataDir, PeerNetwork, primary_address};
use solder_datadir::offline::check_identity;
use solder_join::{Discovery, FounderState, JoinOptions, JoinUrl, JoinedUrl, KeyOrigin};
use solder_peer::{PeerListener, PeerUrl, Tls, TlsIdentity};

use super::error::ServeError;
use super::foreign_data::{self, DataDecision};
use super::waiting::WaitingServer;
use super::{bootstrap, etcd_guard};

/// Everything that the member needs to run.
pub(super) struct StartupPlan {
    pub(super) dir_lock: DataDir,
    pub(super) options: board::Options,
    /// This board's own keys, if it has joined by a URL or admits others.
    pub(super) board_keys: Option<TlsIdentity>,
    /// How connections to peers are secured.
    pub(super) tls: Option<Tls>,
    /// The URLs on which it listens for peers.
    pub(super) listen: Vec<PeerUrl>,
    /// Set if this board is founding a cluster that the other boards cannot join yet.
    pub(super) founding: Option<FounderState>,
    /// Why --discovery is ignored.
    pub(super) ignored_url: Option<Condition>,
}

/// Prepares the member's startup. Blocks while it waits for other boards.
pub(super) fn prepare(
    settings: &Settings,
    waiting: &WaitingServer<'_>,
) -> Result<StartupPlan, ServeError> {
    // Finish or undo an interrupted restore, recovery or join before anything reads the directory.
    board::swap::settle_interrupted(&settings.data_dir)?;
    if let Some(path) = board::swap::abandoned_scratch(&settings.data_dir) {
        log::warn!(
            "an interrupted command left {} behind. Delete it to free its space",
            path.display()
        );
    }

    let mut options = member_options(settings);
    check_identity(&mut options)?;
    etcd_guard::check(settings)?;

    // `network` is `None` if the settings name certificate files for peers, or --peer-auto-tls.
    let Some(network) = &settings.peers.network else {
        return prepare_static(settings, options, waiting);
    };

    // `--discovery mdns` only announces this board. It names no cluster to join.
    let url =
        settings.cluster.discovery.as_ref().filter(|url| url.discovery != Discovery::AnnounceOnly);
    let tls_dir = board::tls_dir(&settings.data_dir);
    if url.is_none() && !tls_dir.exists() {
        return prepare_static(settings, options, waiting);
    }

    DynamicStartup { settings, waiting, network, tls_dir, options }.prepare(url)
}

/// For members of --initial-cluster, which use certificate files or no TLS.
fn prepare_static(
    settings: &Settings,
    mut options: board::Options,
    waiting: &WaitingServer<'_>,
) -> Result<StartupPlan, ServeError> {
    options.start = bootstrap::start_mode(settings, &options, waiting)?;

    // Lock the data directory only now, so that a rejected board leaves no directory behind.
    let dir_lock = board::lock_data_dir(&settings.data_dir)?;

    Ok(StartupPlan {
        dir_lock,
        options,
        board_keys: None,
        tls: settings.peers.peer_tls.clone(),
        listen: settings.peers.listen_peer.clone(),
        founding: None,
        ignored_url: None,
    })
}

/// The startup of a board that has a join URL, its own keys, or both.
struct DynamicStartup<'a> {
    settings: &'a Settings,
    waiting: &'a WaitingServer<'a>,
    network: &'a PeerNetwork,
    tls_dir: PathBuf,
    /// Each step adds what it has found out.
    options: board::Options,
}

impl DynamicStartup<'_> {
    fn prepare(mut self, url: Option<&JoinUrl>) -> Result<StartupPlan, ServeError> {
        let dir_lock = board::lock_data_dir(&self.settings.data_dir)?;
        let mut has_data = board::has_data(&self.settings.data_dir);
        TlsIdentity::recover_renewal(&self.tls_dir)?;

        // A board with both data and a join URL must decide whether it keeps the data.
        let mut ignored_url = None;
        if has_data
            && let Some(url) = url
            && self.can_recognize_own_cluster()
        {
            match foreign_data::decide(self.settings, url, &dir_lock)? {
                DataDecision::Serve => {}
                DataDecision::Join => has_data = false,
                DataDecision::IgnoreUrl(reason) => ignored_url = Some(reason),
            }
        }

        self.check_for_copied_keys(has_data)?;
        if !has_data && url.is_some() {
            self.keep_name();
        }

        // Apply --force-new-cluster, if it is set. It can replace the keys, so it runs before they
        // are opened.
        if has_data {
            dir_lock.force_new_cluster(&self.options)?;
            self.options.recovery.force_new_cluster = false;
        }

        let (board_keys, founding) = self.obtain_keys(url, has_data)?;

        // A board that still has no certificate starts as a static member, which locks the data
        // directory again. A member whose certificates are damaged repairs them while it runs.
        let is_certified = |keys: &TlsIdentity| {
            keys.has_certificate() || (has_data && keys.has_lost_certificates())
        };
        if !board_keys.as_ref().is_some_and(is_certified) {
            drop(dir_lock);
            let plan = prepare_static(self.settings, self.options, self.waiting)?;
            return Ok(StartupPlan { ignored_url, ..plan });
        }

        self.options.membership.uses_board_keys = true;
        self.remember_url(url.filter(|_| ignored_url.is_none()));
        Ok(StartupPlan {
            dir_lock,
            options: self.options,
            board_keys,
            tls: Some(Tls::Board(self.tls_dir)),
            listen: self.network.listen.clone(),
            founding,
            ignored_url,
        })
    }

    /// Saves the URL of this board's cluster. Without a URL, applies the one that was saved.
    fn remember_url(&mut self, url: Option<&JoinUrl>) {
        let data_dir = &self.settings.data_dir;
        if let Some(url) = url {
            if let Err(error) = JoinedUrl::save(url, data_dir) {
                log::warn!("{error}. Keep --discovery in this board's settings");
            }
        } else if let Some(network) = &mut self.options.membership.peer_network {
            let joined = JoinedUrl::read(data_dir);
            network.hints.extend(joined.member_hosts());
            network.is_announced |= joined.uses_mdns && self.settings.cluster.mdns_enabled;
        }
    }

    /// A board recognizes its cluster's URL by the CA certificate. If that is lost, the board must
    /// keep its data. `obtain_keys` reports any error.
    fn can_recognize_own_cluster(&self) -> bool {
        TlsIdentity::open(&self.tls_dir)
            .is_ok_and(|keys| !keys.is_some_and(|keys| keys.has_lost_certificates()))
    }

    /// Takes the name that the board had before its data was replaced.
    fn keep_name(&mut self) {
        let previous = board::record::BoardName::read(&self.settings.data_dir);
        if let Some(previous) = previous.filter(|name| name.applies(&self.options.naming)) {
            self.options.name = previous.name;
        }
    }

    /// Opens this board's keys, or gets them by joining or founding the cluster. Also returns the
    /// state of a founding that is not finished.
    fn obtain_keys(
        &mut self,
        url: Option<&JoinUrl>,
        has_data: bool,
    ) -> Result<(Option<TlsIdentity>, Option<FounderState>), ServeError> {
        // Without data, join, unless an earlier attempt has already made this board the founder.
        let mut board_keys = TlsIdentity::open(&self.tls_dir)?;
        let mut founding = self.read_founder_state(board_keys.as_ref())?;
        let must_join = !has_data && founding.is_none();
        if must_join && let Some(url) = url {
            board_keys = Some(self.join(url)?);
            founding = self.read_founder_state(board_keys.as_ref())?;
        }

        if let Some(founding) = &founding
            && let Some(keys) = &mut board_keys
        {
            // A crash may have interrupted the founding before this step. Data is created after it.
            if !has_data {
                keys.found_cluster()?;
            }
            self.bootstrap_as_founder(founding);
        }

        Ok((board_keys, founding))
    }

    /// Checks whether the keys were copied from another board. A board without data discards such
    /// keys. A board with data only logs a warning. The file that records the keys' origin also
    /// lists the other boards that registered, whose URLs become hints.
    fn check_for_copied_keys(&mut self, has_data: bool) -> Result<(), ServeError> {
        if !has_data {
            KeyOrigin::discard_if_cloned(&self.tls_dir, &self.options.hardware)?;
        } else if self.tls_dir.exists() {
            let known_peers = KeyOrigin::check_member_data(&self.tls_dir, &self.options.hardware);
            self.add_hints(known_peers);
        }
        Ok(())
    }

    /// Adds addresses at which to look for members whose known URLs do not work.
    fn add_hints(&mut self, hints: Vec<PeerUrl>) {
        if let Some(network) = &mut self.options.membership.peer_network {
            network.hints.extend(hints);
        }
    }

    /// Returns `None` unless this board is a founder that has not finished founding its cluster.
    fn read_founder_state(
        &self,
        keys: Option<&TlsIdentity>,
    ) -> Result<Option<FounderState>, ServeError> {
        let Some(keys) = keys else { return Ok(None) };
        Ok(FounderState::read(&self.tls_dir, keys, &self.options.hardware, self.network.port())?)
    }

    /// Blocks until the cluster admits this board or makes it the founder, and tells clients why it
    /// is waiting. Returns the board's keys.
    fn join(&mut self, url: &JoinUrl) -> Result<TlsIdentity, ServeError> {
        let settings = self.settings;
        self.check_can_start()?;
        let mut keys = TlsIdentity::open_or_create(&self.tls_dir)?;

        if url.token_is_secret {
            log::warn!(
                "the --discovery URL has no secret after a #, so anyone who has seen it on the \
                 network can join this cluster. Create a URL with a secret using \
                 `solder discovery new`"
            );
        }

        let join_options = JoinOptions {
            url,
            name: requested_name(settings, &self.options.name)?,
            // With --replace, the old member keeps its name until it is replaced. Until then, this
            // board adds a suffix, as it does to a default name that is taken.
            is_default_name: settings.is_default_name || settings.cluster.replaces.is_some(),
            network: self.network,
            client_urls: &settings.clients.advertise_client_urls,
            hardware: &self.options.hardware,
            key_dir: &self.tls_dir,
            timeouts: self.options.timing.calls(),
            on_wait: &|reason| self.waiting.set_reason(reason),
        };
        let joining = Box::pin(solder_join::join_cluster(join_options, &mut keys));
        let joined = self.waiting.serve_during(joining)?;

        self.options.membership.replaces.clone_from(&settings.cluster.replaces);
        self.options.name = joined.name;
        self.options.peer_urls = joined.peer_urls;
        self.options.start = joined.start;
        self.add_hints(joined.hints);
        Ok(keys)
    }

    /// Tries what the member needs next, so that the cluster does not admit a board that then fails.
    fn check_can_start(&self) -> Result<(), ServeError> {
        for url in &self.network.listen {
            PeerListener::bind_early(url)?;
        }

        // The first segment of the WAL, and as much again for the database.
        let needed_bytes = 2 * u64::from(self.options.storage.wal_segment_bytes);
        let dir = &self.settings.data_dir;
        if let Ok(disk) = rustix::fs::statvfs(dir)
            && disk.f_blocks > 0
            && disk.f_bavail.saturating_mul(disk.f_frsize) < needed_bytes
        {
            return Err(ServeError::NoSpaceToJoin { dir: dir.clone(), needed_bytes });
        }
        Ok(())
    }

    /// Makes the member bootstrap the cluster.
    fn bootstrap_as_founder(&mut self, founding: &FounderState) {
        let address = primary_address().unwrap_or(IpAddr::V4(Ipv4Addr::LOCALHOST));
        self.options.start = Bootstrap::Discovery(founding.formation.clone());
        self.options.peer_urls = self.network.urls(address);
    }
}

/// Returns the name with which to join. A replacement asks for the old member's name.
fn requested_name<'a>(settings: &'a Settings, own: &'a str) -> Result<&'a str, ServeError> {
    let Some(replaces) = &settings.cluster.replaces else { return Ok(own) };

    if !settings.is_default_name && settings.name != *replaces {
        return Err(ServeError::ReplacementHasName {
            name: settings.name.clone(),
            replaces: replaces.clone(),
        });
    }
    Ok(replaces)
}
