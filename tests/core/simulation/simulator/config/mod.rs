//! The parameters of a run: the cluster's size, the fault rates, the workload and Solder's limits.
//!
//! This file defines the parameters. [`random`] draws them from a seed, [`presets`] has configs for
//! specific features, and [`bugs`] has a config that is tuned for each deliberate bug.
//!
//! A run is one simulation of a cluster. Faults are injected during its fault phase, and then the
//! cluster must recover. All times are virtual. A learner is a member that receives the log, but
//! does not vote. A deliberate bug is a wrong line in Solder's code that a test can switch on.

mod bugs;
mod presets;
mod random;

use solder_base::types::{Membership, NodeId};

use super::scenarios::Scenario;
use super::{MILLI, Micros, SECOND};

#[derive(Clone, Debug)]
pub struct Config {
    pub voters: u64,
    /// Initial learners that exist to test relaying, in which a learner gets its entries from a
    /// member other than the leader.
    pub relay_learners: u64,
    /// This many random nodes cannot reach each other.
    pub nodes_behind_nat: usize,
    /// If set, the cluster chooses its voters automatically.
    pub autopilot: Option<AutopilotConfig>,
    pub timeouts: Timeouts,
    pub limits: Limits,
    /// The quota of the second node. `quota_of` has the others.
    pub quota_bytes: Option<u64>,
    pub workload: WorkloadConfig,

    pub network: NetworkConfig,
    pub disk: DiskConfig,
    pub store: StoreConfig,
    /// Each node's clock is slow by a random percentage up to this value.
    pub clock_slowdown_percent_max: u64,
    /// How often an input waits for others, so that one turn of the engine handles several.
    pub delayed_turn_per_mille: u32,

    pub fault_phase_duration: Micros,
    pub fault_intervals: FaultIntervals,
    /// Whether damage may strike more than a minority of the voters at a time.
    pub damages_majority: bool,
    /// Whether a node with a full database fails to record its start, and a connection reset
    /// repeats the handshakes, by which the node judges its storage again.
    pub has_unrecorded_starts: bool,
    /// How long the voters wait for each other after a power cut. If this is 0, a node takes each
    /// crash for a crash of its process.
    pub power_cut_ticks: u32,
    /// How often a fault is aimed at a new leader, or at a node whose log conflicts with it.
    pub targeted_fault_per_mille: u32,
    /// A scripted sequence of faults, for a situation that is too rare to occur at random.
    pub scenario: Option<Scenario>,
    /// Nothing keeps a leader with a hung disk from handing over.
    pub expects_handovers: bool,
}

impl Config {
    /// Node IDs count up from 1, and the voters come first.
    pub fn initial_membership(&self) -> Membership {
        let spare_learners = self.autopilot.map_or(0, |autopilot| autopilot.spare_learners);
        let last_id = self.voters + self.relay_learners + spare_learners;

        let mut membership = Membership::from_voters((1..=self.voters).map(NodeId));
        membership.learners.extend((self.voters + 1..=last_id).map(NodeId));
        membership
    }

    pub fn injects_damage(&self) -> bool {
        let FaultIntervals {
            store_damage,
            wal_damage,
            failing_reads,
            history_damage,
            wrong_result,
            ..
        } = self.fault_intervals;
        store_damage.or(wal_damage).or(failing_reads).or(history_damage).or(wrong_result).is_some()
    }

    /// Whether only NAT keeps nodes apart.
    pub fn has_fixed_links(&self) -> bool {
        let FaultIntervals { partition, crash, .. } = self.fault_intervals;
        self.nodes_behind_nat > 0 && partition.or(crash).is_none()
    }

    /// The first node has a larger quota than the second, and a learner's is the smallest.
    pub fn quota_of(&self, id: NodeId) -> Option<u64> {
        let quota = self.quota_bytes?;
        Some(match id.0 {
            id if id > self.voters => quota / 3,
            1 if self.voters > 1 => 2 * quota,
            _ => quota,
        })
    }

    /// The size at which a node's database is full. The data fills only that of a learner.
    pub fn map_bytes_of(&self, id: NodeId) -> u64 {
        self.quota_of(id).filter(|_| id.0 > self.voters).map_or(u64::MAX, |quota| 2 * quota)
    }

    /// Whether a quorum may lose synced writes (see `fork_checks`).
    pub fn may_fork(&self) -> bool {
        self.fault_intervals.lost_writes.is_some()
    }

    /// In one seed of four, the nodes know that their crashes are power cuts. The wait is short, so
    /// that it often ends before a node is back.
    fn with_power_cuts(self, seed: u64) -> Config {
        Config { power_cut_ticks: if seed % 4 == 3 { 30 } else { 0 }, ..self }
    }

    fn enable_autopilot(&mut self, autopilot: AutopilotConfig) {
        self.autopilot = Some(autopilot);
        self.voters = self.voters.min(5);
        // With few bytes in flight, a learner never catches up while clients write.
        self.limits.in_flight_bytes = 256_000;
    }
}

#[derive(Clone, Copy, Debug)]
pub struct AutopilotConfig {
    pub voters_max: usize,
    /// Initial learners that autopilot can promote.
    pub spare_learners: u64,
    /// How long a voter must be unreachable before autopilot replaces it.
    pub replace_after: Micros,
    /// The cluster is forming until all initial members have served.
    pub is_forming: bool,
}

impl AutopilotConfig {
    /// Autopilot keeps the number of voters odd, and within the limit.
    pub fn allows_voter_count(&self, count: usize) -> bool {
        count % 2 == 1 && count <= self.voters_max
    }
}

/// Cluster-wide timeouts, which can change during a run.
#[derive(Clone, Copy, Debug)]
pub struct Timeouts {
    pub tick: Micros,
    pub election_ticks: u32,
}

impl Timeouts {
    /// etcd's defaults.
    const DEFAULT: Timeouts = Timeouts { tick: 100 * MILLI, election_ticks: 10 };
}

/// Size limits in Solder's code. Random configs make them tiny, so that a short run reaches them.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// The entries in one Append message.
    pub append_message_bytes: u64,
    /// The unacknowledged entries in flight to one follower.
    pub in_flight_bytes: u64,
    /// The entries that a leader has appended, but not committed.
    pub uncommitted_bytes: u64,
    /// The log that Raft keeps in memory. A follower that lags further needs a snapshot.
    pub log_in_memory_bytes: u64,
    /// The committed entries that Raft has passed to the store, and that are not applied yet.
    pub unapplied_bytes: u64,
    pub snapshot_chunk_bytes: u64,
    /// The changes that the store holds in memory until it flushes them to the database.
    pub unflushed_bytes: u64,
    pub wal_segment_bytes: u32,
}

impl Limits {
    /// Limits that the workload rarely reaches.
    const GENEROUS: Limits = Limits {
        append_message_bytes: 64_000,
        in_flight_bytes: 256_000,
        uncommitted_bytes: 1 << 20,
        log_in_memory_bytes: 256_000,
        unapplied_bytes: 1 << 20,
        snapshot_chunk_bytes: 64_000,
        unflushed_bytes: 1 << 20,
        wal_segment_bytes: 256 << 10,
    };
}

#[derive(Clone, Debug)]
pub struct WorkloadConfig {
    pub clients: usize,
    /// The longest pause between a response and the client's next request.
    pub think_time_max: Micros,
    /// After this time without a response, a client gives up and sends its next request.
    pub client_timeout: Micros,
    /// The number of distinct keys. With fewer keys, more requests conflict.
    pub keys: u64,
    /// Large values matter because a crash can only tear a WAL batch that spans several sectors.
    pub value_bytes_max: usize,
    pub watchers: usize,
    /// How many of 1000 client requests are compactions.
    pub compaction_per_mille: u32,
}

#[derive(Clone, Debug)]
pub struct NetworkConfig {
    pub loss_per_mille: u32,
    pub duplicate_per_mille: u32,
    pub delay_min: Micros,
    pub delay_max: Micros,
    /// Stragglers are delayed by up to three more seconds, which is longer than an election.
    pub straggler_per_mille: u32,
    /// How often a node is notified when a connection to a peer opens or closes.
    pub notification_per_mille: u32,
    /// Whether nodes exchange handshakes. Without them, a leader assumes that a restarted follower
    /// still has the same log.
    pub handshakes: bool,
}

impl NetworkConfig {
    pub fn healthy() -> NetworkConfig {
        NetworkConfig {
            loss_per_mille: 0,
            duplicate_per_mille: 0,
            delay_min: 100,
            delay_max: 5 * MILLI,
            straggler_per_mille: 0,
            notification_per_mille: 0,
            handshakes: true,
        }
    }
}

/// How long storage operations take.
#[derive(Clone, Debug)]
pub struct DiskConfig {
    /// A WAL sync takes a random time from `sync_min` to `sync_max`.
    pub sync_min: Micros,
    pub sync_max: Micros,
    /// The longest extra delay of a sync during `Fault::SlowDisk`.
    pub stall_max: Micros,
    /// The longest delay before the store runs its next job, such as applying entries.
    pub store_job_delay_max: Micros,
    /// How long the store keeps changes in memory before it writes them to the database.
    pub flush_interval: Micros,
    /// The longest delay between two steps of such a flush.
    pub flush_step_delay_max: Micros,
    /// The longest delay until the engine gets the report of a job.
    pub completion_delay_max: Micros,
}

impl DiskConfig {
    /// The latencies of a working SD card.
    pub fn healthy() -> DiskConfig {
        DiskConfig {
            sync_min: MILLI,
            sync_max: 5 * MILLI,
            stall_max: SECOND,
            store_job_delay_max: 200,
            flush_interval: SECOND,
            flush_step_delay_max: 50 * MILLI,
            completion_delay_max: 100,
        }
    }
}

/// How each node's store writes to its database.
#[derive(Clone, Copy, Debug, Default)]
pub struct StoreConfig {
    /// Uses the real LMDB instead of an in-memory database.
    pub use_lmdb: bool,
    pub tiny_flushes: TinyFlushes,
}

/// Which nodes write only one page per database transaction. Their crashes often fall between two
/// transactions of a flush.
#[derive(Clone, Copy, Debug, Default)]
pub enum TinyFlushes {
    #[default]
    Never,
    OnAllNodes,
    OnEvenNodes,
}

/// The mean time between two faults of each kind. `None` disables the fault. The kinds are
/// described in [`Fault`](super::faults::Fault).
#[derive(Clone, Debug, Default)]
pub struct FaultIntervals {
    pub partition: Option<Micros>,
    pub crash: Option<Micros>,
    pub pause: Option<Micros>,
    pub slow_disk: Option<Micros>,
    pub full_wal: Option<Micros>,
    pub failing_sync: Option<Micros>,
    pub full_database: Option<Micros>,
    pub lost_disk: Option<Micros>,
    pub membership_change: Option<Micros>,
    pub leader_transfer: Option<Micros>,
    pub overwrite_then_crash: Option<Micros>,
    pub connection_reset: Option<Micros>,
    pub timeout_change: Option<Micros>,
    pub rollback: Option<Micros>,
    pub full_minority: Option<Micros>,
    pub store_damage: Option<Micros>,
    pub wal_damage: Option<Micros>,
    pub lost_writes: Option<Micros>,
    pub read_only_disk: Option<Micros>,
    pub hung_disk: Option<Micros>,
    pub failing_reads: Option<Micros>,
    pub history_damage: Option<Micros>,
    pub wrong_result: Option<Micros>,
}
