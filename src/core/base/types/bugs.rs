//! Deliberate bugs, which prove that the simulator can find such bugs. Each is a line of code that
//! a test can enable in a debug build. In a release build, `has` is always false, and the compiler
//! removes the line.
//!
//! Terms used below:
//!
//! - A *commit mark* is a note in the WAL that entries up to some index are committed.
//! - A *transfer* copies the store to a board that is too far behind.
//! - A *source* is a member that relays entries to a learner in place of the leader.
//! - The *autopilot* chooses the voters automatically.

use super::test_hooks::HAS_TEST_HOOKS;

/// A deliberate bug, named after what goes wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bug {
    /// raft: a vote response is sent before term and vote are durable.
    VoteNotSynced,
    /// raft: an append is acknowledged before the entries are durable.
    AckBeforeSync,
    /// raft: a late `persisted` marks an index as durable although its entry has since been
    /// replaced.
    PersistedByIndexAlone,
    /// raft: an entry of an older term is committed by counting replicas (Raft thesis figure 3.7).
    CommitOlderTerm,
    /// raft: a new leader serves reads before it has committed in its term.
    StaleReadAfterElection,
    /// raft: a read is served by a round of heartbeats that began before the read arrived.
    ReadByEarlierRound,
    /// raft: a leader serves reads without asking its peers, because its lease has not expired
    /// according to its own ticks.
    ReadFromPausedLeader,
    /// store: the applied index is not written in the transaction with the data.
    AppliedTwice,
    /// wal: after a restart, entries after a rewritten one are taken from before the rewrite.
    TruncatedSuffixKept,
    /// wal: the last batch is accepted although its CRC is wrong.
    TornBatchAccepted,
    /// wal: a batch starts in the block where the last one ended, and rewrites that block.
    BatchesShareBlock,
    /// wal: after a restart, only the store's entries count as committed, and the WAL's commit
    /// marks are ignored.
    MarksIgnored,
    /// store: compaction removes records that a transfer has yet to send.
    CompactPastTransfer,
    /// store: the cache of hot keys keeps the value of a deleted key.
    HotKeySurvivesDelete,
    /// store: the cache of hot keys keeps its values when a transfer replaces the store.
    HotKeySurvivesTransfer,
    /// autopilot: instead of an unreachable voter, a reachable one is demoted.
    DemoteReachableVoter,
    /// raft: a member whose storage was rolled back continues as if nothing were lost.
    RollbackIgnored,
    /// raft: a source sends a learner entries that are not committed.
    RelayUncommitted,
    /// raft: a follower accepts any commit index in a heartbeat, and rollback detection compares
    /// only indexes.
    CommitUnmatched,
    /// raft: a member whose WAL is damaged votes before it has the lost entries again.
    RepairingMemberVotes,
    /// raft: a member that has found a conflicting history continues anyway.
    ServesAfterConflict,
    /// raft: histories are compared only by the entries in Appends, so a transfer skips the check.
    HistoryReportsIgnored,
    /// raft: the only voter sends entries to its learners before it has committed them.
    SoleVoterSendsEarly,
    /// engine: a member compares its results with the leader only once.
    ComparesOnlyOnce,
    /// engine: a member whose results are disputed keeps serving.
    DisputeNeverStops,
    /// engine: a member gives up its store although only one member disagrees.
    OneWitnessOutvotes,
    /// engine: a restart ends a conflict.
    ConflictForgotten,
    /// engine: a store that has failed a recheck is never checked again.
    RecheckNotRepeated,
    /// engine: a damaged leader that is the only voter promotes no learner.
    NoSuccessor,
    /// engine: writes continue beyond the quota.
    QuotaIgnored,
    /// engine: a member does not clear its alarm when its disk has space again.
    DiskAlarmStays,
    /// engine: a member whose map is full never asks for a fresh copy.
    FullMapNeverCopied,
    /// engine: Raft never learns that the disk is hung.
    HungDiskIgnored,
    /// engine: autopilot promotes a learner before it has tested its links.
    PromotesUntested,
    /// engine: a revocation is reported before the access rules are saved.
    RevocationSavedLate,
}

/// The bugs that are switched on: none, except in tests. An extension has its own enum `B`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Bugs<B = Bug> {
    enabled: Option<B>,
}

// A derived implementation would require a default bug.
impl<B> Default for Bugs<B> {
    fn default() -> Bugs<B> {
        Bugs { enabled: None }
    }
}

impl<B: PartialEq> Bugs<B> {
    pub fn only(bug: B) -> Bugs<B> {
        Bugs { enabled: Some(bug) }
    }

    #[inline(always)]
    pub fn has(&self, bug: B) -> bool {
        HAS_TEST_HOOKS && self.enabled == Some(bug)
    }
}
