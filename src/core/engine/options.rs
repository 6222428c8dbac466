//! The options of the engine, grouped by topic.

use std::path::PathBuf;
use std::time::Duration;

use solder_base::types::{AutopilotChange, Bugs, CallTimeouts, ClusterId, NodeId, scaled_timeout};
use solder_mvcc::{lease, store};
use solder_replica::autopilot::STABILIZATION_TIME;
use solder_wal as wal;

/// As in etcd; two election timeouts are added.
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Clone, Debug, Default)]
pub struct Options {
    pub ids: MemberIds,
    pub peer_urls: Vec<String>,
    pub client_urls: Vec<String>,
    pub founding: FoundingOptions,
    pub advice: AdviceOptions,
    /// Damaged files are replaced without an operator.
    pub auto_repair: bool,
    /// The timeouts at startup. The cluster's settings override them.
    pub timing: TimingOptions,
    pub storage: StorageOptions,
    pub limits: LimitOptions,
    pub replication: ReplicationOptions,
    pub bugs: Bugs,
}

/// The numbers that identify a member to its peers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MemberIds {
    pub cluster: ClusterId,
    pub member: NodeId,
    /// The random ID of the member's data directory.
    pub incarnation: u64,
}

/// What a board that founds a cluster knows before the cluster has stored it.
#[derive(Clone, Copy, Debug, Default)]
pub struct FoundingOptions {
    /// The settings of autopilot. `None` means that operators choose the voters.
    pub autopilot: Option<AutopilotChange>,
    /// The number of boards that found the cluster together.
    pub size: Option<u32>,
    /// The Unix time of the founding, or 0.
    pub founded_s: u64,
}

/// What decides the commands in advice to operators.
#[derive(Clone, Debug, Default)]
pub struct AdviceOptions {
    pub data_dir: PathBuf,
    /// The server is the systemd service.
    pub is_service: bool,
    /// The board has started with TLS keys that it has generated.
    pub uses_board_keys: bool,
}

/// The timeouts of Raft and of requests.
#[derive(Clone, Copy, Debug)]
pub struct TimingOptions {
    /// The heartbeat interval, which is also the length of a tick.
    pub heartbeat: Duration,
    pub election: Duration,
    /// The heartbeat interval and election timeout of the board's *profile*, the defaults for its
    /// hardware. `None` if the operator has set either.
    pub profile_timeouts_ms: Option<(u32, u32)>,
    /// How long a request waits for its response. As in etcd, it is five seconds plus two election
    /// timeouts.
    pub request_timeout: Duration,
    /// Slower requests are logged.
    pub slow_request: Duration,
}

impl TimingOptions {
    pub fn calls(&self) -> CallTimeouts {
        CallTimeouts::new(self.election)
    }

    /// Replaces the heartbeat interval, the election timeout, and the request timeout that follows
    /// from it.
    pub fn with_timeouts(self, heartbeat: Duration, election: Duration) -> TimingOptions {
        let request_timeout = REQUEST_TIMEOUT + 2 * election;
        TimingOptions { heartbeat, election, request_timeout, ..self }
    }

    /// Heartbeat interval and election timeout.
    pub fn timeouts_ms(&self) -> (u32, u32) {
        let ms = |time: Duration| u32::try_from(time.as_millis()).unwrap_or(u32::MAX).max(1);
        (ms(self.heartbeat), ms(self.election))
    }

    /// Converts a duration to ticks, rounding up to at least one.
    pub fn ticks(&self, time: Duration) -> u32 {
        let ticks = time.as_nanos().div_ceil(self.heartbeat.as_nanos().max(1));
        u32::try_from(ticks).unwrap_or(u32::MAX).max(1)
    }
}

impl Default for TimingOptions {
    fn default() -> Self {
        let election = Duration::from_millis(1000);
        Self {
            heartbeat: Duration::from_millis(100),
            election,
            profile_timeouts_ms: None,
            request_timeout: REQUEST_TIMEOUT + 2 * election,
            slow_request: Duration::from_millis(100),
        }
    }
}

/// The settings of the WAL and the database.
#[derive(Clone, Debug)]
pub struct StorageOptions {
    /// The limit on used database pages plus *pending* changes, which are applied but still in
    /// memory. Above it, puts are rejected and the NOSPACE alarm is raised.
    pub quota_bytes: u64,
    pub auto_compaction: Option<AutoCompaction>,
    pub quota_recovery: QuotaRecovery,
    /// The longest time before pending changes are flushed to the database, so that the WAL can
    /// reuse its files.
    pub flush_interval: Duration,
    pub wal_segment_bytes: u32,
    pub store: store::Options,
    pub lmdb: store::LmdbOptions,
}

impl Default for StorageOptions {
    fn default() -> Self {
        Self {
            quota_bytes: 2 << 30,
            auto_compaction: None,
            quota_recovery: QuotaRecovery::Manual,
            flush_interval: Duration::from_secs(300),
            wal_segment_bytes: wal::Options::SEGMENT_BYTES,
            store: store::Options::default(),
            lmdb: store::LmdbOptions::default(),
        }
    }
}

/// How much history automatic compaction keeps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AutoCompaction {
    /// Keep this much history.
    Periodic(Duration),
    /// Keep this many revisions.
    Revisions(i64),
}

/// What this member does about a NOSPACE alarm that a quota has caused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QuotaRecovery {
    /// Nothing, as in etcd.
    Manual,
    /// Clears the alarm once the data fits.
    Disarm,
    /// Also discards the history before its retention has passed.
    CompactAndDisarm,
}

/// The limits that bound the member's memory use.
#[derive(Clone, Debug)]
pub struct LimitOptions {
    /// The maximum number of proposals and linearizable reads in progress, about 500 bytes each.
    /// Further requests fail with "too many requests".
    pub requests_max: usize,
    /// The maximum number of concurrent store queries. Each holds a slice of at most 64 KiB until
    /// it is consumed. Further queries wait, and fail with "too many requests" if the wait times
    /// out.
    pub queries_max: usize,
    /// The limit on uncommitted proposals. Above it, requests fail with "too many requests".
    pub uncommitted_bytes_max: u64,
    /// The limit on committed entries that are in memory and not yet applied.
    pub unapplied_bytes_max: u64,
    /// The limit on entries that are kept for peers that are slightly behind.
    pub tail_bytes_max: u64,
    /// The operator has raised `max-request-bytes` or `max-txn-ops` above its default.
    pub allows_large_commands: bool,
    /// Its `ttl_min_s` is ignored, because the election timeout determines the shortest TTL.
    pub lease: lease::Options,
}

impl Default for LimitOptions {
    fn default() -> Self {
        Self {
            requests_max: 4096,
            queries_max: 1024,
            uncommitted_bytes_max: 8 << 20,
            unapplied_bytes_max: 8 << 20,
            tail_bytes_max: 1 << 20,
            allows_large_commands: false,
            lease: lease::Options::default(),
        }
    }
}

/// Values that no operator sets. The simulator makes them small, so that a short run reaches them.
///
/// A *relay* is a member that forwards the leader's entries to learners. A *transfer* sends a copy
/// of the store to a member that is too far behind to catch up from the Raft log.
#[derive(Clone, Copy, Debug)]
pub struct ReplicationOptions {
    /// The size limit for the entries in one Raft message.
    pub append_bytes_max: u64,
    /// The unacknowledged bytes that may be on their way to one follower.
    pub window_bytes: u64,
    /// Each side of a transfer holds one chunk in memory.
    pub transfer_chunk_bytes: u64,
    /// How many learners get their entries from one member.
    pub relay_fanout: usize,
    /// With this many entries in a tick, a large cluster relays only once per tick.
    pub relay_busy_entries: u64,
    /// How often the leader checks on a learner that is behind a relay.
    pub relay_check_interval: Duration,
    /// After this long without a write, the WAL gets a write that only records the commit index.
    pub commit_mark_delay: Duration,
    /// How long the voters wait for each other after a power cut.
    pub power_cut_wait: Duration,
    /// How long a learner must be reachable and caught up before autopilot promotes it.
    pub stabilization: Duration,
}

impl Default for ReplicationOptions {
    fn default() -> Self {
        Self {
            append_bytes_max: 256 << 10,
            // Four full messages.
            window_bytes: 1 << 20,
            transfer_chunk_bytes: 256 << 10,
            // A small board on Wi-Fi can send this many copies of each entry. Two voters then reach
            // 144 learners in two hops.
            relay_fanout: 8,
            // Sending this many entries individually to 100 boards takes 4000 messages per tick,
            // which is more than Wi-Fi can carry.
            relay_busy_entries: 20,
            // The check also keeps their connection open, which closes after 30 s without a message.
            relay_check_interval: Duration::from_secs(15),
            // Each write wears the SD card.
            commit_mark_delay: Duration::from_secs(60),
            // Boards that are switched on together need different times to check their file systems
            // and to join the network.
            power_cut_wait: scaled_timeout(Duration::from_secs(60)),
            stabilization: scaled_timeout(STABILIZATION_TIME),
        }
    }
}
