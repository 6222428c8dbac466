//! Devices on several boards, through commands, MQTT and pigpio.

mod alerts;
mod automations;
pub(crate) mod commands;
mod conditions;
mod costs;
mod drivers;
mod editing;
mod exits;
mod full_store;
mod guards;
mod json_output;
pub(crate) mod legacy;
mod mqtt;
mod pigpio;
mod recipes;
pub(crate) mod reload;
mod safety;
mod status;
mod views;
mod voltage;
