//! What a board offers besides the store: devices, services, DNS, MQTT and pigpio. This crate is
//! internal, and its API may change at any time.

pub mod consul;
mod device_keys;
#[cfg(feature = "gpio")]
pub mod devices;
pub mod dns;
pub mod key_limits;
#[cfg(feature = "gpio")]
pub mod mqtt;
#[cfg(feature = "gpio")]
pub mod pigpio;
pub mod programs;
pub mod services;

pub use self::device_keys::DeviceKeyLayout;
