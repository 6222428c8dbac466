//! Derives the options of `replica` from the member's options.
//!
//! The replica measures time in *ticks* of one heartbeat interval. A *relay* is a member that
//! forwards the leader's entries to learners. A *transfer* sends a copy of the store to a member
//! that is too far behind to catch up from the Raft log.

use std::time::Duration;

use solder_base::types::{NodeId, scaled_timeout};
use solder_raft as raft;
use solder_replica as replica;

use crate::board::options::{Options, TimingOptions};

/// After this long without a write, the WAL gets a write that only records the commit index. The
/// interval is long because each write wears the SD card.
const COMMIT_MARK_DELAY: Duration = Duration::from_secs(60);

/// How long the voters wait for each other after a power cut. Boards that are switched on together
/// need different times to check their file systems and to join the network.
const POWER_CUT_WAIT: Duration = Duration::from_secs(60);

/// How many copies of each entry a small board on Wi-Fi can send. Two voters then reach 144
/// learners in two hops.
const RELAY_FANOUT: usize = 8;

/// Sending this many entries individually to 100 boards takes 4000 messages per tick, which is more
/// than Wi-Fi can carry.
const RELAY_BUSY_ENTRIES: u64 = 20;

/// How often the leader checks on a learner that is behind a relay. The check also keeps their
/// connection open. It would close after 30 s without a message.
const RELAY_CHECK_INTERVAL: Duration = Duration::from_secs(15);

/// The size limit for the entries in one Raft message.
const APPEND_BYTES_MAX: u64 = 256 << 10;

/// The unacknowledged bytes that may be on their way to one follower: four full messages.
const WINDOW_BYTES: u64 = 1 << 20;

/// The limit on concurrent transfers, each of which holds a chunk in memory.
const TRANSFERS_MAX: usize = 2;

/// The chunk size for transferring the store to another member. Each side holds one chunk in
/// memory.
pub(crate) const TRANSFER_CHUNK_BYTES: u64 = 256 << 10;

/// A stalled transfer is abandoned after this many election timeouts.
const TRANSFER_GIVE_UP_ELECTIONS: u64 = 60;

pub(crate) fn replica_options(
    options: &Options,
    timing: &TimingOptions,
    id: NodeId,
) -> replica::Options {
    let raft = raft_options(options, timing, id);
    let election_ticks = u64::from(raft.election_ticks);

    replica::Options {
        raft,
        mark_idle_ticks: timing.ticks(COMMIT_MARK_DELAY).into(),
        request_timeout_ticks: timing.ticks(timing.request_timeout).into(),
        requests_max: options.limits.requests_max,
        transfers_max: TRANSFERS_MAX,
        transfer_chunk_bytes: TRANSFER_CHUNK_BYTES,
        transfer_resend_ticks: election_ticks,
        transfer_give_up_ticks: election_ticks * TRANSFER_GIVE_UP_ELECTIONS,
    }
}

fn raft_options(options: &Options, timing: &TimingOptions, id: NodeId) -> raft::Options {
    raft::Options {
        id,
        election_ticks: timing.ticks(timing.election),
        heartbeat_ticks: 1,
        power_cut_ticks: timing.ticks(scaled_timeout(POWER_CUT_WAIT)),
        append_bytes_max: APPEND_BYTES_MAX,
        window_bytes: WINDOW_BYTES,
        uncommitted_bytes_max: options.limits.uncommitted_bytes_max,
        tail_bytes_max: options.limits.tail_bytes_max,
        lag_bytes_max: options.limits.uncommitted_bytes_max,
        apply_bytes_max: options.limits.unapplied_bytes_max,
        reads_max: options.limits.requests_max,
        relay_fanout: RELAY_FANOUT,
        relay_check_ticks: timing.ticks(RELAY_CHECK_INTERVAL),
        relay_busy_entries: RELAY_BUSY_ENTRIES,
        auto_repair: options.recovery.auto_repair,
        bugs: options.bugs,
    }
}
