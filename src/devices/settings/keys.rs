//! The flags, environment variables and config file keys for devices.

use solder_config::Key;

/// In display order.
pub(super) const KEYS: &[Key] = &[
    // Profiles set the capacities, so builds without devices must accept them too.
    Key::supported("Board", "device-capacity", "N")
        .default("1000")
        .in_profiles()
        .before("max-connections")
        .help("Warn if this board has more devices than this"),
    Key::supported("Board", "rule-capacity", "N")
        .default("10000")
        .in_profiles()
        .before("max-connections")
        .help("Warn if this board has more rules and wires than this"),
    #[cfg(feature = "gpio")]
    Key::supported("Devices", "gpio", "CHIPS").help(
        "'auto' publishes this board's GPIO lines and serves the devices in the config \
         file. 'simulated' uses lines in memory, and simulated:GPIO22=GPIO27 also connects \
         those two lines like a cable. 'off' disables devices; default: auto if devices are \
         configured",
    ),
    #[cfg(feature = "gpio")]
    Key::supported("Devices", "gpio-all", "BOOL").default("false").switch().help(
        "Allow any board to drive this board's unconfigured lines by name, such as \
         kitchen/GPIO17",
    ),
    #[cfg(feature = "gpio")]
    Key::supported("Devices", "location", "DEGREES").reloadable().help(
        "Latitude and longitude of this board, such as 52.52,13.40, for sunrise and sunset \
         in time windows",
    ),
    #[cfg(feature = "gpio")]
    Key::supported("Devices", "trust-clock", "BOOL")
        .reloadable()
        .default("false")
        .switch()
        .help("Use time windows even if neither NTP nor a real-time clock confirms the time"),
    #[cfg(feature = "gpio")]
    Key::supported("Devices", "device-report-bytes", "BYTES").default("20971520").help(
        "Daily budget for the WAL writes of this board's devices. Above it, changes are \
         published less often",
    ),
    #[cfg(feature = "gpio")]
    Key::supported("Devices", "command-socket", "PATH").help(
        "Socket of the systemd unit that runs device programs. The package sets this; \
         default: the server runs them itself",
    ),
    #[cfg(feature = "gpio")]
    Key::supported("Devices", "pigpio", "ADDRESSES").help(
        "Addresses that serve the pigpiod protocol to programs such as gpiozero, for \
         example 127.0.0.1:8888. To serve another board's lines, append its name, as in \
         127.0.0.1:8889=kitchen",
    ),
    #[cfg(feature = "gpio")]
    Key::supported("Devices", "pigpio-allow", "ADDRESSES")
        .help("IP addresses of other machines that may use --pigpio"),
    #[cfg(feature = "gpio")]
    Key::supported("Devices", "pigpio-first-write", "WORD").default("obey").help(
        "'obey' applies every write. 'keep' ignores a connection's first write to a line if \
         that write would switch the line off. Use 'keep' for programs that write zeros at \
         startup",
    ),
    #[cfg(feature = "gpio")]
    Key::supported("Devices", "mqtt", "URL").reloadable().with_login().help(
        "MQTT broker for Home Assistant, which receives the devices of all boards, and for this \
         board's devices with a topic: mqtt://USER:PASSWORD@HOST, or mqtts:// for TLS",
    ),
    #[cfg(feature = "gpio")]
    Key::supported("Devices", "mqtt-ca", "FILE").reloadable().help(
        "CA certificate for mqtts://, or the broker's own certificate; default: the \
         system's trusted CAs",
    ),
];
