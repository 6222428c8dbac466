//! The limits that all boards share, each with its reason. Limits that can differ between boards
//! are options of their modules.
//!
//! The number of keys that one entry deletes is unlimited. A range delete or lease revocation
//! writes a tombstone for every affected key, in one revision, and etcd's clients expect that to
//! work. Memory use stays bounded, because such an entry is applied in parts, each flushed before
//! the next (`store::partial_apply`). That takes as long as the disk needs, and later writes have
//! to wait.

/// The maximum length of a key or range end. LMDB's own limit depends on the page size, but a
/// cluster's limit must not. Longer keys are rejected with `Error::KeyTooLong`.
pub const KEY_BYTES_MAX: usize = 1024;

/// The maximum size of an encoded command at every feature level: the default of etcd's
/// `--max-request-bytes`.
pub const COMMAND_BYTES_MAX: usize = 1_572_864;

/// The maximum size of an encoded command from `Command::LARGE_LEVEL` on. etcd advises against
/// more. A larger command is rejected with `Error::RequestTooLarge` before it is proposed.
pub const LARGE_COMMAND_BYTES_MAX: usize = 10 << 20;

/// The memory overhead of a log entry: the struct, its queue slot and its record header. It counts
/// against all byte limits, so that empty entries are not free.
pub const ENTRY_OVERHEAD_BYTES: u64 = 96;

/// The maximum number of entries in a message to a peer. A 4 MiB frame could hold a million empty
/// entries, which would need 100 MB of memory. The receiver rejects a message with more entries and
/// closes the connection.
///
/// Correct senders stay far below this, because their byte limit includes `ENTRY_OVERHEAD_BYTES`
/// for each entry.
pub const APPEND_ENTRIES_MAX: usize = 65_536;

/// The maximum number of operations in one branch of a transaction at every feature level: the
/// default of etcd's `--max-txn-ops`.
pub const TXN_OPS_MAX: usize = 128;

/// The same limit from `Command::LARGE_LEVEL` on. Every member holds a whole transaction and its
/// results in memory, at a few hundred bytes per operation.
pub const LARGE_TXN_OPS_MAX: usize = 65_536;

/// The maximum nesting depth of transactions. etcd only limits the operations, but recursion needs
/// a bound. Each level uses at least one of its parent's 128 operations, and no real etcd client
/// comes near this depth.
pub const TXN_DEPTH_MAX: usize = 16;

/// The maximum number of leases. A board that catches up receives the whole lease table (24 bytes
/// per lease, 1.5 MiB in total), which must fit into one message. Further leases are rejected with
/// `Error::TooManyLeases`.
pub const LEASES_MAX: usize = 65_536;

/// The limit on alarms for ids that are not members, which etcd accepts too. Every board keeps each
/// alarm in memory and writes it in every flush. Further alarms are rejected with
/// `Error::TooManyAlarms`, unless they are for a member.
pub const ALARMS_MAX: usize = 1024;

/// The maximum encoded size of all users and roles, enough for about 2000 of them. They form a
/// single row, which every change rewrites. A board that catches up receives that row in the same
/// message as the leases.
pub const USERS_BYTES_MAX: usize = 256 << 10;

/// The longest lease, in seconds, as in etcd (about 285 years).
pub const LEASE_TTL_MAX_S: i64 = 9_000_000_000;

/// The longest election timeout, in milliseconds, as in etcd. A longer timeout delays the failover.
pub const ELECTION_MS_MAX: u32 = 50_000;

/// An election timeout must be at least this many heartbeat intervals, as in etcd, so that one or
/// two heartbeats may be lost.
pub const ELECTION_HEARTBEATS_MIN: u32 = 5;

/// The maximum number of voters under *autopilot*, where the leader chooses the voters. Nine voters
/// tolerate four failures. More would only make each write wait for more disks. etcd recommends
/// seven.
pub const VOTERS_MAX: u32 = 9;

/// The shortest time before an unreachable voter is replaced. A cut link must be detected first,
/// and a restarting board must have time to return.
pub const REPLACE_AFTER_S_MIN: u32 = 5;

/// The longest time before an unreachable voter is replaced: 30 days.
pub const REPLACE_AFTER_S_MAX: u32 = 30 * 86_400;

/// The maximum number of learners. The leader keeps a connection to each learner, and replicates to
/// all of them after an election.
pub const LEARNERS_MAX: u32 = 1000;

/// The default limit on learners when the autopilot chooses the voters.
pub const LEARNERS_WITH_AUTOPILOT: u32 = 100;

/// The maximum number of discovery tokens, under which the boards of a new cluster register to find
/// each other. A token with all its members takes at most 25 KB, so anonymous users can make a
/// public service store 25 MB. Further tokens are rejected until one expires.
pub const DISCOVERY_TOKENS_MAX: u64 = 1000;

/// The default lifetime of a discovery token, as with etcd's public service: boards that have not found
/// each other in a week never will.
pub const DISCOVERY_TTL_S: i64 = 7 * 24 * 3600;

/// The rate limit on a public discovery service. One address may create this many tokens in a
/// burst, and then one every `DISCOVERY_REFILL_S`. Over a token's lifetime, that adds up to a tenth
/// of `DISCOVERY_TOKENS_MAX`.
pub const DISCOVERY_BURST_MAX: u32 = 20;
pub const DISCOVERY_REFILL_S: u64 = 2 * 3600;

/// The largest cluster for a discovery token. More voters would not make it safer, but slow down
/// each write.
pub const DISCOVERY_SIZE_MAX: u8 = 9;

/// How many members may register beyond a token's size. Their position in the list tells them that
/// they came too late. Further registrations are rejected, to bound the size of a token.
pub const DISCOVERY_LATE_MAX: usize = 16;

/// The longest registration, `NAME=URL,...`: enough for a dozen URLs.
pub const DISCOVERY_VALUE_BYTES_MAX: usize = 1024;
