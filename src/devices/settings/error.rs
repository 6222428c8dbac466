//! What can be wrong with the value of a setting for devices.

use std::net::SocketAddr;

#[derive(Debug, thiserror::Error)]
pub(super) enum DeviceValueError {
    #[error("{text:?} is not a number like 0.001")]
    NotANumber { text: String },
    #[error(
        "unknown value {text:?}. Use auto, off or a simulation such as simulated:GPIO22=GPIO27"
    )]
    InvalidGpioBackend { text: String },
    #[error(
        "{text:?} is not a valid channel. Use CHIP:CHANNEL, such as pwmchip0:0, or a line with \
         hardware PWM: GPIO12, GPIO13, GPIO18 or GPIO19"
    )]
    InvalidPwmChannel { text: String },
    #[error(transparent)]
    LineName(#[from] solder_device_runtime::NameError),

    // pigpio and MQTT.
    #[error("{text:?} is not a valid address. Example: 127.0.0.1:8888")]
    InvalidPigpioAddress { text: String },
    #[error("{text:?} is not a valid IP address. Example: 192.168.1.20")]
    InvalidIpAddress { text: String },
    #[error("{address} is open to other machines. List the allowed machines in --pigpio-allow")]
    PigpioExposed { address: SocketAddr },
    #[error("the URL does not begin with mqtt:// or mqtts://. Example: mqtt://10.0.0.5")]
    InvalidMqttScheme,
    #[error("the port is invalid. Example: mqtt://10.0.0.5")]
    InvalidMqttPort,
    #[error("the host is missing. Example: mqtt://10.0.0.5")]
    NoMqttHost,
    #[error("this setting requires TLS. Use an mqtts:// URL in `mqtt`")]
    MqttCaWithoutTls,
}
