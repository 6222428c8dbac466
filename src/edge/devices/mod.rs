//! The I/O of devices: hardware, programs, files and the cluster. `solder_control::device` has the keys and makes the
//! decisions.
//!
//! ```text
//!   keys, edges, local commands, time --> agent --> Controller --> drivers, files, transactions
//!   keys of all boards, the agent ------> View ---> the CLI, the web UI, MQTT and pigpio's protocol
//! ```
//!
//! [`View::command`] is the entry point for commands, whichever board the device is on.

mod agent;
mod check;
mod clock;
mod control;
pub mod dangling;
mod fail_safe;
mod handle;
mod hardware;
mod lines;
mod moving;
mod names;
mod past;
mod pins;
mod places;
mod pulses;
mod rename;
mod retired;
mod settings;
mod state_files;
mod sync;
mod view;

pub use self::{
    agent::run,
    check::check_hardware,
    control::{Command, When},
    fail_safe::drive_to_safe_levels,
    handle::{Client, Done, Failure, Handle, Levels, Order, PinCall, PinError, Reported, Requests},
    hardware::{Sensor, Source, sensor_names, unit_of_sensor},
    names::{device_name, find, line_of_pin, plain_name},
    past::{Change, Measured, Past, Told, add_past},
    retired::retire,
    settings::{Chips, Device, Drive, Kind, Pwm, Settings},
    view::{Follower, View},
};
pub use solder_control::device::{Bias, parse_level as level};
