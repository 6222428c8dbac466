//! The I/O of devices: hardware, programs, files and the cluster. [`mqtt`] connects the devices to
//! a broker, and [`pigpio`] serves the protocol of the GPIO daemon of that name.
//! [`solder_device_logic`] has the keys, defines the terms and makes the decisions.
//!
//! ```text
//!   keys, edges, local commands, time --> agent --> Controller --> drivers, files, transactions
//!   keys of all boards, the agent ------> View ---> the CLI, the web UI, MQTT and pigpio
//! ```
//!
//! The *agent* is the task that runs this board's devices. The
//! [controller](solder_device_logic::controller) tells the agent what to do. The [`View`] has the
//! state of the devices of all boards.
//!
//! The [`Gateway`] is the entry point for commands, whichever board the device is on.

mod abandoned;
mod agent;
mod capacity;
mod check;
mod chip_file;
mod cleanup;
mod clock;
mod command_result;
pub mod dangling;
mod deleted_outputs;
mod encoded_map;
mod ended_tokens;
mod fail_safe;
mod gateway;
mod guard_file;
mod handle;
mod hardware;
mod history;
mod key_filter;
mod key_migration;
mod key_reader;
mod known_outputs;
mod lines;
mod locations;
mod markers;
pub mod mqtt;
mod names;
mod paced_watch;
pub mod pigpio;
mod pigpio_calls;
mod pigpio_pwm;
mod program_file;
mod reload;
mod rename;
mod report_checks;
mod restart_counts;
mod restore;
mod rule_copy;
mod settings;
mod state_files;
mod sync;
mod units;
mod view;

pub use solder_device_logic::{Bias, Command};

pub use self::abandoned::find_abandoned_outputs;
pub use self::agent::run;
pub use self::capacity::DeviceCounts;
pub use self::check::{HardwareProblem, check_hardware};
pub use self::cleanup::delete_published_keys;
pub use self::command_result::{
    CommandError, CommandReply, OfflineError, Rejection, ReplyState, Uncertainty,
};
pub use self::deleted_outputs::{pause_rules_of_member, record_deletion};
pub use self::ended_tokens::delete_rules_of_ended_tokens;
pub use self::fail_safe::{
    drive_named_to_safe_levels, drive_plain_to_safe_levels, drive_to_safe_levels, retire_programs,
};
pub use self::gateway::{CommandRequest, CommandSender, Gateway, IfOffline, Ticket};
pub use self::guard_file::GuardFile;
pub use self::handle::{AgentHandle, AgentInbox, LevelMask, PinCall, PinError, ReportStats};
pub use self::hardware::{HardwareError, SensorConfig, SensorSource, sensor_names, unit_of_sensor};
pub use self::history::{
    DeviceHistory, HistoryRecorder, OnTime, Sample, StateChange, import_history,
};
pub use self::markers::Marker;
pub use self::names::{
    NameError, parse_device_name, parse_line_name, resolve_device, validate_name,
};
pub use self::reload::{DeviceChanges, RetireError};
pub use self::rename::RenameNotes;
pub use self::settings::{
    DeviceConfig, DeviceSettings, Drive, GpioBackend, HardwareKind, Pwm, PwmTarget,
};
pub use self::state_files::states_in_memory;
pub use self::view::{Subscription, View};
