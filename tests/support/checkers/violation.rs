//! The error that all checkers return.
//!
//! A checker verifies one of Solder's guarantees against a recording of a test run. The event log
//! is the record of all committed changes. An indeterminate call is a call that got no response.

use std::fmt;

pub type CheckResult<T = ()> = Result<T, Violation>;

/// Evidence that a run broke a guarantee.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    pub anomaly: Anomaly,
    /// The calls, revisions or entries involved, for debugging.
    pub details: String,
}

/// The kinds of violation, grouped by the checker that reports them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Anomaly {
    // Linearizability: writes.
    /// A key has a value that no call wrote.
    ValueNeverWritten,
    /// A key has a value that was written to a different key.
    ValueAtWrongKey,
    /// A write took effect although it was rejected, or at a revision other than in its response.
    EffectContradictsResponse,
    /// An indeterminate write took effect twice.
    DuplicateWrite,
    /// Two writes have the same revision.
    DuplicateRevision,
    /// A client saw a write that is not in the event log.
    LostWrite,
    /// Two observations of the same revision of a key differ.
    ConflictingVersions,
    /// A key's version or create revision is impossible.
    InvalidMetadata,

    // Linearizability: real-time order.
    /// A response is older than one that was received before the call began.
    StaleRead,
    /// A write is ordered before a response that was received before the write began.
    WriteOutOfOrder,
    /// A response has a revision that is not in the event log.
    UncommittedRevision,

    // Linearizability: reads.
    /// A call saw a version of a key that was not current at its revision.
    WrongVersionRead,
    /// A call did not find a key that the event log says existed.
    KeyNotFound,
    /// A compare-and-swap failed although the key had the expected revision.
    SpuriousCasFailure,
    /// A read of a future revision succeeded.
    FutureRead,
    /// A key was gone, but there is no revision at which it can have been deleted.
    ImpossibleDelete,
    /// A key was missing between its create revision and its mod revision.
    MissingAfterCreate,
    /// A key was deleted or created again between its create revision and its mod revision.
    BrokenGeneration,
    /// A put must have happened, but no call can have made it.
    UnexplainedPut,
    /// A delete must have happened, but no call can have made it.
    UnexplainedDelete,

    // Linearizability and watches: compaction.
    /// A revision was reported as compacted, but no client requested that compaction.
    UnrequestedCompaction,
    /// A linearizable read of a compacted revision succeeded.
    CompactedRead,
    /// A compaction of a future revision succeeded.
    FutureCompaction,
    /// A compaction of an already compacted revision succeeded.
    RepeatedCompaction,

    // Event log.
    /// Two reports of one revision have different events.
    DivergentRevision,
    RevisionGap,
    /// The events within a revision are not numbered consecutively from 0.
    SubRevisionGap,

    // Watches.
    EmptyDelivery,
    RepeatedEvent,
    /// A delivery is not exactly the next events of the event log.
    WrongEvents,
    MissedEvent,
    /// A progress notification names a revision that does not exist yet.
    FutureProgress,
    /// A watch was canceled for a compaction that did not affect it.
    NeedlessCancel,

    // Raft safety.
    TwoLeadersInTerm,
    LeaderLacksCommittedEntry,
    /// Two different entries were committed at one index.
    DivergentEntry,
    /// Two stores have different hashes after applying the same index.
    DivergentState,
    /// An entry was applied or acknowledged before it was committed.
    UncommittedEntry,
    /// A member skipped or repeated a committed entry.
    EntryOutOfOrder,
    EntryFromFutureTerm,
    EntryTermDecreased,
    /// `applied <= commit <= last` does not hold.
    IndexesOutOfOrder,
    TermDecreased,
    CommitDecreased,
    AppliedDecreased,
    AcknowledgedEntryNotApplied,

    // Durability and commit markers.
    //
    // A member must sync an entry, a term or a vote to its disk before it sends a message that
    // depends on it. A commit marker is a WAL record that says that an entry is committed.
    EntryNotDurable,
    TermNotDurable,
    VoteNotDurable,
    /// Two markers of one member name different entries at the same index.
    ConflictingCommitMarkers,
    /// A member restarted with a lower commit index than a marker in its WAL had recorded.
    CommitMarkerIgnored,

    // Liveness.
    NoLeader,
    WriteNotAcknowledged,
    MemberLagging,

    // Roles: the automatic choice of which members are voters.
    /// A quorum of the voters was available before a change of roles, but not after it.
    QuorumLost,
    EvenVoterCount,
    /// There are more voters than the configured maximum.
    TooManyVoters,
    /// Two learners could be promoted without exceeding the maximum number of voters.
    TooFewVoters,
    /// A dead member is still a voter, although a learner could replace it.
    DeadVoterNotReplaced,
}

/// Returns a [`Violation`] from the current function: `bail!(StaleRead, "format {string}")`.
macro_rules! bail {
    ($anomaly:ident, $($details:tt)+) => {
        return Err($crate::checkers::Violation {
            anomaly: $crate::checkers::Anomaly::$anomaly,
            details: format!($($details)+),
        })
    };
}
pub(super) use bail;

impl Violation {
    /// Adds the call or key that was being checked to the details.
    pub(super) fn context(self, context: impl fmt::Display) -> Violation {
        Violation { anomaly: self.anomaly, details: format!("{context}: {}", self.details) }
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}: {}", self.anomaly, self.details)
    }
}

/// Lets a simulation, which reports its failures as strings, call a checker with `?`.
impl From<Violation> for String {
    fn from(violation: Violation) -> String {
        violation.to_string()
    }
}
