//! Tests that guards follow an output that is renamed in the config of the board `m0`. Solder
//! recognizes the output by its line or its program. In `outputs_config`, an output's position
//! decides its line.
//!
//! A *guard* keeps an output off. It is either a limit (`gpio limit --while CONDITION`) or the
//! command `off --keep`. A rename has to move the output's keys below `devices/m0/NAME/`, and
//! update the board's record of its guards on disk.

use test_support::wait;

use super::{outputs_config, recorded_guards, start_with_relay, wait_until_off};
use crate::devices::fixture::{restart_with_config, start_cluster, wait_for_key};

#[test]
#[ignore = "slow"]
fn guards_and_conditions_follow_swapped_names() {
    let mut cluster = start_cluster(1, &outputs_config(&["a", "b", "valve"]));
    wait_until_off(&cluster, &["valve"]);
    let cli = cluster.cli(0);
    cli.ok("gpio limit m0/a --while 'm0/valve on'");
    cli.ok("gpio set m0/b off --keep");
    // `combine` stands for any other setting of an output. The schedule belongs to another board,
    // and a rename must also update the valve's name in its condition.
    cluster.put(0, "devices/m0/a/combine", "any");
    cluster.put(0, "devices/shed/fan/schedule", "06:00 to 07:00 while m0/valve on");

    // Swap `a` and `b`, and rename the valve. The second start must not swap anything back.
    for _ in 0..2 {
        restart_with_config(&mut cluster, 0, &outputs_config(&["b", "a", "tap"]));
        cli.ok("gpio set m0/tap off");

        wait_for_key(&cluster, "devices/m0/b/limit", "while m0/tap on");
        wait_for_key(&cluster, "devices/m0/b/combine", "any");
        wait_for_key(&cluster, "devices/shed/fan/schedule", "06:00 to 07:00 while m0/tap on");
        assert_eq!(cluster.value(0, "devices/m0/a/limit"), None);
        assert_eq!(recorded_guards(&cluster), "off a\nlimit b\n");
    }
}

#[test]
#[ignore = "slow"]
fn guards_follow_renamed_outputs_that_share_a_program() {
    let relay = |name, channel| format!("[devices.{name}]\ncommand = '$DIR/relay {channel}'\n");
    let holiday = "[devices.holiday]\nvirtual = true\n";
    let config = [relay("boiler", 1), relay("fan", 2), relay("pump", 3)].concat() + holiday;
    let mut cluster = start_with_relay(&config);
    wait_until_off(&cluster, &["boiler", "fan", "pump", "holiday"]);
    let cli = cluster.cli(0);
    cli.ok("gpio limit m0/boiler --while 'm0/holiday on'");
    cli.ok("gpio set m0/fan off --keep");
    cli.ok("put devices/m0/pump/combine any");

    // Channels 1 and 2 are renamed. The lamp has another channel, so it is a new output.
    let config = [relay("burner", 1), relay("vent", 2), relay("lamp", 4)].concat() + holiday;
    restart_with_config(&mut cluster, 0, &config);

    wait_for_key(&cluster, "devices/m0/burner/limit", "while m0/holiday on");
    assert_eq!(recorded_guards(&cluster), "limit burner\noff vent\n");
    assert_eq!(cluster.value(0, "devices/m0/lamp/combine"), None);
}

#[test]
#[ignore = "slow"]
fn a_rename_that_cannot_move_a_limit_is_reported_and_can_be_undone() {
    /// Part of the fix that `solder status` suggests.
    const UNDO_RENAME_MARKER: &str = "the rename";
    let mut cluster = start_cluster(1, &outputs_config(&["a", "valve"]));
    wait_until_off(&cluster, &["valve"]);
    cluster.cli(0).ok("gpio limit m0/a --while 'm0/valve on'");

    // This key has the maximum length, so the output's keys cannot move to a longer name.
    let longest_key = format!("{:x<1024}", "devices/m0/a/wire/shed/");
    cluster.put(0, &longest_key, "toggle");
    restart_with_config(&mut cluster, 0, &outputs_config(&["pump", "valve"]));

    wait::until("the status suggests a fix", || {
        cluster.cli(0).run("status").stdout.contains(UNDO_RENAME_MARKER)
    });
    // The limit's key has not moved, but the record on disk protects the output under its new name.
    assert_eq!(recorded_guards(&cluster), "limit pump\n");

    restart_with_config(&mut cluster, 0, &outputs_config(&["a", "valve"]));
    wait::until("the limit is back", || recorded_guards(&cluster) == "limit a\n");
}
