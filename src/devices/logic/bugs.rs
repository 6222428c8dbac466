//! Deliberate bugs, which prove that the device simulator can find such bugs. Each is a line of
//! code that a test can enable in a debug build (see [`Bugs`]).

use solder_base::types::Bugs;

/// The bugs that are switched on: none, except in tests.
pub type DeviceBugs = Bugs<DeviceBug>;

/// A deliberate bug, named after what goes wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeviceBug {
    /// Commands and telemetry of all devices share one budget.
    SharedBudget,
    /// A wire that switches too often stops permanently, even while its output is on.
    ThrottleLatches,
    /// A timed "on" is saved as a plain "on".
    TimedSavedAsOn,
    /// After a restart, a wire ignores changes of its input during the downtime.
    WireForgets,
    /// A restart restores the wanted level, although the board is still cut off.
    RestartEndsFailsafe,
    /// An interlock does not wait until the other output is confirmed off.
    InterlockTrustsIntent,
    /// A command that has failed remains the intent.
    FailedCommandStays,
    /// A board executes a command that its client may have withdrawn.
    ActsWithoutClaim,
    /// A ticket stays valid after a press of a button.
    PressIsNoCommand,
    /// A ticket stays valid after a restart.
    TicketOutlastsRestart,
    /// A clean stop switches nothing off.
    StopLeavesOn,
    /// No output is switched while a file is being written.
    ControlWaitsForDisk,
    /// An output is not visited when a device changes that it reads.
    ReaderStaysAsleep,
    /// A sensor that hangs keeps its last value.
    SensorNeverExpires,
    /// Every report writes the state key.
    StateWrittenTwice,
    /// A command switches an output on against its limit.
    OverrideBeatsLimit,
    /// A limit whose sensor has failed lets the output run.
    UnknownLimitHolds,
    /// After a restart, a limit applies only once the board has reached the cluster.
    LimitForgottenAtStart,
    /// A change of the rules ends `off for` early.
    RuleEndsTimedOff,
    /// With `combine any`, the rule that changed last wins.
    AnyActsAsLatest,
    /// An output stays on after its last rule was paused or removed.
    WithdrawnRuleStaysOn,
    /// An output runs again without its `rest`.
    RestSkipped,
    /// The report does not say that safety settings keep a needed output off.
    BlockedSilently,
    /// A reload drives the outputs that it has not changed.
    ReloadDrivesAll,
    /// A reload drops the definition of an output that is still on.
    RetiredWhileOn,
    /// A redefined counter loses the pulses that it has not published.
    ReloadLosesCount,
    /// The report of a removed device stays if the first attempt to delete it fails.
    RemovedReportStays,
    /// A value from another board is trusted until its lease expires.
    RemoteValueNeverAges,
    /// A board confirms a report although the device has changed since.
    ConfirmsOutdatedReport,
    /// Only the input's board checks the age of a press.
    OldPressCounts,
    /// The fallback level of a virtual switch counts as known.
    VirtualSwitchAlwaysKnown,
    /// `for` continues to count after its device was unknown.
    ForSurvivesUnknown,
    /// A condition with `within` stays true forever.
    WithinNeverEnds,
    /// A comparison with a virtual number has no hysteresis.
    GapIgnored,
    /// A virtual number keeps its value after its `max-age`.
    ReadingNeverExpires,
    /// Rules switch an output off before its `min-on` has passed.
    MinOnIgnored,
    /// Rules switch an output on before its `min-off` has passed.
    MinOffIgnored,
    /// With `combine all`, a paused rule does not count.
    AllSkipsPausedRule,
    /// Removing a rule lets the other rules switch the output on.
    WithdrawalSwitchesOn,
}
