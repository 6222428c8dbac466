//! Devices without I/O: their keys and values, the controller of one board, and the registry of all
//! boards.
//!
//! The board `kitchen` writes its [`BoardList`] to `devices/kitchen`. It writes the hardware state
//! of its device `lamp` to `devices/kitchen/lamp`, on a lease. These keys are below the device's:
//!
//! - `info`: a [`Report`]. The board writes it on the same lease.
//! - `set`: a [`StoredCommand`], written by clients. The board rewrites it to show the level that
//!   the output should keep, or to *claim* a command, which its client can then no longer withdraw.
//! - `asked`: the client that wrote `set`. That client's server writes it in the same revision.
//! - `reason`: what switched the device last, written by the board. While this key is older than
//!   `set`, the command is new.
//! - `saved`: a [`controller::SavedState`], written by the board.
//! - `rule/day`, `wire/hall/button` and `schedule`: each an [`Automation`], written by clients.
//! - `combine`: a [`Combine`] mode for those automations, written by clients.
//! - `limit`: a [`Limit`], written by clients with unrestricted access.
//!
//! [`controller`] decides what this board's devices do. [`call`] carries a command to another
//! board, and [`remote`] follows one that goes through `set`. [`DeviceRegistry`] combines the keys
//! of all boards into the [`DeviceState`] that the CLI, the web UI and MQTT show.
//! [`Overview::plan`] checks an edit of a rule or a limit.
//!
//! # Terms
//!
//! - A board's *list* is its [`BoardList`], and a device's *report* is its [`Report`].
//! - A [`Rule`] switches an output on, and a [`Limit`] keeps it off. Both are lists of conditions.
//! - A *button* is a toggle or set [`Wire`], which sends a command for each press of its input.
//! - A *follow wire* is a [`Wire`] that wants the level of its input. It counts as a rule.
//! - So do a [`Threshold`], a *schedule* and a *hold wire*, which no command creates.
//! - A *free line* is a GPIO line that the config does not name. A command can turn it into a
//!   device.
//! - An output's *safe level* is the level of its [`Failsafe`], or else "off".
//! - To *catch up* is to act on a change of unknown age, such as one that happened while the board
//!   was offline.

#![cfg_attr(not(test), forbid(clippy::disallowed_methods))]

mod action;
mod automation;
mod automation_error;
mod bugs;
mod calendar;
pub mod call;
mod change_log;
mod command;
mod comparison;
mod condition;
mod control;
pub mod controller;
mod cycles;
mod events;
mod feedback;
mod legacy;
mod level;
mod limit;
mod name;
mod number;
mod outcome;
mod output_rules;
mod overview;
mod phrase;
mod planner;
mod protected;
mod references;
mod registry;
pub mod remote;
mod report;
pub mod reserves;
mod row;
mod rule;
mod schedule;
mod sentence;
mod shared;
mod state;
mod summary;
mod sun;
mod suspicion;
#[cfg(test)]
mod tests;
mod token_client;
mod trust;
mod unit;
mod wire;
mod wiring;

pub use self::action::{Action, ActionError, parse_level};
pub use self::automation::legacy::{Combine, Threshold};
pub use self::automation::{Automation, AutomationStatus, AutomationStatuses, Form};
pub use self::automation_error::AutomationError;
pub use self::bugs::{DeviceBug, DeviceBugs};
pub use self::calendar::Calendar;
pub use self::change_log::{ChangeLog, LogPosition};
pub use self::command::{Bias, Command, LineMode, ParseCommandError, StoredCommand};
pub use self::comparison::{Bound, Comparison};
pub use self::condition::{ConditionTimer, RuleCondition, Test};
pub use self::control::{Blocked, Control, Priority, PriorityRow, RuleConditionStatus};
pub use self::events::{DeviceEvent, EventFilter};
pub use self::feedback::FeedbackIndex;
pub use self::level::Level;
pub use self::limit::Limit;
pub use self::name::{DEVICES, DeviceName, KeyPart};
pub use self::number::{Number, NumberRange};
pub use self::outcome::{EffectError, Failure, InvalidCommand, Outcome};
pub use self::output_rules::{Failsafe, Interlock, OutputRules, RulesError};
pub use self::overview::{BoardOverview, Orphan, Overview};
pub use self::phrase::{Normalizer, Phrase, PhraseError, Quantity};
pub use self::planner::{Edit, EditError, OutputKey, Plan};
pub use self::protected::{protected_from_delete, protected_from_write};
pub use self::references::{inputs_of, rename_in_conditions};
pub use self::registry::{BrokenAutomation, ChangeSet, ControlProblem, DeviceRegistry};
pub use self::report::{
    BoardList, DeviceKind, ListedDevice, ListedLine, Report, ReportClock, UNKNOWN, direction,
};
pub use self::row::KeyRow;
pub use self::rule::{BOARD_RULES_MAX, Rule, RuleOptions, check_rule_count};
pub use self::schedule::{Days, TimeOfDay, Window};
pub use self::sentence::describe_stored;
pub use self::shared::Shared;
pub use self::state::{DeviceState, Health, Label, PendingLevel};
pub use self::sun::{Location, LocationError, SunEvent};
pub use self::suspicion::{AmbiguousWindow, Suspicion};
pub use self::token_client::{client_of_token, is_token_lease, lease_of_token, token_of_client};
pub use self::trust::Trust;
pub use self::unit::{OldUnits, UnitId, is_unit_replaced, remember_units, replace_units};
pub use self::wire::{Gesture, IfUnknown, Trigger, Wire};
pub use self::wiring::WiringError;
