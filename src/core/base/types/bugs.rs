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
//! - Wires and interlocks are defined in `solder_device_logic`.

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
    /// device: commands and telemetry of all devices share one budget.
    SharedBudget,
    /// device: a wire that switches too often stops permanently, even while its output is on.
    ThrottleLatches,
    /// device: a timed "on" is saved as a plain "on".
    TimedSavedAsOn,
    /// device: after a restart, a wire ignores changes of its input during the downtime.
    WireForgets,
    /// device: a restart restores the wanted level, although the board is still cut off.
    RestartEndsFailsafe,
    /// device: an interlock does not wait until the other output is confirmed off.
    InterlockTrustsIntent,
    /// device: a command that has failed remains the intent.
    FailedCommandStays,
    /// device: a board executes a command that its client may have withdrawn.
    ActsWithoutClaim,
    /// device: a clean stop switches nothing off.
    StopLeavesOn,
    /// device: no output is switched while a file is being written.
    ControlWaitsForDisk,
    /// device: an output is not visited when a device changes that it reads.
    ReaderStaysAsleep,
    /// device: a sensor that hangs keeps its last value.
    SensorNeverExpires,
    /// device: every report writes the state key.
    StateWrittenTwice,
    /// device: a command switches an output on against its limit.
    OverrideBeatsLimit,
    /// device: a limit whose sensor has failed lets the output run.
    UnknownLimitHolds,
    /// device: after a restart, a limit applies only once the board has reached the cluster.
    LimitForgottenAtStart,
    /// device: a change of the rules ends `off for` early.
    RuleEndsTimedOff,
    /// device: with `combine any`, the rule that changed last wins.
    AnyActsAsLatest,
    /// device: an output stays on after its last rule was paused or removed.
    WithdrawnRuleStaysOn,
    /// device: an output runs again without its `rest`.
    RestSkipped,
    /// device: the report does not say that safety settings keep a needed output off.
    BlockedSilently,
    /// device: a reload drives the outputs that it has not changed.
    ReloadDrivesAll,
    /// device: a reload drops the definition of an output that is still on.
    RetiredWhileOn,
    /// device: a redefined counter loses the pulses that it has not published.
    ReloadLosesCount,
    /// device: the report of a removed device stays if the first attempt to delete it fails.
    RemovedReportStays,
    /// device: a value from another board is trusted until its lease expires.
    RemoteValueNeverAges,
    /// device: a board confirms a report although the device has changed since.
    ConfirmsOutdatedReport,
    /// device: only the input's board checks the age of a press.
    OldPressCounts,
    /// device: the fallback level of a virtual switch counts as known.
    VirtualSwitchAlwaysKnown,
    /// device: `for` continues to count after its device was unknown.
    ForSurvivesUnknown,
    /// device: a condition with `within` stays true forever.
    WithinNeverEnds,
    /// device: a comparison with a virtual number has no hysteresis.
    GapIgnored,
    /// device: a virtual number keeps its value after its `max-age`.
    ReadingNeverExpires,
    /// device: rules switch an output off before its `min-on` has passed.
    MinOnIgnored,
    /// device: rules switch an output on before its `min-off` has passed.
    MinOffIgnored,
    /// device: with `combine all`, a paused rule does not count.
    AllSkipsPausedRule,
    /// device: removing a rule lets the other rules switch the output on.
    WithdrawalSwitchesOn,
}

/// The bugs that are switched on: none, except in tests.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Bugs {
    enabled: Option<Bug>,
}

impl Bugs {
    pub fn only(bug: Bug) -> Bugs {
        Bugs { enabled: Some(bug) }
    }

    #[inline(always)]
    pub fn has(&self, bug: Bug) -> bool {
        HAS_TEST_HOOKS && self.enabled == Some(bug)
    }
}
