//! Tests devices (GPIO lines, sensors and programs) on real servers, through commands, HTTP, MQTT
//! and the pigpio protocol.
//!
//! `logic` tests their decisions without I/O. It is a test program of its own, `device_logic`.

mod access_tokens;
mod alert_switches;
mod alerts;
mod automations;
pub(crate) mod commands;
mod conditions;
mod costs;
#[cfg(feature = "gpio")]
mod definitions;
mod delayed_commands;
mod deleted_outputs;
mod display;
mod drivers;
mod editing;
mod exits;
pub(crate) mod fixture;
mod full_store;
mod gateway;
mod guards;
mod history;
mod invalid_keys;
mod json_output;
mod mqtt;
mod numbers;
mod offline_boards;
mod overload;
mod pigpio;
mod polarity;
mod recipes;
mod released;
mod reload;
mod restart_loops;
mod rule_limit;
mod rust_client;
mod sensor_recipes;
mod settings;
mod status;
mod timers;
mod views;
mod voltage;
mod watch;
