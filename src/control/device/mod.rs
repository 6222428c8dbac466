//! Devices without I/O: their keys and values, the controller of one board, and the registry of all
//! boards.
//!
//! | key | value | written by |
//! |---|---|---|
//! | `devices/kitchen/lamp` | the state of the hardware | its board, on a lease |
//! | `devices/kitchen/lamp/info` | a [`Report`] | its board, on the same lease |
//! | `devices/kitchen/lamp/set` | a [`StoredCommand`] | clients; its board, to claim a command or to show the current intent |
//! | `devices/kitchen/lamp/asked` | the client that wrote `set`, in the same revision | that client's server |
//! | `devices/kitchen/lamp/reason` | what switched it last. While this is older than `set`, the command is new | its board |
//! | `devices/kitchen/lamp/saved` | a [`controller::SavedState`] | its board |
//! | `devices/kitchen/lamp/wire/hall/button` | an [`Automation`]: a wire or a threshold | clients |
//! | `devices/kitchen/lamp/schedule` | an [`Automation`] | clients |
//! | `devices/kitchen` | a [`BoardList`] | the board |
//!
//! [`controller`] decides what this board's devices do. [`remote`] follows a command for another
//! board. [`DeviceRegistry`] combines the keys of all boards into the [`DeviceState`] that the CLI,
//! the web UI and MQTT show.

mod action;
mod automation;
mod automation_error;
mod command;
mod compat;
pub mod controller;
mod level;
mod name;
mod outcome;
mod overview;
mod protected;
mod registry;
pub mod remote;
mod report;
mod row;
mod rules;
mod schedule;
mod state;
mod sun;
pub mod txn;
mod wire;
mod wiring;

pub use self::action::{Action, ActionError, parse_level};
pub use self::automation::{Automation, AutomationStatus, Gate, Rule, Threshold};
pub use self::automation_error::AutomationError;
pub use self::command::{Bias, Command, LineMode, ParseCommandError, StoredCommand};
pub use self::compat::Feature;
pub use self::level::Level;
pub use self::name::{DEVICES, DeviceName, KeyPart};
pub use self::outcome::{EffectError, Failure, InvalidCommand, Outcome};
pub use self::overview::{BoardOverview, Overview};
pub use self::protected::{protected_from_delete, protected_from_write};
pub use self::registry::{ChangeSet, DeviceRegistry};
pub use self::report::{BoardList, ListedDevice, ListedLine, Report, UNKNOWN, direction};
pub use self::row::KeyRow;
pub use self::rules::{Failsafe, Interlock, OutputRules, RulesError};
pub use self::schedule::{Calendar, Days, TimeOfDay, Window};
pub use self::state::{DeviceKind, DeviceState, Health, Label, PendingLevel};
pub use self::sun::{Location, LocationError, SunEvent};
pub use self::wire::{Gesture, IfUnknown, Trigger, Wire};
pub use self::wiring::{BrokenAutomation, WiringError};
