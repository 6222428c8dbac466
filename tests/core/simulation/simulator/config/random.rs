//! Draws a random [`Config`] for one run of the cluster simulator. There are two kinds:
//!
//! - A **mixed** config enables about half of all kinds of fault, in a long run.
//! - A **swarm** config enables only a few kinds, at high rates, in a short run (Groce et al.,
//!   "Swarm Testing", 2012). This finds bugs that other faults would mask. For example, a restart
//!   after a storage backup makes the later rollback easy for Solder to detect.
//!
//! `FaultIntervals` has the mean virtual time between two faults of each kind, or `None` for no
//! such faults. `rng.pick` chooses one element, so a repeated element is more likely.

use fastrand::Rng;

use super::{
    AutopilotConfig, Config, DiskConfig, FaultIntervals, Limits, NetworkConfig, StoreConfig,
    Timeouts, TinyFlushes, WorkloadConfig,
};
use crate::simulator::rng::RngExt;
use crate::simulator::{MILLI, Micros, SECOND};

impl Config {
    /// Returns a swarm config for three seeds in four, and a mixed config for the others.
    pub fn random(seed: u64) -> Config {
        let rng = &mut Rng::with_seed(seed);
        let mut config = Config::random_mixed(rng);
        if !rng.one_in(4) {
            config.convert_to_swarm(rng);
        }
        config.with_power_cuts(seed)
    }

    pub(super) fn random_mixed(rng: &mut Rng) -> Config {
        let voters = rng.pick(&[1, 2, 3, 3, 3, 3, 3, 5, 5, 7]);
        let mut config = Config {
            voters,
            store: StoreConfig { use_lmdb: rng.one_in(10), ..StoreConfig::default() },
            fault_phase_duration: rng.u64(15..40) * SECOND,
            clock_slowdown_percent_max: rng.pick(&[0, 10, 100, 300]),
            network: NetworkConfig::random(rng),
            disk: DiskConfig::random(rng),
            fault_intervals: FaultIntervals::mixed(rng, voters),
            workload: WorkloadConfig::random(rng),
            limits: Limits::random(rng),
            delayed_turn_per_mille: rng.pick(&[0, 100, 700]),
            timeouts: Timeouts::DEFAULT,
            quota_bytes: None,
            expects_handovers: false,
            relay_learners: 0,
            nodes_behind_nat: 0,
            autopilot: None,
            targeted_fault_per_mille: 0,
            scenario: None,
            damages_majority: false,
            has_unrecorded_starts: false,
            power_cut_ticks: 0,
        };
        if rng.one_in(4) {
            config.enable_autopilot(AutopilotConfig::random(rng));
        }

        // A rollback restores a backup. It needs two intact voters, and an in-memory database.
        let rollback_interval = rng.pick(&[SECOND, 3 * SECOND]);
        if rng.bool() && voters > 2 && !config.store.use_lmdb {
            config.fault_intervals.enable_rollbacks(rollback_interval);
        }
        config.store.tiny_flushes = rng.pick(&[
            TinyFlushes::Never,
            TinyFlushes::Never,
            TinyFlushes::OnAllNodes,
            TinyFlushes::OnEvenNodes,
        ]);
        config
    }

    pub(super) fn convert_to_swarm(&mut self, rng: &mut Rng) {
        self.voters = self.voters.clamp(2, 5);
        self.store.use_lmdb = false;
        self.fault_phase_duration = rng.u64(6..14) * SECOND;
        // Targeted faults hit a new leader, or a node whose log conflicts with the leader's log.
        self.targeted_fault_per_mille = rng.pick(&[500, 1000, 1000]);
        self.fault_intervals = FaultIntervals::swarm(rng, self.voters);
        if !rng.one_in(4) {
            self.favor_leader_changes(rng);
        }
    }

    /// Makes a short run contain many elections, and many log conflicts.
    fn favor_leader_changes(&mut self, rng: &mut Rng) {
        // With lost messages or slow nodes, few elections would finish.
        self.network.loss_per_mille = 0;
        self.network.straggler_per_mille = 0;
        self.clock_slowdown_percent_max = 0;
        self.disk.sync_max = self.disk.sync_max.min(20 * MILLI);
        self.timeouts = Timeouts { election_ticks: 5, ..Timeouts::DEFAULT };

        // Long enough that messages are in flight when a fault occurs.
        self.network.delay_max = rng.pick(&[20, 50, 80]) * MILLI;

        // Clients that time out early leave more uncommitted entries at an isolated leader. With a
        // longer log in memory, Appends overwrite those entries instead of a snapshot.
        self.workload.client_timeout = 300 * MILLI;
        self.workload.think_time_max = self.workload.think_time_max.min(100 * MILLI);
        let ten_entries_bytes = 10 * self.workload.value_bytes_max as u64 + 3_000;
        self.limits.log_in_memory_bytes = self.limits.log_in_memory_bytes.max(ten_entries_bytes);
    }
}

impl FaultIntervals {
    /// Enables each kind with a probability of 1/2. One factor makes all kinds frequent or rare.
    fn mixed(rng: &mut Rng, voters: u64) -> FaultIntervals {
        let factor = rng.pick(&[1, 2, 4, 12]);
        FaultIntervals::from_base_intervals(voters, |base| rng.bool().then_some(base * factor))
    }

    /// Enables a few kinds at high rates, including at least one that changes the leader.
    fn swarm(rng: &mut Rng, voters: u64) -> FaultIntervals {
        let mut faults = FaultIntervals::from_base_intervals(voters, |base| {
            if rng.one_in(5) { Some(base / rng.pick(&[1, 2, 4])) } else { None }
        });

        let leader_fault = match rng.u32(..6) {
            0 => &mut faults.crash,
            1 => &mut faults.pause,
            2 => &mut faults.leader_transfer,
            // Partitions are the most likely to make logs diverge.
            _ => &mut faults.partition,
        };
        // Enable that kind, unless the draws above have enabled it already.
        leader_fault.get_or_insert(4 * SECOND);

        if voters > 2 && rng.bool() {
            faults.enable_rollbacks(rng.pick(&[SECOND, 10 * SECOND]));
        }
        faults
    }

    /// Calls `choose` with the base interval of each kind, to scale or disable it. Kinds that need
    /// more voters than the cluster has are always disabled.
    fn from_base_intervals(
        voters: u64,
        mut choose: impl FnMut(Micros) -> Option<Micros>,
    ) -> FaultIntervals {
        FaultIntervals {
            partition: choose(1_500 * MILLI).filter(|_| voters > 1),
            crash: choose(600 * MILLI),
            pause: choose(2 * SECOND),
            slow_disk: choose(4 * SECOND),
            full_wal: choose(6 * SECOND),
            failing_sync: choose(6 * SECOND),
            full_database: choose(6 * SECOND),
            lost_disk: choose(6 * SECOND).filter(|_| voters > 2),
            membership_change: choose(2 * SECOND),
            leader_transfer: choose(3 * SECOND).filter(|_| voters > 1),
            overwrite_then_crash: choose(8 * SECOND).filter(|_| voters > 2),
            connection_reset: choose(SECOND).filter(|_| voters > 1),
            timeout_change: choose(5 * SECOND),
            read_only_disk: choose(12 * SECOND),
            hung_disk: choose(8 * SECOND),
            ..FaultIntervals::default()
        }
    }

    /// Solder tolerates one voter that has lost entries. A new, empty voter would be a second, so
    /// rollbacks exclude membership changes.
    fn enable_rollbacks(&mut self, interval: Micros) {
        self.rollback = Some(interval);
        self.membership_change = None;
    }
}

impl AutopilotConfig {
    pub(super) fn random(rng: &mut Rng) -> AutopilotConfig {
        AutopilotConfig {
            voters_max: rng.pick(&[1, 3, 3, 4, 5, 5, 7]),
            spare_learners: rng.u64(..4),
            // Long enough for a leader to notice which nodes are reachable.
            replace_after: rng.pick(&[10, 12, 15]) * SECOND,
            is_forming: rng.one_in(4),
        }
    }
}

impl Timeouts {
    pub fn random(rng: &mut Rng) -> Timeouts {
        Timeouts { tick: rng.pick(&[50, 100, 200]) * MILLI, election_ticks: rng.pick(&[5, 10, 20]) }
    }
}

impl NetworkConfig {
    fn random(rng: &mut Rng) -> NetworkConfig {
        NetworkConfig {
            loss_per_mille: rng.pick(&[0, 10, 50, 150]),
            duplicate_per_mille: rng.pick(&[0, 10, 100, 400]),
            delay_min: 100,
            delay_max: rng.pick(&[1, 10, 50, 120]) * MILLI,
            straggler_per_mille: rng.pick(&[0, 0, 10, 100]),
            notification_per_mille: rng.pick(&[0, 500, 950]),
            handshakes: true,
        }
    }
}

impl DiskConfig {
    fn random(rng: &mut Rng) -> DiskConfig {
        DiskConfig {
            sync_min: 200,
            sync_max: rng.pick(&[2 * MILLI, 20 * MILLI, 200 * MILLI, SECOND]),
            store_job_delay_max: rng.pick(&[100, 2 * MILLI, 50 * MILLI]),
            flush_interval: rng.pick(&[50 * MILLI, 300 * MILLI, 2 * SECOND]),
            flush_step_delay_max: rng.pick(&[5 * MILLI, 100 * MILLI, SECOND]),
            completion_delay_max: rng.pick(&[0, MILLI, 100 * MILLI]),
            stall_max: rng.pick(&[SECOND, 5 * SECOND]),
        }
    }
}

impl WorkloadConfig {
    fn random(rng: &mut Rng) -> WorkloadConfig {
        WorkloadConfig {
            clients: rng.u64(2..7) as usize,
            think_time_max: rng.pick(&[20, 100, 400]) * MILLI,
            client_timeout: rng.pick(&[300 * MILLI, 2 * SECOND]),
            keys: rng.u64(1..7),
            value_bytes_max: rng.pick(&[0, 0, 2_000, 9_000]),
            watchers: rng.u64(1..4) as usize,
            compaction_per_mille: rng.pick(&[2, 20, 60]),
        }
    }
}

impl Limits {
    fn random(rng: &mut Rng) -> Limits {
        Limits {
            append_message_bytes: rng.pick(&[1, 300, 2_000, 64_000]),
            in_flight_bytes: rng.pick(&[1, 1_000, 8_000, 256_000]),
            uncommitted_bytes: rng.pick(&[2_000, 64_000]),
            log_in_memory_bytes: rng.pick(&[500, 3_000, 50_000]),
            unapplied_bytes: rng.pick(&[2_000, 64_000]),
            snapshot_chunk_bytes: rng.pick(&[200, 1_000, 16_000]),
            unflushed_bytes: rng.pick(&[4_000, 64_000]),
            wal_segment_bytes: rng.pick(&[64 << 10, 128 << 10]),
        }
    }
}
