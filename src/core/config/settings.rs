//! The effective settings: validated, typed, and with absolute paths.
//!
//! `resolve.rs` builds them, and `solder-daemon` passes them on to the server's components.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use solder_base::logging;
use solder_base::system::ListenAddress;
use solder_base::tls::{CertificateRules, ClientPolicy};
use solder_datadir::board::{AutopilotOptions, PeerNetwork};
use solder_engine::options::AutoCompaction;
use solder_join::{JoinUrl, V3Discovery};
use solder_peer::{PeerUrl, Tls};
use solder_program_runner::Program;

use crate::{Dialect, ExtensionSettings, Sections, SettingLocation};

/// etcd's port for clients.
const DEFAULT_CLIENT_PORT: u16 = 2379;

/// All settings of one server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    pub dialect: Dialect,
    pub name: String,
    /// True if the name is a default. The cluster may then choose another name if this one is
    /// taken.
    pub is_default_name: bool,
    /// False for a plain process, which commands cannot stop or start.
    pub is_service: bool,
    pub data_dir: PathBuf,
    pub clients: ClientSettings,
    pub peers: PeerSettings,
    pub cluster: ClusterSettings,
    pub store: StoreSettings,
    pub api: ApiSettings,
    pub resources: ResourceLimits,
    pub log: logging::Options,
    pub board: BoardSettings,
    pub integrations: IntegrationSettings,
    /// The sections that have read `extensions`.
    pub sections: Sections,
    pub extensions: ExtensionSettings,
    /// Logged once logging has started.
    pub warnings: Vec<String>,
}

impl Settings {
    /// See [`Section::has_devices`](crate::Section::has_devices).
    pub fn has_devices(&self) -> bool {
        self.sections.0.iter().any(|section| section.has_devices(self))
    }

    /// Lists the hardware that the settings need but this machine lacks. This is no error: the
    /// server starts anyway, and the settings may be meant for another machine.
    pub fn hardware_warnings(&self) -> Vec<String> {
        self.sections.0.iter().flat_map(|section| section.hardware_warnings(self)).collect()
    }

    /// Takes only what a reload can change from `new`. Other settings can differ without an edit:
    /// for example, the default name follows the host name.
    pub fn take_reloadable(&mut self, new: Settings) {
        self.log.level = new.log.level;
        self.integrations = new.integrations;
        self.extensions = new.extensions;
    }
}

/// Where clients connect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientSettings {
    pub listen_urls: Vec<ListenUrl>,
    /// The TCP addresses in `listen_urls`.
    pub listen_client: Vec<SocketAddr>,
    /// The certificates for HTTPS, unless they come from the cluster's CA.
    pub client_tls: Option<ClientTls>,
    pub tls_policy: ClientPolicy,
    /// Additional addresses for /metrics and /health only.
    pub listen_metrics: Vec<ListenUrl>,
    pub advertise_client_urls: Vec<String>,
}

impl ClientSettings {
    /// The port for HTTPS on addresses that are not in `listen_client`.
    pub fn https_port(&self) -> u16 {
        self.listen_client.first().map_or(DEFAULT_CLIENT_PORT, SocketAddr::port)
    }

    /// Whether HTTPS at `listen_urls` is as open as plain HTTP. As in etcd, `--auto-tls` alone only
    /// encrypts. So does `--cert-file` alone when Solder runs as etcd.
    pub fn is_https_open(&self, dialect: Dialect) -> bool {
        let Some(tls) = &self.client_tls else { return false };
        let follows_etcd = dialect == Dialect::Etcd || tls.source != CertificateSource::Provided;
        follows_etcd && tls.trusted_ca.is_none()
    }

    /// Whether every client that completes a handshake at `listen_metrics` is served. If the
    /// handshake does not enforce `--trusted-ca-file`, each request is checked instead.
    pub fn is_metrics_https_open(&self) -> bool {
        let Some(tls) = &self.client_tls else { return false };
        tls.trusted_ca.is_none() || self.tls_policy.requires_certificate
    }
}

/// An address for clients or metrics.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListenUrl {
    pub address: ListenAddress,
    /// Plain HTTP is rejected.
    pub is_tls: bool,
}

/// How members reach each other.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerSettings {
    /// The URLs on which to listen for peers.
    pub listen_peer: Vec<PeerUrl>,
    pub advertise_peer_urls: Vec<String>,
    /// The names and peer URLs of the founding members, including this one. When joining, the
    /// existing members.
    pub initial_cluster: BTreeMap<String, Vec<String>>,
    /// For https peer URLs.
    pub peer_tls: Option<Tls>,
    /// How other boards reach this one once they are invited. `None` if `peer_tls` is set.
    pub network: Option<PeerNetwork>,
    pub heartbeat_interval: Duration,
    pub election_timeout: Duration,
    /// The operator has set the heartbeat interval or the election timeout, so they do not come
    /// from a profile.
    pub has_explicit_timeouts: bool,
}

/// How this board founds or joins a cluster, and how that cluster manages its members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterSettings {
    /// The URL by which a board without data joins.
    pub discovery: Option<JoinUrl>,
    /// Where a board without data finds the members of its static cluster.
    pub v3_discovery: Option<V3Discovery>,
    /// A board without data joins an existing cluster, rather than found a new one.
    pub joins_existing: bool,
    /// The name of the member that this board replaces when it joins.
    pub replaces: Option<String>,
    /// The settings of autopilot, which chooses the voters. They apply to a cluster that this board
    /// founds, once boards join it.
    pub autopilot: AutopilotOptions,
    /// Autopilot is on from the founding of the cluster.
    pub starts_with_autopilot: bool,
    pub learners_max: usize,
    /// Make a cluster of this member alone from the surviving data.
    pub force_new_cluster: bool,
    /// The config file line or environment variable that sets `force_new_cluster`. `None` if a flag
    /// or nothing does.
    pub force_new_cluster_source: Option<SettingLocation>,
    /// `--initial-cluster-token`, an input for deriving the cluster's IDs. It is not a credential.
    pub cluster_token: String,
    /// Reject membership changes that would lose the quorum.
    pub strict_reconfig_check: bool,
    /// This board may publish itself and its services by multicast DNS.
    pub mdns_enabled: bool,
    /// Ignored `ETCD_` variables that a new cluster must not be created without.
    pub dropped_variables: Vec<String>,
}

/// How much data and history the store keeps.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoreSettings {
    /// `None`: writes continue until the disk or the database's memory map is full.
    pub quota_bytes: Option<u64>,
    pub auto_compaction: Option<AutoCompaction>,
    /// The user has set `auto-compaction-retention`. A leader's explicit 0 keeps all history,
    /// whereas a leader without the setting lets followers compact by their own settings.
    pub is_retention_explicit: bool,
    pub auto_repair: bool,
}

/// What the API allows clients to do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ApiSettings {
    pub request_bytes_max: usize,
    pub txn_ops_max: usize,
    /// How users log in.
    pub auth: solder_auth::Options,
    /// Allowed web origins besides our own; `*`: all.
    pub cors: Vec<String>,
    /// Allowed values of the `Host` header besides this board's own names; `*`: all.
    pub host_whitelist: Vec<String>,
    pub watch_progress_interval: Duration,
    /// If true, clients on other boards may create discovery tokens.
    pub discovery_public: bool,
    /// Only discovery is served.
    pub discovery_only: bool,
    /// Slower requests are logged.
    pub slow_request: Duration,
}

/// The hardware that the member runs on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BoardSettings {
    /// The name of the *profile*, a set of default settings for one kind of board.
    pub profile: Option<String>,
    /// The operator has set `board`, even if the value selects no profile.
    pub is_explicit: bool,
    /// How much can be written to a new SD card before it wears out. `None` if unknown.
    pub card_endurance_bytes: Option<u64>,
}

/// Connections to other programs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IntegrationSettings {
    /// The program to run when a problem persists, and when it is resolved.
    pub on_alert: Option<Program>,
    /// The socket of the systemd unit that runs external programs. With `None`, they run as
    /// children of the server.
    pub command_socket: Option<PathBuf>,
}

/// The certificate and key files for serving clients over HTTPS.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientTls {
    pub cert: PathBuf,
    pub key: PathBuf,
    pub source: CertificateSource,
    /// Clients with a certificate signed by this CA need no other credential.
    pub trusted_ca: Option<PathBuf>,
    pub rules: CertificateRules,
}

/// The source of the certificate and key files of a [`ClientTls`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CertificateSource {
    /// `--cert-file`: the administrator.
    Provided,
    /// `--auto-tls`: Solder, at startup.
    SelfSigned { validity_years: u32 },
}

/// The resource limits for this kind of board.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ResourceLimits {
    /// Memory for changes that are not yet flushed to the database.
    pub pending_bytes_max: u64,
    /// Changes are flushed when half of `pending_bytes_max` is reached, and at the latest after
    /// this time.
    pub flush_interval: Duration,
    /// The number of database pages that a flush writes at a time.
    pub flush_pages_max: u32,
    /// The size of each WAL file.
    pub wal_segment_bytes: u32,
    /// The address space for the database's memory map.
    pub db_map_bytes_max: u64,
    pub connections_max: usize,
}
