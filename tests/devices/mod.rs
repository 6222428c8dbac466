//! Devices on several boards, through commands, MQTT and pigpio.

mod alerts;
mod automations;
mod commands;
mod conditions;
mod costs;
mod editing;
mod exits;
mod full_store;
mod guards;
mod mqtt;
mod pigpio;
mod recipes;
mod safety;
mod views;
