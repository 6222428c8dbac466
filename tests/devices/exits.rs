//! Tests that outputs go to their safe level however the server exits, without help from systemd.
//!
//! The board has three outputs, whose program records each level. The heater has a failsafe and the
//! pump runs on a timer, so both must be switched off. The lamp must keep its level, unless the
//! board is removed.
//!
//! An output's *failsafe* is the level that it takes when its board stops or loses the cluster. Its
//! *safe level* is the failsafe, or else "off". The program is the script `relay NAME LEVEL`, which
//! appends the level to the file `relay.NAME`. In a config, `$DIR` is the board's directory.

use std::fs;
use std::net::TcpListener;
use std::os::unix::process::ExitStatusExt as _;

use rustix::process::Signal;
use test_support::{Cli, Cluster, Server, assert_contains, require, wait};

use super::fixture::{
    cut_power, install_recording_relay, recorded_levels, set_config, wait_until_timer_is_recorded,
};

const CONFIG: &str = "
[devices.lamp]
command = '$DIR/relay lamp'

[devices.pump]
command = '$DIR/relay pump'

[devices.heater]
command = '$DIR/relay heater'
failsafe = 'off'
";

const OUTPUTS: [&str; 3] = ["heater", "pump", "lamp"];
const ALL_ON: &str = "heater=on pump=on lamp=on";
const SAFE_LEVELS: &str = "heater=off pump=off lamp=on";

/// The errors of a board that was removed from its cluster contain this phrase.
const REMOVED_MARKER: &str = "was removed";

/// Returns a stopped server. Its write-ahead log (WAL) has small files, so that a test can fill one
/// quickly.
fn new_server() -> Server {
    require::solder();
    Server::new().args("--name=m0 --wal-segment-bytes=2MiB")
}

fn configure_outputs(server: &mut Server) {
    install_recording_relay(server);
    set_config(server, CONFIG);
}

fn start_with_outputs_on(server: &mut Server) {
    configure_outputs(server);
    server.start();

    let cli = server.cli();
    cli.retry("gpio set m0/heater on");
    cli.retry("gpio set m0/lamp on");
    cli.retry("gpio set m0/pump on --for 1h");
    wait_until_timer_is_recorded(server, "pump");
    assert_eq!(current_levels(server), ALL_ON);
}

fn relay_call_count(server: &Server) -> usize {
    OUTPUTS.iter().map(|output| recorded_levels(server, output).len()).sum()
}

/// Returns the current levels, in the format of [`ALL_ON`].
fn current_levels(server: &Server) -> String {
    let level =
        |output| format!("{output}={}", recorded_levels(server, output).pop().unwrap_or_default());
    OUTPUTS.map(level).join(" ")
}

#[test]
#[ignore = "slow"]
fn every_terminating_signal_causes_a_clean_stop() {
    let mut server = new_server();

    for signal in [
        "TERM", "INT", "QUIT", "USR1", "USR2", "ALRM", "STKFLT", "XCPU", "XFSZ", "VTALRM", "PROF",
        "IO", "PWR", "RTMIN", "RTMAX",
    ] {
        start_with_outputs_on(&mut server);

        // bash knows the numbers of the real-time signals.
        Cli::new().program("bash").ok(["-c", &format!("kill -{signal} {}", server.pid())]);

        let status = server.wait_for_exit();
        assert_eq!(current_levels(&server), SAFE_LEVELS, "{signal}");
        assert!(status.success(), "{signal}: {status}");
    }
}

#[test]
#[ignore = "slow"]
fn a_crash_switches_outputs_off_despite_a_typo_in_the_config_file() {
    let mut server = new_server();

    for signal in [
        Signal::ABORT,
        Signal::BUS,
        Signal::FPE,
        Signal::ILL,
        Signal::SEGV,
        Signal::SYS,
        Signal::TRAP,
    ] {
        start_with_outputs_on(&mut server);
        // Damage the config file. The crashing server must not need to read it.
        fs::write(server.path("solder.toml"), "[devices").unwrap();

        server.signal(signal);

        assert_eq!(server.wait_for_exit().signal(), Some(signal.as_raw()));
        assert_eq!(current_levels(&server), SAFE_LEVELS, "{signal:?}");
    }
}

#[test]
#[ignore = "slow"]
fn a_panic_switches_outputs_off() {
    let mut server = new_server();

    // Make the server panic, by breaking a test hook. The hook pauses each WAL sync while the file
    // `hold` exists. It first writes the file `hold.reached`, and panics if that fails. A directory
    // with that name makes the write fail. So the first put after `hold` is created causes a panic,
    // which the server turns into SIGABRT.
    let hold_file = server.path("hold");
    fs::create_dir(server.path("hold.reached")).unwrap();
    server.set_env("SOLDER_TEST_HOLD_AT", &format!("WAL sync={}", hold_file.display()));
    start_with_outputs_on(&mut server);

    fs::write(hold_file, "").unwrap();
    server.cli().run("put key value");

    assert_eq!(server.wait_for_exit().signal(), Some(Signal::ABORT.as_raw()));
    assert_contains(&server.log(), "panicked");
    assert_eq!(current_levels(&server), SAFE_LEVELS);
}

#[test]
#[ignore = "slow"]
#[cfg(target_env = "gnu")]
fn the_backtrace_of_a_crash_includes_the_interrupted_function() {
    let mut server = new_server();
    server.start();

    // The main thread blocks signals while it starts a thread, and a busy stack can be deeper than
    // a backtrace. So let it finish its startup work.
    server.cli().ok("put key value");
    // This file has `PID (NAME) STATE ...` for the main thread, where the state `S` is sleeping.
    let stat_file = format!("/proc/{}/stat", server.pid());
    wait::until("the main thread sleeps", || {
        fs::read_to_string(&stat_file).unwrap().contains(") S ")
    });

    server.signal(Signal::SEGV);
    assert_eq!(server.wait_for_exit().signal(), Some(Signal::SEGV.as_raw()));

    // The main thread was waiting in the crate `solder_daemon`.
    assert_contains(&functions_in_backtrace(&server.log()), "solder_daemon");
}

/// Turns the frames in a crash log, which look like `solder(+0x1a2b)`, into function names.
#[cfg(target_env = "gnu")]
fn functions_in_backtrace(log: &str) -> String {
    let binary = test_support::program::server_binary();
    let mut args = vec!["--demangle", "--functions", "--inlines", "-e", binary.to_str().unwrap()];
    for frame in log.split("solder(+").skip(1) {
        let (offset, _) = frame.split_once(')').unwrap();
        args.push(offset);
    }
    Cli::new().program("addr2line").ok(args)
}

/// SIGHUP only reloads the config, so the outputs keep their levels and still accept commands.
#[test]
#[ignore = "slow"]
fn sighup_does_not_stop_the_server() {
    let mut server = new_server();
    start_with_outputs_on(&mut server);

    server.signal(Signal::HUP);

    server.cli().ok("gpio set m0/lamp off");
    assert_eq!(current_levels(&server), "heater=on pump=on lamp=off");
    assert!(server.terminate().success());
}

#[test]
#[ignore = "slow"]
fn a_failed_disk_triggers_failsafes_and_leaves_the_server_in_control() {
    let mut server = new_server();
    start_with_outputs_on(&mut server);

    // Renaming the data directory imitates a lost disk. Open files keep working, so the server
    // fails only when the WAL needs a new file. About 18 of these values fill a file of 2 MiB.
    fs::rename(server.data_dir(), server.path("unplugged")).unwrap();
    let value = "x".repeat(120_000);
    wait::until("a write fails", || !server.cli().run(["put", "key", &value]).is_success());

    wait::until("the failsafe applies", || current_levels(&server) == "heater=off pump=on lamp=on");
    assert!(server.terminate().success());
    assert_eq!(current_levels(&server), SAFE_LEVELS);
}

#[test]
#[ignore = "slow"]
fn a_startup_error_after_a_power_cut_switches_outputs_off_once() {
    let mut server = new_server();
    start_with_outputs_on(&mut server);
    // When a timer starts, the server also creates this empty marker file, which survives a power
    // cut. The pump has no failsafe, so without the marker it would be left on.
    wait::until("the timer is durable", || server.data_dir().join("past/pump.timed").exists());
    // This kills the server, and deletes its unsynced record of the outputs. Only the marker file
    // above still shows that the pump had a timer.
    cut_power(&mut server);

    let occupied_port = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", occupied_port.local_addr().unwrap());
    server.set_env("SOLDER_LISTEN_METRICS_URLS", &url);
    server.try_start().expect_err("the port is in use");
    // Even a server that fails to start must first switch off what its predecessor has left on.
    assert_eq!(current_levels(&server), SAFE_LEVELS);

    let calls_before = relay_call_count(&server);
    server.try_start().expect_err("the port is still in use");
    // The outputs are safe already, so a second failed start must not run their programs again.
    assert_eq!(relay_call_count(&server), calls_before);
}

#[test]
#[ignore = "slow"]
fn a_second_server_does_not_switch_the_outputs_of_the_first() {
    let mut server = new_server();
    start_with_outputs_on(&mut server);
    let mut second_server = Server::in_dir(server.dir());
    configure_outputs(&mut second_server);

    second_server.try_start().expect_err("the data directory is in use");

    assert_eq!(current_levels(&server), ALL_ON);
}

#[test]
#[ignore = "slow"]
fn a_removed_board_switches_its_outputs_off_and_leaves_them_off() {
    require::solder();
    let mut cluster = Cluster::with_voters(3);
    cluster.stop(0);
    start_with_outputs_on(cluster.server_mut(0));

    wait::until("m0 is removed", || {
        cluster.cli(1).run("member remove m0");
        !cluster.member_ids(1).contains_key("m0")
    });
    assert_contains(&cluster.wait_for_exit_error(0), REMOVED_MARKER);
    assert_eq!(current_levels(cluster.server(0)), "heater=off pump=off lamp=off");
    let calls_before = relay_call_count(cluster.server(0));

    // After a restart, the board exits again without switching anything.
    cluster.spawn(0);
    assert_contains(&cluster.wait_for_exit_error(0), REMOVED_MARKER);
    assert_eq!(relay_call_count(cluster.server(0)), calls_before);

    // The board remembers its removal even if no other board is online. No peer can confirm the
    // removal now, so the board keeps running, but rejects requests and switches nothing.
    cluster.kill(1);
    cluster.kill(2);
    cluster.spawn(0);
    wait::until("the board reports its removal", || {
        cluster.cli(0).run("get key").stderr.contains(REMOVED_MARKER)
    });
    assert_eq!(relay_call_count(cluster.server(0)), calls_before);

    // As a separate cluster, the board controls its outputs again.
    cluster.kill(0);
    cluster.set_env(0, "SOLDER_FORCE_NEW_CLUSTER", "true");
    start_with_outputs_on(cluster.server_mut(0));
}
