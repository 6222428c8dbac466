//! Converts the settings into the options of the member, the peer transport, the HTTP server and
//! the API.

use solder_core::store;
use solder_node::member::join::KeyOrigin;
use solder_node::member::{self, AutoCompaction};
use solder_node::peer;

use super::{devices, storage};
use crate::config::Settings;
use crate::{api, http};

/// The minimum disk space that the database preallocates beyond its used pages.
const HEADROOM_BYTES_MIN: u64 = 8 << 20;

/// The initial size of the database's memory map. It grows up to
/// `ResourceLimits::db_map_bytes_max`.
const INITIAL_MAP_BYTES: u64 = 64 << 20;

/// Returns the options of the cluster member: its identity, its Raft timing, and the limits of its
/// WAL and database.
pub fn member_options(settings: &Settings) -> member::Options {
    let resources = &settings.resources;
    let timeouts_ms =
        [settings.heartbeat_interval, settings.election_timeout].map(|t| t.as_millis() as u32);
    member::Options {
        // The hash of a provided certificate is filled in later, once its file has been read.
        https: member::HttpsOptions {
            port: settings.https_port(),
            pin: None,
            policy: settings.tls_policy,
        },
        name: settings.name.clone(),
        is_default_name: settings.is_default_name,
        host_name: host_name(settings),
        has_devices: devices::has_devices(settings),
        cluster_token: settings.cluster_token.clone(),
        peer_urls: settings.advertise_peer_urls.clone(),
        client_urls: settings.advertise_client_urls.clone(),
        // How a board without data forms its first cluster. Joining an existing cluster overrides
        // this later.
        start: match settings.initial_cluster.len() {
            0 | 1 => member::Bootstrap::Alone,
            _ => member::Bootstrap::Static(settings.initial_cluster.clone()),
        },
        force_new_cluster: settings.force_new_cluster,
        // Unlike a flag, a config file or an environment variable still sets force-new-cluster at
        // the next start.
        is_force_persistent: settings.force_new_cluster_source.is_some(),
        learners_max: settings.learners_max,
        autopilot: settings.starts_with_autopilot.then(|| settings.autopilot.change()),
        strict_reconfig: settings.strict_reconfig_check,
        heartbeat: settings.heartbeat_interval,
        election: settings.election_timeout,
        profile_timeouts_ms: (!settings.has_explicit_timeouts).then_some(timeouts_ms.into()),
        request_timeout: member::REQUEST_TIMEOUT + 2 * settings.election_timeout,
        quota_bytes: settings.quota_bytes.unwrap_or(u64::MAX),
        auto_compaction: match settings.auto_compaction {
            None if settings.is_retention_explicit => Some(AutoCompaction::Revisions(0)),
            mode => mode,
        },
        flush_interval: resources.flush_interval,
        wal_segment_bytes: resources.wal_segment_bytes,
        store: store::Options {
            pending_bytes_max: resources.pending_bytes_max,
            flush_pages_max: resources.flush_pages_max,
            ..store::Options::default()
        },
        lmdb: store::LmdbOptions {
            map_bytes: INITIAL_MAP_BYTES.min(resources.db_map_bytes_max),
            map_bytes_max: resources.db_map_bytes_max,
            // Half of the headroom may be used up when the disk fills, and the pending changes must
            // still fit.
            headroom_bytes: HEADROOM_BYTES_MIN.max(2 * resources.pending_bytes_max),
        },
        slow_request: settings.slow_request,
        // The peer addresses and autopilot settings that take effect once boards join by URL.
        peer_network: settings.network.clone(),
        join_autopilot: settings.autopilot,
        // Once the member has generated TLS keys, record which board they belong to, to detect a
        // copied SD card.
        on_keys_created: Some(|folder, hardware| {
            drop(KeyOrigin::check_member_data(folder, hardware))
        }),
        ..member::Options::new(&settings.data_dir)
    }
}

/// The host's name, unless it is a placeholder or etcd's default.
fn host_name(settings: &Settings) -> Option<String> {
    const PLACEHOLDERS: [&str; 3] = ["default", "localhost", "(none)"];
    let name = settings.is_default_name.then(|| settings.name.clone());
    name.filter(|name| !PLACEHOLDERS.contains(&name.as_str()))
}

/// The options for connections to peers.
pub(super) fn peer_options(tls: Option<peer::Tls>, opened: &member::OpenedMember) -> peer::Options {
    let (cluster, member, incarnation) = opened.ids();
    let start = opened.start_mark();
    let former_incarnations = opened.former_incarnations();
    peer::Options {
        tls,
        start,
        former_incarnations,
        ..peer::Options::new(cluster, member, incarnation)
    }
}

/// Returns the options of an HTTP server. Without `certificate`, it never accepts TLS.
pub(super) fn http_options(
    settings: &Settings,
    certificate: Option<http::CertificateSlot>,
) -> http::Options {
    let connections_max = settings.resources.connections_max;
    http::Options {
        limits: http::Limits { connections_max, ..http::Limits::default() },
        host_whitelist: settings.host_whitelist.clone(),
        cors: settings.cors.clone(),
        certificate,
        ..http::Options::default()
    }
}

/// Returns the options of the API: request limits, the discovery service, authentication and SD
/// card wear.
pub(super) fn api_options(settings: &Settings) -> api::Options {
    api::Options {
        request_bytes_max: settings.request_bytes_max,
        txn_ops_max: settings.txn_ops_max,
        watch_progress_interval: settings.watch_progress_interval,
        discovery: api::DiscoveryOptions {
            public: settings.discovery_public,
            standalone: settings.discovery_only,
            url: member::client_urls(&settings.advertise_client_urls).swap_remove(0),
            ..api::DiscoveryOptions::default()
        },
        auth: settings.auth.clone(),
        wear: wear_options(settings),
    }
}

/// Returns the options for SD card wear. Writes are not counted if the data directory is in memory.
fn wear_options(settings: &Settings) -> api::WearOptions {
    let is_in_memory = storage::is_in_memory(&settings.data_dir);
    api::WearOptions {
        card_endurance_bytes: settings.card_endurance_bytes,
        // The function that reads how many bytes have been written to the disk.
        sample: if is_in_memory { || None } else { api::WearOptions::default().sample },
    }
}
