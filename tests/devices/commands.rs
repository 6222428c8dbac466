//! Tests commands for devices in a cluster of three boards with simulated GPIO lines, also while
//! boards are offline or have lost the quorum.
//!
//! A client commands a device by writing the key `devices/BOARD/NAME/set`. The device's board
//! applies the command, and reports the state in `devices/BOARD/NAME`.
//!
//! The boards are `m0` to `m2`. An unused line becomes a device with its first command.

use std::fs;

use test_support::http::{Connection, Response};
use test_support::program::write_script;
use test_support::{Cli, Cluster, Process, assert_contains, golden, require, wait};

use super::fixture::{
    cli_for, read_device_info, read_key, read_lines, restart_with_config, start_simulated_cluster,
    wait_for_key, wait_for_state,
};

const LAMP: &str = "m0/GPIO6";
const LAMP_COMMAND_KEY: &str = "devices/m0/GPIO6/set";

/// Removes the note that a board adds when the cluster needs more than 500 ms to confirm a local
/// command, which is a command for one of the board's own devices. On a busy machine, that can
/// happen at any time.
pub(crate) fn without_delay_note(stdout: &str) -> String {
    stdout.replace(". Applied locally: the cluster has not confirmed it yet", "")
}

/// Runs `gpio set` on `m0`, checks the response, and waits until the cluster has the level.
#[track_caller]
fn set_level(cluster: &Cluster, device: &str, level: &str) {
    let stdout = cluster.cli(0).ok(["gpio", "set", device, level]);
    assert_eq!(without_delay_note(&stdout), format!("{device} is {level}\n"));
    wait_for_state(cluster, device, level);
}

/// Writes the lamp's command key over HTTP. Returns `None` if the member is not listening.
fn put_lamp_command(cluster: &Cluster, member: usize, level: &str) -> Option<Response> {
    let mut connection = Connection::open(cluster.address(member)).ok()?;
    Some(connection.send("PUT", &format!("/kv/{LAMP_COMMAND_KEY}"), &[], level.as_bytes()))
}

/// Repeats a command for the lamp until the cluster stores it.
fn command_through_cluster(cluster: &Cluster, member: usize, level: &str) {
    wait::until("the cluster stores the command", || {
        put_lamp_command(cluster, member, level).is_some_and(|response| response.status == 200)
    });
}

/// Kills the other boards, and repeats a command for the lamp until `m0` applies it on its own.
/// Status 202 means that the command was applied, but is not stored in the cluster.
fn command_without_quorum(cluster: &mut Cluster, level: &str) {
    cluster.kill(1);
    cluster.kill(2);
    wait::until("m0 applies the command locally", || {
        put_lamp_command(cluster, 0, level).is_some_and(|response| response.status == 202)
    });
}

/// Returns whether a stored command is waiting for the device's board to come online.
fn has_pending_command(cli: &Cli, device: &str) -> bool {
    cli.json("gpio list")["devices"][device]["wanted"]["waits"] == true
}

#[test]
fn a_button_on_one_board_toggles_a_lamp_on_another() {
    let mut cluster = start_simulated_cluster();
    let cli = cli_for(&cluster, &[0, 1, 2]);

    // Turn two unused lines into a button and a lamp. Header pin 29 is GPIO5.
    assert_eq!(without_delay_note(&cli.ok("gpio set m1/pin29 input")), "m1/GPIO5 is off\n");
    set_level(&cluster, LAMP, "off");
    // A local command that the cluster confirms in time has no delay note.
    cluster.cli(0).wait_for("gpio set m0/GPIO6 off", |stdout| stdout == "m0/GPIO6 is off\n");

    // A board handles its keys in order, so it has loaded the wire when it confirms a later command
    // from another board.
    golden::assert_message("wire", &cli.ok("gpio wire m1/GPIO5 m0/GPIO6 --toggle"));
    cluster.cli(1).ok("gpio set m0/GPIO6 off");

    cli.ok("gpio press m1/GPIO5");
    wait_for_state(&cluster, LAMP, "on");
    // A wire records its result in the lamp's command key, as a client's command would.
    wait_for_key(&cluster, LAMP_COMMAND_KEY, "on");
    assert_eq!(read_key(&cluster, "devices/m0/GPIO6/reason"), "wire from m1/GPIO5");

    check_restarted_board_ignores_missed_press(&mut cluster, &cli);

    cli.ok("gpio press m1/GPIO5");
    wait_for_state(&cluster, LAMP, "off");
    golden::assert_message("remove", &cli.ok("gpio wire m1/GPIO5 m0/GPIO6 --remove"));
}

/// The lamp is on, and its button has been pressed once.
fn check_restarted_board_ignores_missed_press(cluster: &mut Cluster, cli: &Cli) {
    // The restarted board must find the lamp's level in its own write-ahead log (WAL). The WAL
    // records that an entry is committed only together with a later entry, so write one.
    cli.ok("put later entry");

    // The press must be reported before the restart, or the board would rightly treat it as new.
    cluster.kill(0);
    cli.ok("gpio press m1/GPIO5");
    wait::until("the press is reported", || read_device_info(cluster, "m1/GPIO5")["presses"] == 2);

    // The board counts `changes` from its start, so 0 identifies a report from after the restart.
    cluster.spawn(0);
    wait::until("the lamp is reported again", || read_device_info(cluster, LAMP)["changes"] == 0);
    assert_eq!(read_key(cluster, "devices/m0/GPIO6"), "on");
}

#[test]
#[ignore = "slow"]
fn a_returning_board_ignores_withdrawn_and_canceled_commands() {
    let mut cluster = start_simulated_cluster();
    let cli = cli_for(&cluster, &[1, 2]);
    cli.ok("gpio set m0/GPIO6 on");
    cluster.kill(0);
    // Wait until the remaining boards have a leader.
    cluster.leader();

    // m0 still counts as online, so the command is stored, and withdrawn when m0 does not respond.
    golden::assert_message("withdrawn", &cli.fails("gpio set m0/GPIO6 off"));

    // `--when-back` keeps a command until its board is online again.
    cli.ok("gpio set m0/GPIO6 off --when-back");
    wait::until("the command is pending", || has_pending_command(&cli, LAMP));
    cli.ok("gpio cancel m0/GPIO6");
    assert!(!has_pending_command(&cli, LAMP));

    cluster.spawn(0);
    // Neither "off" is applied, so the lamp returns to its level from before the crash.
    cluster.cli(0).wait_for("gpio get m0/GPIO6", |stdout| stdout == "on\n");
}

#[test]
#[ignore = "slow"]
fn cancels_a_pending_command_for_an_unused_line() {
    let mut cluster = start_simulated_cluster();
    let cli = cli_for(&cluster, &[1, 2]);
    cluster.kill(0);
    // Wait until the remaining boards have a leader.
    cluster.leader();

    assert_eq!(cli.json("gpio set m0/GPIO7 on --when-back")["pending"], true);
    cli.ok("gpio cancel m0/GPIO7");

    // A board handles its keys in order. Once it has applied a later command, it would also have
    // applied the canceled command.
    cluster.spawn(0);
    cli.retry("gpio set m0/GPIO6 on");
    wait_for_state(&cluster, LAMP, "on");

    let list = cluster.cli(0).json("gpio list");
    assert!(list["devices"]["m0/GPIO7"].is_null(), "the line has become a device: {list}");
    assert_eq!(cluster.value(0, "devices/m0/GPIO7"), None);
}

/// Each command expires with a lease. The board takes the command off that lease before it applies
/// it. No command may be lost when the board does this for concurrent commands.
#[test]
#[ignore = "slow"]
fn applies_concurrent_commands_for_many_devices() {
    let cluster = start_simulated_cluster();
    let cli = cli_for(&cluster, &[1, 2]);
    let devices: Vec<String> = (5..13).map(|line| format!("m0/GPIO{line}")).collect();

    for level in ["on", "off", "on"] {
        let clients: Vec<Process> =
            devices.iter().map(|device| cli.spawn(["gpio", "set", device, level])).collect();

        for (device, client) in devices.iter().zip(clients) {
            let output = client.wait();
            assert!(output.is_success(), "{output:?}");
            assert_eq!(output.stdout, format!("{device} is {level}\n"));
        }
    }
}

#[test]
#[ignore = "slow"]
fn a_board_without_a_quorum_applies_commands_for_its_own_devices() {
    let mut cluster = start_simulated_cluster();
    command_through_cluster(&cluster, 1, "off");
    wait_for_state(&cluster, LAMP, "off");

    command_without_quorum(&mut cluster, "on");
    let invalid = put_lamp_command(&cluster, 0, "maybe").unwrap();
    assert_eq!(invalid.status, 400);
    golden::assert_message("invalid level", invalid.text());

    // The local command survives a crash, and is stored in the cluster when the quorum is back.
    cluster.kill(0);
    cluster.spawn_or_resume_all();
    wait_for_key(&cluster, LAMP_COMMAND_KEY, "on");
    wait_for_state(&cluster, LAMP, "on");

    // If the cluster has received a newer command in the meantime, that command wins.
    command_without_quorum(&mut cluster, "off");
    cluster.kill(0);
    cluster.spawn(1);
    cluster.spawn(2);
    command_through_cluster(&cluster, 1, "on");

    cluster.spawn(0);
    // A report has a lease that expires while its board is offline. A missing report reads as null.
    wait::until("the lamp is reported again", || {
        !read_device_info(&cluster, LAMP)["changes"].is_null()
    });
    wait_for_state(&cluster, LAMP, "on");
    assert_eq!(read_key(&cluster, LAMP_COMMAND_KEY), "on");
}

#[test]
#[ignore = "slow"]
fn programs_can_act_as_outputs_and_sensors() {
    const CONFIG: &str = "
        [devices.blinds]
        command = '$DIR/blinds left'

        [devices.level]
        sensor-command = '$DIR/level'
        scale = 0.001
        unit = 'm'
    ";
    /// Records its arguments, but fails for the level 40%.
    const BLINDS_SCRIPT: &str = r#"#!/bin/sh
        [ "$2" = 40% ] && { echo they are stuck >&2; exit 1; }
        echo "$@" >>"$0.calls"
    "#;
    require::solder();
    let mut cluster = Cluster::with_voters(3);
    let dir = cluster.dir(0);
    write_script(&dir.join("blinds"), BLINDS_SCRIPT);
    write_script(&dir.join("level"), "#!/bin/sh\necho 1250\n");

    restart_with_config(&mut cluster, 0, CONFIG);
    // The program prints 1250, which `scale` turns into 1.25.
    wait_for_state(&cluster, "m0/level", "1.25");
    wait_for_state(&cluster, "m0/blinds", "off");

    // The command returns only after the program has run.
    let calls_file = dir.join("blinds.calls");
    let stdout = cluster.cli(0).ok("gpio set m0/blinds on");
    assert_eq!(without_delay_note(&stdout), "m0/blinds is on\n");
    // The first call, "left off", set the initial level at startup.
    assert_eq!(fs::read_to_string(&calls_file).unwrap(), "left off\nleft on\n");
    wait_for_state(&cluster, "m0/blinds", "on");

    // The client gets the program's error output, and the output keeps working.
    assert_contains(&cluster.cli(0).fails("gpio set m0/blinds 40%"), "they are stuck");
    set_level(&cluster, "m0/blinds", "off");
    assert_eq!(read_lines(&calls_file), ["left off", "left on", "left off"]);
}
