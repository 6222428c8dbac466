//! Configs for the cluster simulator that are tuned to expose one deliberate bug each. A deliberate
//! bug is a wrong line in Solder's code that a test switches on, to prove that the simulator finds
//! it.
//!
//! Some bugs only cause harm when several conditions coincide, which is too rare in random configs
//! for a quick test. Each function here changes a random config to make those conditions likely.
//! Its comment describes the situation that exposes the bug.
//!
//! Each field of `fault_intervals` is the mean virtual time between two faults of that kind. A
//! `Scenario` is a scripted sequence of faults. A rollback restores a node's storage from a backup.

use fastrand::Rng;
use solder_base::types::Bug;

use super::{AutopilotConfig, Config, DiskConfig, FaultIntervals, Limits, NetworkConfig};
use crate::simulator::autopilot::VIEW_AGE_MAX;
use crate::simulator::scenarios::Scenario;
use crate::simulator::{MILLI, SECOND};

impl Config {
    pub fn tuned_for_bug(bug: Bug, seed: u64) -> Config {
        if let Some(preset) = preset_for_policy_bug(bug) {
            return preset(seed);
        }

        let mut config = Config::random_mixed(&mut Rng::with_seed(seed));
        config.fault_intervals.rollback = None;
        config.autopilot = None;

        match bug {
            Bug::CommitOlderTerm => tune_for_figure_eight(&mut config),
            Bug::PersistedByIndexAlone => tune_for_overwrite_during_sync(&mut config),
            Bug::ReadByEarlierRound => tune_for_paused_leader(&mut config),
            Bug::StaleReadAfterElection => tune_for_reads_at_new_leader(&mut config),
            Bug::VoteNotSynced => tune_for_crash_after_vote(&mut config),
            Bug::TornBatchAccepted | Bug::BatchesShareBlock => tune_for_torn_writes(&mut config),
            Bug::TruncatedSuffixKept => tune_for_crash_after_truncation(&mut config),
            Bug::CompactPastTransfer => tune_for_compaction_during_snapshot(&mut config),
            Bug::DemoteReachableVoter => tune_for_voter_replacement(&mut config),
            Bug::RollbackIgnored => tune_for_election_after_rollback(&mut config),
            Bug::RelayUncommitted => tune_for_relay_in_minority(&mut config),
            Bug::CommitUnmatched => tune_for_rollback_to_divergent_log(&mut config),
            Bug::RepairingMemberVotes => tune_for_election_after_wal_loss(&mut config),
            // Random configs find the other bugs quickly.
            _ => {}
        }
        config
    }
}

/// The bugs in the engine need no tuning. The runs that exercise their policy find them.
fn preset_for_policy_bug(bug: Bug) -> Option<fn(u64) -> Config> {
    Some(match bug {
        Bug::ComparesOnlyOnce
        | Bug::DisputeNeverStops
        | Bug::OneWitnessOutvotes
        | Bug::ConflictForgotten => Config::with_wrong_results,
        Bug::RecheckNotRepeated => Config::with_failing_reads,
        Bug::NoSuccessor => Config::with_damage,
        Bug::QuotaIgnored | Bug::FullMapNeverCopied => Config::with_quotas,
        Bug::HungDiskIgnored => Config::with_hung_disks,
        Bug::PromotesUntested => Config::with_nat,
        Bug::DiskAlarmStays | Bug::RevocationSavedLate => Config::random,
        _ => return None,
    })
}

/// Resets the cluster to three voters with healthy clocks, disks and network, and no faults.
fn reset_to_healthy(config: &mut Config) {
    config.voters = 3;
    config.clock_slowdown_percent_max = 0;
    config.network = NetworkConfig::healthy();
    config.disk = DiskConfig::healthy();
    config.fault_intervals = FaultIntervals::default();
}

fn use_busy_clients(config: &mut Config, clients: usize) {
    config.workload.clients = clients;
    config.workload.think_time_max = 20 * MILLI;
}

/// A leader crashes after it has replicated an entry of an older term, but none of the current
/// term.
fn tune_for_figure_eight(config: &mut Config) {
    reset_to_healthy(config);
    use_busy_clients(config, 6);
    config.scenario = Some(Scenario::FigureEight);
    config.workload.client_timeout = 300 * MILLI;
    // Followers usually learn of a crash from the closed connection, and elect without delay.
    config.network.notification_per_mille = 950;

    // Entries are replicated slowly and one at a time, so a crash can fall between two entries.
    config.limits.append_message_bytes = 1;
    config.limits.in_flight_bytes = 1;
    config.network.delay_min = 30 * MILLI;
    config.network.delay_max = 120 * MILLI;
}

/// A leader is isolated during a WAL sync, and the next leader overwrites the entries before the
/// sync has finished.
fn tune_for_overwrite_during_sync(config: &mut Config) {
    reset_to_healthy(config);
    use_busy_clients(config, 6);
    config.limits = Limits::GENEROUS;
    config.workload.value_bytes_max = 0;
    config.network.duplicate_per_mille = 400;
    config.disk.stall_max = 3 * SECOND;
    // This fault isolates the leader and slows its disk, and later crashes all nodes.
    config.fault_intervals.overwrite_then_crash = Some(2 * SECOND);
}

/// A leader is paused with pending reads, while a new leader commits writes to the same key.
fn tune_for_paused_leader(config: &mut Config) {
    reset_to_healthy(config);
    use_busy_clients(config, 8);
    config.scenario = Some(Scenario::PausedLeader);
    config.limits = Limits::GENEROUS;
    config.workload.client_timeout = 2 * SECOND;
    config.workload.keys = 1;
    config.network.delay_min = 5 * MILLI;
    config.network.delay_max = 10 * MILLI;
}

/// The leader changes constantly, while clients write and read one key.
fn tune_for_reads_at_new_leader(config: &mut Config) {
    reset_to_healthy(config);
    use_busy_clients(config, 8);
    config.limits = Limits::GENEROUS;
    config.workload.keys = 1;
    config.network.delay_min = 5 * MILLI;
    config.network.delay_max = 50 * MILLI;
    config.fault_intervals.leader_transfer = Some(300 * MILLI);
}

/// A voter crashes between the vote requests of two candidates in the same term.
fn tune_for_crash_after_vote(config: &mut Config) {
    reset_to_healthy(config);
    config.disk.sync_max = 500 * MILLI;
    config.network.delay_max = 120 * MILLI;
    config.fault_intervals.crash = Some(400 * MILLI);
}

/// Nodes crash while they write WAL batches that span many sectors.
fn tune_for_torn_writes(config: &mut Config) {
    reset_to_healthy(config);
    use_busy_clients(config, 6);
    config.limits = Limits::GENEROUS;
    config.workload.value_bytes_max = 9_000;
    config.disk.sync_min = 20 * MILLI;
    config.disk.sync_max = 200 * MILLI;
    config.fault_intervals.crash = Some(400 * MILLI);
}

/// An isolated leader appends entries, and crashes after the next leader has overwritten them.
fn tune_for_crash_after_truncation(config: &mut Config) {
    config.voters = 3;
    // Without handshakes, the leader assumes that a restarted follower still has the same log.
    config.network.handshakes = false;
    config.fault_intervals = FaultIntervals {
        partition: Some(SECOND),
        crash: Some(400 * MILLI),
        overwrite_then_crash: Some(4 * SECOND),
        ..FaultIntervals::default()
    };
}

/// Lagging nodes receive snapshots in many small chunks, while clients compact often.
fn tune_for_compaction_during_snapshot(config: &mut Config) {
    reset_to_healthy(config);
    use_busy_clients(config, 6);
    config.limits =
        Limits { log_in_memory_bytes: 500, snapshot_chunk_bytes: 200, ..Limits::GENEROUS };
    config.workload.keys = 6;
    config.workload.value_bytes_max = 2_000;
    config.workload.compaction_per_mille = 60;
    config.network.delay_max = 50 * MILLI;
    config.disk.flush_interval = 50 * MILLI;
    config.disk.flush_step_delay_max = 5 * MILLI;
    config.fault_intervals.partition = Some(SECOND);
    config.fault_intervals.crash = Some(2 * SECOND);
}

/// A voter is lost permanently, and a learner can replace it. Autopilot is the part of Solder that
/// makes such replacements.
fn tune_for_voter_replacement(config: &mut Config) {
    reset_to_healthy(config);
    config.fault_phase_duration = 40 * SECOND;
    config.fault_intervals.lost_disk = Some(4 * SECOND);
    config.enable_autopilot(AutopilotConfig {
        voters_max: 3,
        spare_learners: 1,
        // Longer than the leader's view of a voter can be out of date.
        replace_after: VIEW_AGE_MAX + SECOND,
        is_forming: false,
    });
}

/// A lagging node campaigns while another voter has lost entries that it had acknowledged.
fn tune_for_election_after_rollback(config: &mut Config) {
    reset_to_healthy(config);
    use_busy_clients(config, 6);
    config.scenario = Some(Scenario::RolledBackVoter);
    config.limits = Limits::GENEROUS;
    // A backup copies the database, which works only with the in-memory backend.
    config.store.use_lmdb = false;
    config.network.delay_max = MILLI;
}

/// A lagging node campaigns while another voter's WAL has lost entries that its database lacks.
fn tune_for_election_after_wal_loss(config: &mut Config) {
    reset_to_healthy(config);
    config.store.use_lmdb = false;
    config.disk.flush_interval = 10 * SECOND;
    config.fault_intervals.partition = Some(4 * SECOND);
    config.fault_intervals.wal_damage = Some(SECOND);
}

/// A leader and a follower that relays to learners are cut off from the quorum, with entries that
/// the next leader overwrites.
fn tune_for_relay_in_minority(config: &mut Config) {
    reset_to_healthy(config);
    use_busy_clients(config, 6);
    config.voters = 5;
    config.relay_learners = 4;
    config.limits = Limits::GENEROUS;
    config.workload.value_bytes_max = 0;
    config.fault_intervals.partition = Some(4 * SECOND);
}

/// An isolated leader builds a long divergent log. Its storage is backed up when it rejoins, and
/// rolled back while heartbeats are in flight.
fn tune_for_rollback_to_divergent_log(config: &mut Config) {
    reset_to_healthy(config);
    use_busy_clients(config, 6);
    config.limits =
        Limits { append_message_bytes: 300, in_flight_bytes: 1_000, ..Limits::GENEROUS };
    config.store.use_lmdb = false;
    config.workload.client_timeout = 300 * MILLI;
    config.workload.value_bytes_max = 0;
    config.network.delay_max = 120 * MILLI;
    // Aim a fault at every new leader, and at every node whose log conflicts with the leader's.
    config.targeted_fault_per_mille = 1000;
    config.fault_intervals.partition = Some(3 * SECOND);
    config.fault_intervals.rollback = Some(20 * SECOND);
}
