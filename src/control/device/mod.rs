//! Devices without I/O: their keys and values, the controller of one board, and the registry of all boards.
//!
//! | key | value | written by |
//! |---|---|---|
//! | `devices/kitchen/lamp` | the state of the hardware | its board, on a lease |
//! | `devices/kitchen/lamp/info` | a [`Report`] | its board, on the same lease |
//! | `devices/kitchen/lamp/set` | an [`Action`] | clients; its board, to claim a command or to show the current intent |
//! | `devices/kitchen/lamp/asked` | the client that wrote `set`, in the same revision | that client's server |
//! | `devices/kitchen/lamp/reason` | what switched it last. While this is older than `set`, the command is new | its board |
//! | `devices/kitchen/lamp/saved` | a [`controller::Saved`] | its board |
//! | `devices/kitchen/lamp/wire/hall/button` | an [`Automation`]: a wire or a threshold | clients |
//! | `devices/kitchen/lamp/schedule` | an [`Automation`] | clients |
//! | `devices/kitchen` | a [`BoardList`] | the board |
//!
//! [`controller`] decides what this board's devices do. [`remote`] follows a command for another board. [`House`]
//! combines the keys of all boards into the [`State`] that the CLI, the web UI and MQTT show.

mod action;
mod automation;
mod closed;
mod compat;
pub mod controller;
mod house;
mod level;
mod name;
mod overview;
pub mod remote;
mod report;
mod rules;
mod schedule;
mod state;
mod sun;
pub mod txn;
mod wire;

pub use self::{
    action::{Action, Bias, parse_level},
    automation::{Automation, Gate, Progress, Rule, Threshold},
    closed::{closed_to_delete, closed_to_write},
    house::{Changed, House},
    level::Level,
    name::{DEVICES, DeviceName, Part},
    overview::{BoardOverview, Overview},
    report::{Answer, BoardList, Listed, ListedLine, Report, UNKNOWN, direction},
    rules::{Failsafe, Interlock, Rules},
    schedule::{Calendar, Days, TimeOfDay, Window},
    state::{Health, Kind, Label, State, Wanted},
    sun::{Location, SunEvent},
    wire::{Gesture, IfUnknown, Trigger, Wire},
};
