//! The settings of devices.

impl solder_config::Section for crate::Devices {}
