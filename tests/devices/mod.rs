//! Devices on several boards, through commands, MQTT and pigpio.

mod alerts;
mod automations;
mod commands;
mod costs;
mod exits;
mod full_store;
mod mqtt;
mod pigpio;
mod recipes;
mod safety;
mod views;
