//! Devices on several boards, through commands, MQTT and pigpio.

mod commands;
mod costs;
mod mqtt;
mod pigpio;
mod safety;
mod views;
