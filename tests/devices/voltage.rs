//! The server reports the under-voltage alarm of a Raspberry Pi's kernel.

use std::fs;

use tempfile::TempDir;
use test_support::program::skip_on_etcd;
use test_support::server::Server;
use test_support::skip;

#[test]
fn a_drop_of_the_supply_voltage_is_a_warning() {
    if skip_on_etcd()
        || !skip::require_root("bind mounts")
        || !skip::require_programs(&["unshare", "mount"])
    {
        return;
    }
    let home = TempDir::new().expect("a temporary directory");
    let classes = home.path().join("class");
    for (device, name, alarm) in [("hwmon0", "ina219\n", "1\n"), ("hwmon1", "rpi_volt\n", "0\n")] {
        let dir = classes.join("hwmon").join(device);
        fs::create_dir_all(&dir).expect("free space");
        fs::write(dir.join("name"), name).expect("free space");
        fs::write(dir.join("in0_lcrit_alarm"), alarm).expect("free space");
    }

    let script = format!("mount --bind {} /sys/class && exec \"$@\"", classes.display());
    let runner = ["unshare", "--mount", "sh", "-c", &script, "sh"].map(str::to_owned);
    let mut server = Server::in_dir(home.path()).wrapper(runner);
    server.start();
    assert!(server.conditions("under-voltage").is_empty());

    fs::write(classes.join("hwmon/hwmon1/in0_lcrit_alarm"), "1\n").expect("free space");
    assert_eq!(server.wait_for_condition("under-voltage")["severity"], "warning");
}
