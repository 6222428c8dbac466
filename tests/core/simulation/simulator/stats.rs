//! Counts what happened in a run, so that tests can check that the runs cover enough.
//!
//! A run is one simulation of a cluster under random faults. `faults::Fault` describes each kind of
//! fault. Autopilot is the part of Solder that chooses which members are voters.

use super::Micros;

/// Defines [`Stats`] with the given counters, and a method that adds them up.
macro_rules! define_stats {
    ($($(#[$doc:meta])* $counter:ident,)*) => {
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
        pub struct Stats {
            $($(#[$doc])* pub $counter: u64,)*
            /// The longest time between two acknowledged puts in the fault phase.
            pub longest_write_gap: Micros,
        }

        impl Stats {
            pub fn add(&mut self, other: &Stats) {
                $(self.$counter += other.$counter;)*
                self.longest_write_gap = self.longest_write_gap.max(other.longest_write_gap);
            }
        }
    };
}

define_stats! {
    /// The length of the run, in microseconds.
    simulated_time,
    /// Events taken from the queue.
    events,
    /// Requests that clients sent.
    calls,
    /// Requests for which a client received a response.
    acknowledged_calls,

    // Raft and the store.
    committed_entries,
    elections,
    /// Times that an engine has planned to sleep through ticks.
    idle_sleeps,
    snapshots_started,
    snapshots_finished,
    /// Times that the store stopped between two parts of a large command.
    partial_applies,
    /// Nodes whose log conflicted with a new leader's log. Counted only with targeted faults.
    divergent_logs,
    /// Entries that a learner received from a member other than the leader.
    entries_relayed,
    entries_relayed_by_learners,
    /// Requests by a learner to get its entries from the leader again.
    fallbacks_from_relay_to_leader,

    // Crashes.
    crashes,
    crashes_during_wal_write,
    crashes_during_snapshot,
    crashes_during_partial_apply,
    /// Restarts that found a partly written batch at the end of the WAL.
    torn_wal_batches,
    /// Times that `Fault::OverwriteThenCrash` began.
    slow_leaders_isolated,

    // Network and timing faults.
    partitions,
    pauses,
    connection_resets,
    /// New connections that were reported to a node that had no leader.
    connections_without_leader,
    /// Changes of the cluster's timeouts.
    timeout_updates,
    /// Faults aimed at a new leader or at a node with a divergent log.
    targeted_faults,

    // Storage faults.
    disks_lost,
    wal_disks_filled,
    /// Disks filled by `Fault::FullMinority`.
    minority_disks_filled,
    /// Appends that a node with a full disk had to write although a quorum had free space.
    appends_to_full_disks,
    /// Leadership transfers by a leader that was out of space.
    handovers_by_full_leaders,
    /// Times that a node's storage was replaced with an older backup.
    rollbacks,
    /// Power cuts of all nodes in `Scenario::LateBoard`.
    late_boots,
    rollbacks_detected,
    /// Starts that a full disk could not record.
    unrecorded_starts,

    // Damaged stores and WALs.
    damage_injected,
    damage_at_rest,
    damage_during_repair,
    damage_during_snapshot,
    damage_during_election,
    damage_during_membership_change,
    crashes_during_repair,
    /// Starts with a store that could not be opened, or that ended before the WAL began.
    unreadable_stores,
    outdated_stores,
    stores_repaired,
    /// Those of `stores_repaired` that ended while the intact voters were no quorum.
    repairs_without_intact_quorum,
    /// Starts with WAL damage that had lost nothing, or that may have lost data.
    covered_wal_damage,
    wal_losses,
    wal_losses_repaired,
    /// Times that a running node found WAL damage.
    wals_retired,
    /// A caretaker is a leader without a usable store.
    handovers_by_caretakers,
    promotions_by_caretakers,
    /// Votes by one of two voters while it was rolled back.
    votes_for_partners,
    /// See `damage_checks`.
    responses_withheld,
    stuck_runs,

    // The engine's policies (see `policy_checks`).
    /// Members that stopped after a failed write, and members that exited after their removal.
    halts,
    evictions,
    /// Leaders whose disk hung for long enough that they had to resign.
    hung_leaders,
    /// Damaged stores that a recheck has brought back, and those of them that it has salvaged.
    stores_resumed,
    stores_salvaged,
    damaged_databases_freed,
    comparisons,
    /// Entries that a store has applied wrongly, and the chunks that such a store has sent.
    altered_entries,
    stores_outvoted,
    /// Runs that ended with a conflict between results.
    runs_in_conflict,
    alarms_raised,
    alarms_cleared,
    fresh_copies,
    leases_expired,
    tokens_revoked,
    /// Uses of a revoked token on a member that had yet to apply the revocation.
    lagging_token_uses,

    // Lost writes (see `fork_checks`).
    wal_tails_lost,
    wals_salvaged,
    /// Runs that ended with a conflict between histories, and runs that ended with a leader.
    runs_with_conflict,
    runs_with_leader,
    /// Times that a member gave up an entry without knowing that it was committed.
    unknown_commits_removed,

    // Changes that the operator or autopilot requested.
    leader_transfers,
    membership_changes,
    autopilot_changes,
    autopilot_demotions,
    /// Demotions of a voter that had no connection to another voter.
    disconnected_voters_demoted,
}
