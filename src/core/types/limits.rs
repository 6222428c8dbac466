//! Every limit that all boards share, with its reason. Limits that differ between boards are options of their modules.
//!
//! There is no limit for the number of keys that one entry deletes. A delete of a range, or the end of a lease, makes a tombstone
//! for every key that it reaches, in one revision. etcd's clients expect that to work, so it is not refused. It does not fill the
//! memory either: such an entry is applied in parts, each flushed before the next (`store::unfinished`). That takes as long as
//! the card needs, and later writes wait for it.

/// The longest key and range end. What LMDB could accept depends on the page size, but what a cluster accepts must not. Longer
/// ones are refused with `Error::KeyTooLong`.
pub const KEY_BYTES_MAX: usize = 1024;

/// The largest encoded command: the default of etcd's `--max-request-bytes`. A larger one is refused with
/// `Error::RequestTooLarge` before it is proposed.
pub const COMMAND_BYTES_MAX: usize = 1_572_864;

/// The memory of a log entry besides its payload: the struct, its queue slot, its record header. It counts in all limits in
/// bytes, so that empty entries are not free.
pub const ENTRY_OVERHEAD_BYTES: u64 = 96;

/// The most entries in a message to a member: a frame of 4 MiB could contain a million empty ones, which would need 100 MB of
/// memory. Members limit their messages by bytes, where each entry counts with its overhead (`ENTRY_OVERHEAD_BYTES`), so they
/// send far fewer. A message with more entries is not read, and its connection ends.
pub const APPEND_ENTRIES_MAX: usize = 65_536;

/// The most operations in one branch of a transaction: the default of etcd's `--max-txn-ops`.
pub const TXN_OPS_MAX: usize = 128;

/// The deepest nesting of transactions. etcd only limits the operations, but recursion needs a limit. Each level takes at least
/// one of its parent's 128 operations, so no real transaction of etcd's clients comes near it.
pub const TXN_DEPTH_MAX: usize = 16;

/// The most leases at a time. A board that catches up gets the table of leases in one piece (24 bytes each, 1.5 MiB in all),
/// which must fit into a message. Further ones are refused with `Error::TooManyLeases`.
pub const LEASES_MAX: usize = 65_536;

/// The most alarms with ids that are no members. etcd accepts them like those of members. Each is in the memory and in every
/// flush of every board. Further ones are refused with `Error::TooManyAlarms`; a member's own alarm never is.
pub const ALARMS_MAX: usize = 1024;

/// The most bytes of all users and roles together: about 2000 of them. They are one row, which each change writes anew, and which a
/// board that catches up gets in the same message as the leases.
pub const USERS_BYTES_MAX: usize = 256 << 10;

/// The longest lease, in seconds, as in etcd (about 285 years).
pub const LEASE_TTL_MAX_S: i64 = 9_000_000_000;

/// The longest election timeout, in milliseconds, as in etcd. It delays the reaction to a failed leader.
pub const ELECTION_MS_MAX: u32 = 50_000;

/// An election timeout must be at least this many heartbeat intervals, as in etcd, so that one or two heartbeats may be lost.
pub const HEARTBEATS_AN_ELECTION: u32 = 5;

/// The most voters that a cluster chooses by itself. With nine, four may fail. More would only make each write wait for more
/// disks. etcd recommends seven.
pub const VOTERS_MAX: u32 = 9;

/// The shortest time before an unreachable voter is replaced. A cut link must be detected first, and a restarting board must have
/// time to return.
pub const REPLACE_AFTER_S_MIN: u32 = 5;

/// The longest time before an unreachable voter is replaced: 30 days.
pub const REPLACE_AFTER_S_MAX: u32 = 30 * 86_400;

/// The most learners in a cluster: the leader keeps a connection to each, and feeds all of them after an election.
pub const LEARNERS_MAX: u32 = 1000;

/// The limit of learners if the cluster chooses its voters and no limit is set.
pub const LEARNERS_WITH_AUTOPILOT: u32 = 100;
/// The most discovery tokens at a time. A token with all its members has at most 25 KB, so strangers can make a public service
/// store 25 MB. Further ones are refused until one has expired.
pub const DISCOVERY_TOKENS_MAX: u64 = 1000;

/// The lifetime of a discovery token, as with etcd's public service: boards that have not found each other in a week never will.
pub const DISCOVERY_TTL_S: i64 = 7 * 24 * 3600;

/// On a service that strangers may use: the most tokens that one address can create at once. After that it may create one in each
/// `DISCOVERY_STRANGER_EVERY_S`. During the lifetime of a token, that is a tenth of all tokens that can exist.
pub const DISCOVERY_STRANGER_TOKENS_MAX: u32 = 20;
pub const DISCOVERY_STRANGER_EVERY_S: u64 = 2 * 3600;

/// The largest cluster for a discovery token. More voters would not make it safer, but slow down each write.
pub const DISCOVERY_SIZE_MAX: u8 = 9;

/// The most members that can register beyond a token's size. Their place tells them that they came too late. Further ones are
/// refused, so that the size of a token is limited.
pub const DISCOVERY_LATE_MAX: usize = 16;

/// The longest registration, `NAME=URL,...`: enough for a dozen URLs.
pub const DISCOVERY_VALUE_BYTES_MAX: usize = 1024;
