//! Converts the settings into the options of the cluster member.

use solder_base::types::limits;
use solder_datadir::board;
use solder_engine::options::{
    AutoCompaction, LimitOptions, QuotaRecovery, REQUEST_TIMEOUT, StorageOptions, TimingOptions,
};
use solder_join::KeyOrigin;
use solder_mvcc::store;

use crate::Settings;

/// The minimum disk space that the database preallocates beyond its used pages.
const HEADROOM_BYTES_MIN: u64 = 8 << 20;

/// The initial size of the database's memory map. It grows up to
/// `ResourceLimits::db_map_bytes_max`.
const INITIAL_MAP_BYTES: u64 = 64 << 20;

/// Returns the options of the cluster member: its identity, its Raft timing, and the limits of its
/// WAL and database.
pub fn member_options(settings: &Settings) -> board::Options {
    board::Options {
        https: board::HttpsOptions {
            listen: settings.clients.listen_client.clone(),
            port: settings.clients.https_port(),
            policy: settings.clients.tls_policy,
        },
        name: settings.name.clone(),
        naming: board::NamingOptions {
            is_default_name: settings.is_default_name,
            host_name: host_name(settings),
            has_devices: settings.has_devices(),
        },
        cluster_token: settings.cluster.cluster_token.clone(),
        peer_urls: settings.peers.advertise_peer_urls.clone(),
        client_urls: settings.clients.advertise_client_urls.clone(),
        // How a board without data forms its first cluster. Joining an existing cluster overrides
        // this later.
        start: board::Bootstrap::from_members(&settings.peers.initial_cluster),
        recovery: board::RecoveryOptions {
            force_new_cluster: settings.cluster.force_new_cluster,
            // Unlike a flag, a config file or an environment variable still sets force-new-cluster
            // at the next start.
            is_force_persistent: settings.cluster.force_new_cluster_source.is_some(),
            device_keys: settings.sections.device_keys(),
            auto_repair: settings.store.auto_repair,
            is_service: settings.is_service,
            ..board::RecoveryOptions::default()
        },
        membership: membership_options(settings),
        timing: timing_options(settings),
        storage: storage_options(settings),
        limits: LimitOptions {
            allows_large_commands: settings.api.request_bytes_max > limits::COMMAND_BYTES_MAX
                || settings.api.txn_ops_max > limits::TXN_OPS_MAX,
            ..LimitOptions::default()
        },
        ..board::Options::new(&settings.data_dir)
    }
}

fn membership_options(settings: &Settings) -> board::MembershipOptions {
    let cluster = &settings.cluster;
    let autopilot =
        if cluster.starts_with_autopilot { Some(cluster.autopilot.change()) } else { None };

    board::MembershipOptions {
        learners_max: cluster.learners_max,
        autopilot,
        strict_reconfig: cluster.strict_reconfig_check,
        // The peer addresses and autopilot settings that take effect once boards join by URL.
        peer_network: settings.peers.network.clone(),
        join_autopilot: cluster.autopilot,
        // Once the member has generated TLS keys, record which board they belong to, to detect a
        // copied SD card.
        on_keys_created: Some(|tls_dir, hardware| {
            KeyOrigin::check_member_data(tls_dir, hardware);
        }),
        ..board::MembershipOptions::default()
    }
}

fn timing_options(settings: &Settings) -> TimingOptions {
    let heartbeat = settings.peers.heartbeat_interval;
    let election = settings.peers.election_timeout;
    // Timeouts that the operator did not set come from the profile, the defaults for this hardware.
    let profile_timeouts_ms = if settings.peers.has_explicit_timeouts {
        None
    } else {
        Some((heartbeat.as_millis() as u32, election.as_millis() as u32))
    };

    TimingOptions {
        heartbeat,
        election,
        profile_timeouts_ms,
        // As in etcd, a request may wait for an election.
        request_timeout: REQUEST_TIMEOUT + 2 * election,
        slow_request: settings.api.slow_request,
    }
}

fn storage_options(settings: &Settings) -> StorageOptions {
    let resources = &settings.resources;

    // The member must be able to tell an explicit retention of 0 from an unset one, because 0 also
    // keeps followers from compacting.
    let auto_compaction = match settings.store.auto_compaction {
        None if settings.store.is_retention_explicit => Some(AutoCompaction::Revisions(0)),
        mode => mode,
    };

    // A board with a profile runs unattended. History that the user has asked for is kept.
    let quota_recovery = match settings.board.profile {
        None => QuotaRecovery::Manual,
        Some(_) if settings.store.is_retention_explicit || auto_compaction.is_none() => {
            QuotaRecovery::Disarm
        }
        Some(_) => QuotaRecovery::CompactAndDisarm,
    };

    StorageOptions {
        quota_bytes: settings.store.quota_bytes.unwrap_or(u64::MAX),
        auto_compaction,
        quota_recovery,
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
    }
}

/// Returns the member's name if it comes from the host name, and is not a placeholder or etcd's
/// default.
fn host_name(settings: &Settings) -> Option<String> {
    const PLACEHOLDERS: [&str; 3] = ["default", "localhost", "(none)"];
    if !settings.is_default_name || PLACEHOLDERS.contains(&settings.name.as_str()) {
        return None;
    }
    Some(settings.name.clone())
}
