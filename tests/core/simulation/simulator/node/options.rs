//! The options and the first rows with which a simulated node runs Solder.
//!
//! The size limits come from the run's random config. The fixed counts and times are much smaller
//! than on a real server, so that a run of a few seconds reaches them.

use std::time::Duration;

use solder_base::types::reserved::SETTINGS_ROW;
use solder_base::types::{Bytes, ClusterRow, Command, Forming, MemberRow, Membership, NodeId};
use solder_engine::options::{
    LimitOptions, MemberIds, Options, ReplicationOptions, StorageOptions, TimingOptions,
};
use solder_mvcc::store;

use super::CLUSTER_ID;
use crate::simulator::SECOND;
use crate::simulator::config::{Config, TinyFlushes};
use crate::simulator::simulation::Simulation;

/// The row of a member that has not run yet.
pub fn member_row(id: NodeId) -> MemberRow {
    MemberRow { peer_urls: vec![format!("http://node{}:2380", id.0)], ..MemberRow::default() }
}

impl Config {
    /// The rows of a new cluster. Without autopilot, the members have yet to publish themselves and
    /// to agree on a feature level.
    pub fn initial_rows(&self, membership: &Membership) -> Vec<(NodeId, Bytes)> {
        let mut rows: Vec<_> =
            membership.members().map(|id| (id, member_row(id).encode())).collect();

        if let Some(autopilot) = self.autopilot.filter(|_| !rows.is_empty()) {
            let settings = ClusterRow {
                level: Command::automatic_level(Command::supported_level()),
                voters_max: autopilot.voters_max as u32,
                replace_after_s: (autopilot.replace_after / SECOND) as u32,
                forming: if autopilot.is_forming {
                    Forming::Boards(rows.len() as u32)
                } else {
                    Forming::Done
                },
                ..ClusterRow::default()
            };
            rows.push((SETTINGS_ROW, settings.encode()));
        }
        rows
    }
}

impl Simulation {
    pub(super) fn engine_options(&self, id: NodeId) -> Options {
        let limits = self.config.limits;
        let timeouts = self.config.timeouts;
        let heartbeat = Duration::from_micros(timeouts.tick);

        Options {
            ids: MemberIds { cluster: CLUSTER_ID, member: id, incarnation: id.0 },
            peer_urls: member_row(id).peer_urls,
            auto_repair: true,
            timing: TimingOptions::default()
                .with_timeouts(heartbeat, heartbeat * timeouts.election_ticks),
            storage: self.storage_options(id),
            limits: LimitOptions {
                requests_max: 256,
                uncommitted_bytes_max: limits.uncommitted_bytes,
                unapplied_bytes_max: limits.unapplied_bytes,
                tail_bytes_max: limits.log_in_memory_bytes,
                ..LimitOptions::default()
            },
            replication: ReplicationOptions {
                append_bytes_max: limits.append_message_bytes,
                window_bytes: limits.in_flight_bytes,
                transfer_chunk_bytes: limits.snapshot_chunk_bytes,
                // With so small a fanout, even a few learners form chains of relays.
                relay_fanout: if id.0.is_multiple_of(2) { 1 } else { 2 },
                relay_busy_entries: 2,
                relay_check_interval: Duration::from_secs(4),
                commit_mark_delay: Duration::from_secs(2),
                power_cut_wait: heartbeat * self.config.power_cut_ticks,
                stabilization: Duration::from_secs(2),
            },
            bugs: self.bugs,
            ..Options::default()
        }
    }

    fn storage_options(&self, id: NodeId) -> StorageOptions {
        let mut options = StorageOptions {
            flush_interval: Duration::from_micros(self.config.disk.flush_interval),
            wal_segment_bytes: self.config.limits.wal_segment_bytes,
            store: self.store_options(id),
            ..StorageOptions::default()
        };

        if let Some(quota_bytes) = self.config.quota_of(id) {
            options.quota_bytes = quota_bytes;
            options.lmdb.map_bytes_max = self.config.map_bytes_of(id);
            options.lmdb.headroom_bytes = 0;
        }
        options
    }

    pub fn store_options(&self, id: NodeId) -> store::Options {
        // With one page per transaction, crashes often fall in the middle of a flush.
        let has_tiny_flushes = match self.config.store.tiny_flushes {
            TinyFlushes::Never => false,
            TinyFlushes::OnAllNodes => true,
            TinyFlushes::OnEvenNodes => id.0.is_multiple_of(2),
        };
        store::Options {
            pending_bytes_max: self.config.limits.unflushed_bytes,
            flush_pages_max: if has_tiny_flushes { 1 } else { 64 },
            bugs: self.bugs,
        }
    }
}
