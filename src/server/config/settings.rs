//! The effective settings: validated, typed, and with absolute paths.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use solder_base::logging;
use solder_edge::services;
use solder_node::auth;
use solder_node::board::{AutoCompaction, AutopilotOptions, PeerNetwork};
use solder_node::join::JoinUrl;
use solder_node::peer::{PeerUrl, TlsFiles};

use super::SettingLocation;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    pub name: String,
    /// True if the name is a default. The cluster may then choose another name if this one is
    /// taken.
    pub is_default_name: bool,
    pub data_dir: PathBuf,
    pub clients: ClientSettings,
    pub peers: PeerSettings,
    pub cluster: ClusterSettings,
    pub store: StoreSettings,
    pub api: ApiSettings,
    pub resources: ResourceLimits,
    pub log: logging::Options,
    pub board: BoardSettings,
    pub services: services::ServiceSettings,
    /// `None`: this board has no devices.
    #[cfg(feature = "gpio")]
    pub devices: Option<solder_edge::devices::DeviceSettings>,
    pub integrations: IntegrationSettings,
    /// Logged once logging has started.
    pub warnings: Vec<String>,
}

/// Where clients connect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientSettings {
    pub listen_client: Vec<SocketAddr>,
    /// The addresses in `listen_client` that reject plain HTTP.
    pub https_only: Vec<SocketAddr>,
    /// Certificates that an administrator provides for https.
    pub client_tls: Option<ClientTls>,
    pub tls_policy: solder_base::tls::ClientPolicy,
    /// Additional addresses for /metrics and /health only.
    pub listen_metrics: Vec<SocketAddr>,
    pub advertise_client_urls: Vec<String>,
}

impl ClientSettings {
    /// The port for HTTPS on addresses that are not in `listen_client`.
    pub fn https_port(&self) -> u16 {
        self.listen_client.first().map_or(2379, SocketAddr::port)
    }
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
    pub peer_tls: Option<TlsFiles>,
    /// How other boards reach this one once they are invited.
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
    /// A board without data joins an existing cluster, rather than found a new one.
    pub joins_existing: bool,
    /// The name of the member that this board replaces when it joins.
    pub replaces: Option<String>,
    /// Autopilot's settings for a cluster that this board founds, once boards join it.
    pub autopilot: AutopilotOptions,
    /// Autopilot is on from the founding of the cluster.
    pub starts_with_autopilot: bool,
    pub learners_max: usize,
    /// Make a cluster of this member alone from the surviving data.
    pub force_new_cluster: bool,
    /// The config file line or environment variable that sets `force_new_cluster`. `None` if a flag
    /// or nothing does.
    pub force_new_cluster_source: Option<SettingLocation>,
    pub cluster_token: String,
    pub strict_reconfig_check: bool,
}

/// How much data and history the store keeps.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoreSettings {
    /// `None`: writes continue until the disk or the map is full.
    pub quota_bytes: Option<u64>,
    pub auto_compaction: Option<AutoCompaction>,
    /// The user has set the retention. A retention of 0 then also keeps followers from compacting.
    pub is_retention_explicit: bool,
}

/// What the API allows clients to do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ApiSettings {
    pub request_bytes_max: usize,
    pub txn_ops_max: usize,
    /// How users log in.
    pub auth: auth::Options,
    /// Allowed web origins besides our own; `*`: all.
    pub cors: Vec<String>,
    /// Allowed host names on loopback besides our own; `*`: all.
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
    /// The profile's name.
    pub profile: Option<String>,
    /// The operator has set `board`, even if the value selects no profile.
    pub is_explicit: bool,
    /// How much can be written to a new SD card before it wears out. `None` if unknown.
    pub card_endurance_bytes: Option<u64>,
}

/// Connections to other programs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IntegrationSettings {
    pub on_alert: Option<solder_edge::programs::Program>,
    #[cfg(feature = "gpio")]
    pub pigpio: solder_edge::pigpio::PigpioSettings,
    /// The MQTT broker to which the devices of all boards are published.
    #[cfg(feature = "gpio")]
    pub mqtt: Option<solder_edge::mqtt::Broker>,
}

/// The certificate and key files for serving clients over HTTPS.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientTls {
    pub cert: PathBuf,
    pub key: PathBuf,
    /// Clients with a certificate signed by this CA need no other credential.
    pub trusted_ca: Option<PathBuf>,
}

/// The resource limits for this kind of board.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ResourceLimits {
    /// `store::Options::pending_bytes_max`.
    pub pending_bytes_max: u64,
    /// Changes are flushed when half of `pending_bytes_max` is reached, and at the latest after
    /// this time.
    pub flush_interval: Duration,
    /// `store::Options::flush_pages_max`.
    pub flush_pages_max: u32,
    /// `wal::Options::segment_bytes`.
    pub wal_segment_bytes: u32,
    /// `store::LmdbOptions::map_bytes_max`.
    pub db_map_bytes_max: u64,
    pub connections_max: usize,
}
