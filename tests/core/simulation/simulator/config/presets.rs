//! Configs for runs of the cluster simulator that exercise one feature each.
//!
//! Each field of `fault_intervals` is the mean virtual time between two faults of that kind, or
//! `None` for no such faults. Autopilot is the part of Solder that chooses which members are
//! voters.

use fastrand::Rng;

use super::{
    AutopilotConfig, Config, DiskConfig, FaultIntervals, Limits, NetworkConfig, StoreConfig,
    Timeouts, WorkloadConfig,
};
use crate::simulator::rng::RngExt;
use crate::simulator::scenarios::Scenario;
use crate::simulator::{MILLI, Micros, SECOND};

impl Config {
    /// A healthy cluster, whose clients together send about `ops_per_second` requests.
    pub fn fault_free(voters: u64, ops_per_second: u64, duration: Micros) -> Config {
        let clients = 4;
        let request_interval = SECOND * clients as u64 / ops_per_second;
        // The request itself takes about 10 ms of the interval.
        let think_time_mean = request_interval.saturating_sub(10 * MILLI);

        Config {
            voters,
            relay_learners: 0,
            nodes_behind_nat: 0,
            autopilot: None,
            timeouts: Timeouts::DEFAULT,
            limits: Limits::GENEROUS,
            quota_bytes: None,
            workload: WorkloadConfig {
                clients,
                // A client pauses for a uniformly random time between its requests.
                think_time_max: 2 * think_time_mean,
                client_timeout: 2 * SECOND,
                keys: 16,
                value_bytes_max: 0,
                watchers: 1,
                compaction_per_mille: 2,
            },
            network: NetworkConfig {
                delay_min: 200,
                delay_max: 2 * MILLI,
                ..NetworkConfig::healthy()
            },
            disk: DiskConfig::healthy(),
            store: StoreConfig::default(),
            clock_slowdown_percent_max: 0,
            delayed_turn_per_mille: 0,
            expects_handovers: false,
            fault_phase_duration: duration,
            fault_intervals: FaultIntervals::default(),
            targeted_fault_per_mille: 0,
            scenario: None,
            damages_majority: false,
            has_unrecorded_starts: false,
            power_cut_ticks: 0,
        }
    }

    /// Random faults in a cluster with so many learners that some get their entries from a relay:
    /// a member other than the leader.
    pub fn with_relays(seed: u64) -> Config {
        let rng = &mut Rng::with_seed(seed);
        let mut config = Config::random_mixed(rng);
        // With the learners that exist for autopilot, there are 3 to 5 learners in total.
        let spare_learners = config.autopilot.map_or(0, |autopilot| autopilot.spare_learners);
        config.voters = config.voters.min(3);
        config.relay_learners = rng.u64(3..=5) - spare_learners;
        config.store.use_lmdb = false;
        config.fault_phase_duration = rng.u64(10..20) * SECOND;

        // A learner only gets a relay if it keeps up with the leader.
        config.clock_slowdown_percent_max = config.clock_slowdown_percent_max.min(100);
        config.disk.sync_max = config.disk.sync_max.min(200 * MILLI);
        config.limits.in_flight_bytes = config.limits.in_flight_bytes.max(8_000);

        // Each election resets the relays.
        config.make_elections_rarer();
        config.with_power_cuts(seed)
    }

    /// A short run with a few kinds of fault, in which stores, WALs or both are damaged.
    pub fn with_damage(seed: u64) -> Config {
        let rng = &mut Rng::with_seed(seed);
        let mut config = Config::random_mixed(rng);
        config.convert_to_swarm(rng);
        config.voters = rng.pick(&[1, 2, 3, 3, 3, 3, 4, 5]);
        config.relay_learners = u64::from(config.voters == 1 || rng.one_in(5));
        config.autopilot = config.autopilot.filter(|_| rng.one_in(3));
        if config.voters == 1 && !rng.one_in(4) {
            // Only autopilot gives a damaged sole voter a successor.
            config.enable_autopilot(AutopilotConfig::for_one_voter());
        }
        config.damages_majority = rng.one_in(3);

        config.fault_phase_duration = rng.u64(4..9) * SECOND;
        config.workload.clients = 2;
        config.workload.watchers = 1;
        config.limits.wal_segment_bytes = 64 << 10;

        let faults = &mut config.fault_intervals;
        let interval = Some(rng.pick(&[1, 2, 3]) * SECOND);
        (faults.store_damage, faults.wal_damage) =
            rng.pick(&[(interval, None), (None, interval), (interval, interval)]);
        faults.failing_reads = rng.one_in(4).then_some(3 * SECOND);
        faults.membership_change = rng.one_in(3).then_some(SECOND);
        // These faults assume that no other node loses data.
        faults.rollback = None;
        faults.lost_disk = None;
        faults.overwrite_then_crash = faults.overwrite_then_crash.filter(|_| config.voters > 2);
        config.with_power_cuts(seed)
    }

    /// A short run of a small cluster, in which any storage fault may strike any number of nodes.
    pub fn with_bad_cards(seed: u64) -> Config {
        let rng = &mut Rng::with_seed(seed);
        let (voters, learners) =
            rng.pick(&[(1, 0), (1, 1), (1, 1), (1, 4), (2, 0), (2, 1), (3, 0), (3, 0), (3, 1)]);
        let mut config = Config::fault_free(voters, rng.pick(&[10, 30]), 5 * SECOND);
        config.relay_learners = learners;
        config.damages_majority = true;
        config.timeouts.election_ticks = 5;

        config.workload.watchers = 0;
        config.workload.client_timeout = 300 * MILLI;
        config.workload.compaction_per_mille = 60;
        config.network.delay_max = rng.pick(&[2, 30]) * MILLI;
        config.network.loss_per_mille = rng.pick(&[0, 0, 20]);
        config.network.notification_per_mille = 950;
        config.disk.flush_interval = rng.pick(&[300 * MILLI, 2 * SECOND, 10 * SECOND]);
        config.limits.log_in_memory_bytes = rng.pick(&[200, 50_000]);
        config.limits.snapshot_chunk_bytes = rng.pick(&[200, 16_000]);
        config.limits.wal_segment_bytes = 64 << 10;

        let lost_writes = Some(rng.pick(&[2, 2, 5]) * SECOND);
        let mut sometimes = |one_in, seconds| rng.one_in(one_in).then_some(seconds * SECOND);
        config.fault_intervals = FaultIntervals {
            lost_writes,
            store_damage: sometimes(4, 2),
            wal_damage: sometimes(4, 2),
            rollback: sometimes(4, 1),
            failing_sync: sometimes(8, 3),
            slow_disk: sometimes(8, 3),
            full_wal: sometimes(8, 3),
            full_database: sometimes(8, 3),
            lost_disk: sometimes(12, 3),
            crash: sometimes(4, 2),
            partition: sometimes(4, 2),
            leader_transfer: sometimes(8, 1),
            membership_change: sometimes(12, 1),
            ..FaultIntervals::default()
        };
        config.with_power_cuts(seed)
    }

    /// A short run in which members apply an entry wrongly, and may crash or lose messages.
    pub fn with_wrong_results(seed: u64) -> Config {
        let rng = &mut Rng::with_seed(seed);
        let (voters, learners) =
            rng.pick(&[(1, 1), (1, 2), (2, 0), (2, 1), (3, 0), (3, 0), (3, 1), (5, 0)]);
        let mut config = Config::fault_free(voters, 15, rng.u64(4..10) * SECOND);
        config.relay_learners = learners;
        config.damages_majority = rng.one_in(4);
        config.workload.compaction_per_mille = 30;
        config.fault_intervals.wrong_result = Some(2 * SECOND);
        if voters == 1 {
            config.enable_autopilot(AutopilotConfig::for_one_voter());
        }
        config.add_mild_faults(rng)
    }

    /// A short run in which reads of intact databases fail for a while.
    pub fn with_failing_reads(seed: u64) -> Config {
        let rng = &mut Rng::with_seed(seed);
        let mut config = Config::fault_free(rng.pick(&[1, 1, 2, 3]), 15, 8 * SECOND);
        config.damages_majority = true;
        config.fault_intervals.failing_reads = Some(3 * SECOND);
        config.add_mild_faults(rng)
    }

    /// One board whose LMDB file loses old versions of keys, so that it salvages itself.
    pub fn with_lost_history(seed: u64) -> Config {
        let rng = &mut Rng::with_seed(seed);
        let mut config = Config::fault_free(1, 15, 6 * SECOND);
        config.store.use_lmdb = true;
        config.workload.keys = 3;
        config.workload.compaction_per_mille = 0;
        config.fault_intervals.history_damage = Some(2 * SECOND);
        config.add_mild_faults(rng)
    }

    /// The data outgrows the voters' quotas and a learner's map, while an operator frees space.
    pub fn with_quotas(seed: u64) -> Config {
        let rng = &mut Rng::with_seed(seed);
        let mut config = Config::fault_free(rng.pick(&[1, 2, 3, 3]), 30, 12 * SECOND);
        config.relay_learners = rng.u64(..=1);
        config.quota_bytes = Some(rng.pick(&[120_000, 200_000]));
        config.limits.unflushed_bytes = 20_000;
        config.workload.keys = 4;
        config.workload.value_bytes_max = 9_000;
        config.workload.compaction_per_mille = 0;
        config.fault_intervals.full_database = rng.one_in(4).then_some(6 * SECOND);
        config.add_mild_faults(rng)
    }

    /// The only fault is that one disk at a time hangs.
    pub fn with_hung_disks(seed: u64) -> Config {
        let rng = &mut Rng::with_seed(seed);
        let mut config = Config::fault_free(rng.pick(&[3, 3, 5]), 10, 20 * SECOND);
        config.fault_intervals.hung_disk = Some(3 * SECOND);
        config.expects_handovers = true;
        config
    }

    /// Adds some of the faults that leave the cluster time to act.
    fn add_mild_faults(mut self, rng: &mut Rng) -> Config {
        self.delayed_turn_per_mille = rng.pick(&[0, 300]);
        self.network.loss_per_mille = rng.pick(&[0, 0, 20]);
        self.network.notification_per_mille = 1000;
        self.disk.flush_interval = rng.pick(&[200 * MILLI, 2 * SECOND]);
        self.limits.log_in_memory_bytes = rng.pick(&[3_000, 256_000]);

        let faults = &mut self.fault_intervals;
        faults.crash = rng.bool().then_some(3 * SECOND);
        faults.partition = rng.one_in(3).then_some(5 * SECOND);
        faults.leader_transfer = rng.one_in(4).then_some(3 * SECOND);
        self
    }

    /// Power cuts of all nodes, in which one disk drops its last writes (see `late_board`).
    pub fn with_late_boards(seed: u64) -> Config {
        let rng = &mut Rng::with_seed(seed);
        let mut config = Config::fault_free(rng.pick(&[3, 3, 3, 4, 5]), 10, 25 * SECOND);
        config.scenario = Some(Scenario::LateBoard);
        config.relay_learners = rng.u64(..=1);
        config.power_cut_ticks = 100;
        config.timeouts.election_ticks = rng.pick(&[5, 10]);
        config.network.delay_max = rng.pick(&[2, 30]) * MILLI;
        config.network.loss_per_mille = rng.pick(&[0, 0, 20]);
        config
    }

    /// Reduces the lost and very late messages, and the faults that replace the leader.
    fn make_elections_rarer(&mut self) {
        self.network.loss_per_mille /= 3;
        self.network.straggler_per_mille /= 3;

        let doubled = |interval: Option<Micros>| interval.map(|interval| 2 * interval);
        let intervals = &mut self.fault_intervals;
        intervals.partition = doubled(intervals.partition);
        intervals.crash = doubled(intervals.crash);
        intervals.leader_transfer = doubled(intervals.leader_transfer);
        intervals.overwrite_then_crash = doubled(intervals.overwrite_then_crash);
    }

    /// A cluster with autopilot and a few faults, in which some nodes cannot reach each other.
    pub fn with_nat(seed: u64) -> Config {
        let rng = &mut Rng::with_seed(seed);
        let voters = rng.pick(&[1, 3, 3, 5]);
        let ops_per_second = 5;
        let mut config = Config::fault_free(voters, ops_per_second, 40 * SECOND);

        let spare_learners = rng.u64(2..=3);
        config.nodes_behind_nat = rng.usize(2..=3);
        config.enable_autopilot(AutopilotConfig { spare_learners, ..AutopilotConfig::random(rng) });

        config.fault_intervals.partition = rng.bool().then_some(12 * SECOND);
        config.fault_intervals.crash = rng.bool().then_some(12 * SECOND);
        config.fault_intervals.leader_transfer = rng.bool().then_some(12 * SECOND);
        config
    }

    /// A short run in which nodes often start on a full disk, and later lose their connections.
    pub fn with_full_starts(seed: u64) -> Config {
        let rng = &mut Rng::with_seed(seed);
        let (voters, learners) = rng.pick(&[(1, 1), (2, 0), (3, 0), (3, 0)]);
        let mut config = Config::fault_free(voters, 10, 10 * SECOND);
        config.relay_learners = learners;
        config.has_unrecorded_starts = true;

        let faults = &mut config.fault_intervals;
        faults.full_database = Some(2 * SECOND);
        faults.crash = Some(2 * SECOND);
        faults.connection_reset = Some(SECOND);
        faults.rollback = (voters > 2 && rng.bool()).then_some(SECOND);
        config
    }

    /// The only fault is that a changing minority of the nodes has full disks.
    pub fn with_full_minority(voters: u64) -> Config {
        let ops_per_second = 50;
        let mut config = Config::fault_free(voters, ops_per_second, 90 * SECOND);
        config.fault_intervals.full_minority = Some(15 * SECOND);

        // A node whose disk stays full for long falls so far behind that it needs a snapshot.
        config.workload.value_bytes_max = 2_000;
        config.limits.log_in_memory_bytes = 64_000;
        config
    }
}

impl AutopilotConfig {
    fn for_one_voter() -> AutopilotConfig {
        AutopilotConfig {
            voters_max: 1,
            spare_learners: 0,
            replace_after: 10 * SECOND,
            is_forming: false,
        }
    }
}
