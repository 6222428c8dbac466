//! The priority table, which chooses the level of an output. The first row that wants a level
//! decides. The driver and the output's report both use the result.

use crate::controller::common::{Cause, Demand};
use crate::{Level, Priority};

/// What each row of the table asks for, from the highest priority to the lowest. A row that has
/// only a cause asks for "off".
#[derive(Clone, Copy)]
pub(super) struct Sources<'a> {
    /// `longest-on` has expired, or the output is resting.
    pub(super) cutoff: Option<&'a Cause>,
    pub(super) tripped_limit: Option<&'a Cause>,
    /// The board keeps restarting. A fresh command ends this hold before it becomes an attempt.
    pub(super) restart_hold: Option<Level>,
    /// A command that the hardware has not confirmed yet. If it succeeds, it ends the override and
    /// the failsafe.
    pub(super) attempt: Option<(Level, &'a Cause)>,
    /// `off for` or `off keep`. They beat a failsafe, because someone may be servicing the device.
    pub(super) lasting_off: Option<&'a Cause>,
    /// A reload holds the output at this level until its definition has been replaced.
    pub(super) retired: Option<Level>,
    pub(super) failsafe: Option<Level>,
    /// The current override, of any kind.
    pub(super) manual: Option<(Level, &'a Cause)>,
    /// A safety setting keeps the rules from switching the output on.
    pub(super) block: Option<&'a Cause>,
    pub(super) rules: Option<(Level, &'a Cause)>,
    pub(super) last_command: &'a Demand,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Decision<'a> {
    pub(crate) level: Level,
    pub(crate) priority: Priority,
    pub(crate) cause: &'a Cause,
}

pub(super) fn decide<'a>(sources: &Sources<'a>) -> Decision<'a> {
    let off = |cause| (Level::OFF, cause);
    let table = [
        (Priority::Safety, sources.cutoff.map(off)),
        (Priority::Limit, sources.tripped_limit.map(off)),
        (Priority::Safety, sources.restart_hold.map(|level| (level, &Cause::RestartLoop))),
        (Priority::Override, sources.attempt),
        (Priority::Override, sources.lasting_off.map(off)),
        (Priority::Safety, sources.retired.map(|level| (level, &Cause::Reload))),
        (Priority::Safety, sources.failsafe.map(|level| (level, &Cause::Failsafe))),
        (Priority::Override, sources.manual),
        (Priority::Safety, sources.block.map(off)),
        (Priority::Rules, sources.rules),
    ];

    for (priority, wanted) in table {
        if let Some((level, cause)) = wanted {
            return Decision { level, priority, cause };
        }
    }

    let Demand { level, cause } = sources.last_command;
    Decision { level: *level, priority: Priority::Command, cause }
}
