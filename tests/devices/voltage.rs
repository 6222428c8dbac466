//! Tests that the server reports the under-voltage alarm of a Raspberry Pi's kernel. The server
//! runs in a mount namespace with a fake `/sys/class`.

use std::fs;
use std::path::Path;

use test_support::{Server, require};

/// The Raspberry Pi's driver for its power supply.
const SUPPLY_DRIVER: &str = "rpi_volt";

enum Voltage {
    Normal,
    TooLow,
}

/// Creates or updates a hardware monitor, as the kernel's `driver` shows it.
fn write_monitor(dir: &Path, driver: &str, voltage: Voltage) {
    let alarm = match voltage {
        Voltage::Normal => 0,
        Voltage::TooLow => 1,
    };
    fs::create_dir_all(dir).unwrap();
    fs::write(dir.join("name"), format!("{driver}\n")).unwrap();
    fs::write(dir.join("in0_lcrit_alarm"), format!("{alarm}\n")).unwrap();
}

#[test]
#[ignore = "needs root"]
fn low_supply_voltage_is_a_warning() {
    require::solder();
    require::root("for bind mounts");
    require::programs(&["unshare", "mount"]);
    let server = Server::new();
    let sys_class = server.path("class");
    let supply_monitor = sys_class.join("hwmon/hwmon1");
    write_monitor(&supply_monitor, SUPPLY_DRIVER, Voltage::Normal);
    // The alarm of any other chip must be ignored.
    write_monitor(&sys_class.join("hwmon/hwmon0"), "ina219", Voltage::TooLow);

    let script = format!("mount --bind {} /sys/class && exec \"$@\"", sys_class.display());
    let server = server.wrapper(["unshare", "--mount", "sh", "-c", &script, "sh"]).started();
    assert!(server.conditions("under-voltage").is_empty());

    write_monitor(&supply_monitor, SUPPLY_DRIVER, Voltage::TooLow);
    assert_eq!(server.wait_for_condition("under-voltage")["severity"], "warning");
}
