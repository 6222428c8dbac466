//! The options with which a simulated node runs Solder's store and replica (its Raft core).
//!
//! The size limits come from the run's random config. The fixed counts are much smaller than on a
//! real server, so that a run of a few seconds reaches them.

use solder_base::types::NodeId;
use solder_mvcc::store;
use solder_raft as raft;
use solder_replica as replica;

use crate::simulator::config::TinyFlushes;
use crate::simulator::simulation::Simulation;

impl Simulation {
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

    pub(super) fn replica_options(&self, id: NodeId) -> replica::Options {
        replica::Options {
            raft: self.raft_options(id),
            // The idle time after which the commit index is written to the WAL. It is far below the
            // real value, because a run lasts seconds instead of hours.
            mark_idle_ticks: 20,
            request_timeout_ticks: self.nodes[&id].timeouts.request_ticks,
            requests_max: 256,
            // A transfer sends a snapshot to a member, in chunks. The sender repeats a message that
            // gets no response, and gives up after a time without progress.
            transfers_max: 2,
            transfer_chunk_bytes: self.config.limits.snapshot_chunk_bytes,
            transfer_resend_ticks: 3,
            transfer_give_up_ticks: 50,
        }
    }

    fn raft_options(&self, id: NodeId) -> raft::Options {
        let limits = self.config.limits;
        raft::Options {
            id,
            election_ticks: self.nodes[&id].timeouts.election_ticks,
            heartbeat_ticks: 1,
            power_cut_ticks: self.config.power_cut_ticks,
            append_bytes_max: limits.append_message_bytes,
            window_bytes: limits.in_flight_bytes,
            uncommitted_bytes_max: limits.uncommitted_bytes,
            tail_bytes_max: limits.log_in_memory_bytes,
            lag_bytes_max: limits.log_in_memory_bytes,
            apply_bytes_max: limits.unapplied_bytes,
            reads_max: 64,
            // A relay is a member that forwards entries to this many learners, in place of the
            // leader. With so small a fanout, even a few learners form chains of relays.
            relay_fanout: if id.0.is_multiple_of(2) { 1 } else { 2 },
            // How often the leader asks a learner that has a relay for its position.
            relay_check_ticks: 40,
            // At this many commits per tick, a large cluster relays only once per tick.
            relay_busy_entries: 2,
            auto_repair: true,
            bugs: self.bugs,
        }
    }
}
