//! Derives the options of `replica` from the member's options.
//!
//! The replica measures time in *ticks* of one heartbeat interval.

use solder_raft as raft;
use solder_replica as replica;

use crate::options::{Options, TimingOptions};

/// The limit on concurrent transfers, each of which holds a chunk in memory.
const TRANSFERS_MAX: usize = 2;

/// A stalled transfer is abandoned after this many election timeouts.
const TRANSFER_GIVE_UP_ELECTIONS: u64 = 60;

pub(crate) fn replica_options(options: &Options, timing: &TimingOptions) -> replica::Options {
    let raft = raft_options(options, timing);
    let election_ticks = u64::from(raft.election_ticks);

    replica::Options {
        raft,
        mark_idle_ticks: timing.ticks(options.replication.commit_mark_delay).into(),
        request_timeout_ticks: timing.ticks(timing.request_timeout).into(),
        requests_max: options.limits.requests_max,
        transfers_max: TRANSFERS_MAX,
        transfer_chunk_bytes: options.replication.transfer_chunk_bytes,
        transfer_resend_ticks: election_ticks,
        transfer_give_up_ticks: election_ticks * TRANSFER_GIVE_UP_ELECTIONS,
    }
}

fn raft_options(options: &Options, timing: &TimingOptions) -> raft::Options {
    raft::Options {
        id: options.ids.member,
        election_ticks: timing.ticks(timing.election),
        heartbeat_ticks: 1,
        power_cut_ticks: timing.ticks(options.replication.power_cut_wait),
        append_bytes_max: options.replication.append_bytes_max,
        window_bytes: options.replication.window_bytes,
        uncommitted_bytes_max: options.limits.uncommitted_bytes_max,
        tail_bytes_max: options.limits.tail_bytes_max,
        lag_bytes_max: options.limits.uncommitted_bytes_max,
        apply_bytes_max: options.limits.unapplied_bytes_max,
        reads_max: options.limits.requests_max,
        relay_fanout: options.replication.relay_fanout,
        relay_check_ticks: timing.ticks(options.replication.relay_check_interval),
        relay_busy_entries: options.replication.relay_busy_entries,
        auto_repair: options.auto_repair,
        bugs: options.bugs,
    }
}
