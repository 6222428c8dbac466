//! Finds this extension's part of the settings, which the core stores without knowing its types.

use solder_config::{ProgramSettings, Settings};
use solder_device_runtime::DeviceSettings;
use solder_device_runtime::mqtt::Broker;
use solder_device_runtime::pigpio::PigpioSettings;

use super::SettingMistake;

pub trait HasDevices {
    /// Returns `None` if GPIO is off, or if no setting needs it.
    fn devices(&self) -> Option<&DeviceSettings>;
}

impl HasDevices for Settings {
    fn devices(&self) -> Option<&DeviceSettings> {
        self.extensions.get::<Option<DeviceSettings>>().as_ref()
    }
}

impl HasDevices for ProgramSettings {
    fn devices(&self) -> Option<&DeviceSettings> {
        self.extensions.get::<Option<DeviceSettings>>().as_ref()
    }
}

/// What a server reads besides its devices. The settings for programs do not have this.
#[derive(Debug, PartialEq, Eq)]
pub struct DeviceExtras {
    pub pigpio: PigpioSettings,
    /// The MQTT broker to which the devices of all boards are published.
    pub mqtt: Option<Broker>,
    /// Each is also among the warnings of the settings.
    pub mistakes: Vec<SettingMistake>,
    /// The config defines devices, even if GPIO is off.
    pub has_tables: bool,
}

impl DeviceExtras {
    pub fn of(settings: &Settings) -> &DeviceExtras {
        settings.extensions.get()
    }
}
