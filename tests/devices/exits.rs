//! However the server ends, outputs that need it go to their safe level, without a service manager.

use std::fs;
use std::net::TcpListener;
use std::os::unix::process::ExitStatusExt as _;
use std::process::{Command, Output};

use rustix::process::Signal;
use tempfile::TempDir;
use test_support::cluster::Cluster;
use test_support::program;
use test_support::program::{server_binary, skip_on_etcd, write_script};
use test_support::server::Server;
use test_support::wait::until;

const OUTPUTS: [&str; 3] = ["heater", "pump", "lamp"];

/// The heater has a failsafe, and the pump has a timer. The lamp keeps its level.
const SAFE: [&str; 3] = ["off", "off", "on"];

/// Gives the server outputs whose program records each call, from its next start on.
fn configure(server: &mut Server) {
    let home = server.dir().display().to_string();
    write_script(&server.dir().join("relay"), &format!("#!/bin/sh\necho $2 >> {home}/$1\n"));

    let device = |name| format!("[devices.{name}]\ncommand = \"{home}/relay {name}\"\n");
    let config = device("lamp") + &device("pump") + &device("heater") + "failsafe = \"off\"\n";
    let path = format!("{home}/solder.toml");
    fs::write(&path, config).expect("the config file is writable");
    server.set_env("SOLDER_CONFIG_FILE", &path);
}

fn solder(server: &Server, arguments: &[&str]) -> Output {
    let endpoints = format!("--endpoints={}", server.address());
    program::command(server_binary()).arg(endpoints).args(arguments).output().expect("solder runs")
}

fn calls(server: &Server) -> [String; 3] {
    OUTPUTS.map(|output| fs::read_to_string(server.dir().join(output)).unwrap_or_default())
}

fn levels(server: &Server) -> [String; 3] {
    calls(server).map(|calls| calls.lines().last().unwrap_or_default().to_owned())
}

fn switch_all_on(server: &Server) {
    for command in ["gpio set m0/heater on", "gpio set m0/lamp on", "gpio set m0/pump on --for 1h"]
    {
        until(command, || solder(server, &Vec::from_iter(command.split(' '))).status.success());
    }

    let live = server.data_dir().join("devices.live");
    let has_timer = |text: String| text.lines().next().is_some_and(|line| line.contains("timed"));
    until("the timer is recorded", || fs::read_to_string(&live).is_ok_and(has_timer));
    assert_eq!(levels(server), ["on"; 3]);
}

fn start_with_outputs_on(server: &mut Server) {
    configure(server);
    server.start();
    switch_all_on(server);
}

/// Runs `test` with a single board that has not started yet.
fn with_board(test: impl FnOnce(&mut Server)) {
    if !skip_on_etcd() {
        let home = TempDir::new().expect("a temporary directory");
        test(&mut Server::in_dir(home.path()).args(["--name=m0", "--wal-segment-bytes=2MiB"]));
    }
}

#[test]
fn every_terminating_signal_is_a_clean_stop() {
    with_board(|server| {
        for signal in "TERM INT QUIT USR1 USR2 ALRM STKFLT XCPU XFSZ VTALRM PROF IO PWR RTMIN RTMAX"
            .split(' ')
        {
            start_with_outputs_on(server);
            let kill = Command::new("bash")
                .args(["-c", &format!("kill -{signal} {}", server.pid())])
                .status();
            assert!(kill.is_ok_and(|status| status.success()));

            let status = server.wait_for_exit();
            assert_eq!(levels(server), SAFE, "{signal}");
            assert!(status.success(), "{signal}: {status}");
        }
    });
}

#[test]
fn a_crash_switches_outputs_off_despite_a_typo_in_the_config_file() {
    with_board(|server| {
        for signal in [
            Signal::ABORT,
            Signal::BUS,
            Signal::FPE,
            Signal::ILL,
            Signal::SEGV,
            Signal::SYS,
            Signal::TRAP,
        ] {
            start_with_outputs_on(server);
            fs::write(server.dir().join("solder.toml"), "[devices")
                .expect("the config file is writable");
            server.signal(signal);

            assert_eq!(server.wait_for_exit().signal(), Some(signal.as_raw()));
            assert_eq!(levels(server), SAFE, "{signal:?}");
        }
    });
}

#[test]
fn a_panic_switches_outputs_off() {
    with_board(|server| {
        // A pause point panics if it cannot create `FILE.reached`.
        let hold = server.dir().join("hold");
        fs::create_dir(hold.with_extension("reached")).expect("the directory is writable");
        server.set_env("SOLDER_TEST_HOLD_AT", &format!("WAL sync={}", hold.display()));
        start_with_outputs_on(server);

        fs::write(hold, "").expect("the directory is writable");
        solder(server, &["put", "key", "value"]);
        let status = server.wait_for_exit();
        assert!(server.log().contains("panicked"));
        assert_eq!(levels(server), SAFE);
        assert_eq!(status.signal(), Some(Signal::ABORT.as_raw()));
    });
}

#[test]
#[cfg(target_env = "gnu")]
fn a_crash_report_leads_to_the_interrupted_function() {
    with_board(|server| {
        server.start();

        // The main thread blocks signals while it starts a thread, and a busy stack can be deeper
        // than a backtrace. So let it finish its startup work.
        assert!(solder(server, &["put", "key", "value"]).status.success());
        let stat = format!("/proc/{}/stat", server.pid());
        until("the main thread sleeps", || {
            fs::read_to_string(&stat).is_ok_and(|stat| stat.contains(") S "))
        });

        server.signal(Signal::SEGV);
        assert_eq!(server.wait_for_exit().signal(), Some(Signal::SEGV.as_raw()));

        let log = server.log();
        let frames = log.lines().filter_map(|line| line.split_once("solder(+")?.1.split_once(')'));
        let functions = Command::new("addr2line")
            .arg("-Cfie")
            .arg(server_binary())
            .args(frames.map(|(offset, _)| offset))
            .output()
            .expect("addr2line comes with the C compiler");

        let functions = String::from_utf8_lossy(&functions.stdout);
        assert!(functions.contains("solder_daemon"), "{log}\n{functions}");
    });
}

#[test]
fn sighup_does_not_stop_the_server() {
    with_board(|server| {
        start_with_outputs_on(server);
        server.signal(Signal::HUP);

        assert!(solder(server, &["gpio", "set", "m0/lamp", "off"]).status.success());
        assert_eq!(levels(server), ["on", "on", "off"]);
        assert!(server.terminate().success());
    });
}

#[test]
fn a_failed_disk_switches_outputs_off() {
    with_board(|server| {
        start_with_outputs_on(server);
        fs::rename(server.data_dir(), server.dir().join("unplugged"))
            .expect("the directory exists");

        let value = "x".repeat(120_000);
        until("the WAL needs a new file", || {
            !solder(server, &["put", "key", &value]).status.success()
        });
        assert_eq!(server.wait_for_exit().code(), Some(1));
        assert_eq!(levels(server), SAFE);
    });
}

#[test]
fn a_startup_error_after_a_power_cut_switches_outputs_off_once() {
    with_board(|server| {
        start_with_outputs_on(server);
        until("the timer is durable", || server.data_dir().join("past/pump.timed").exists());
        server.kill();
        fs::remove_file(server.data_dir().join("devices.live")).expect("the file exists");

        let occupied = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let url = format!("http://{}", occupied.local_addr().expect("it is bound"));
        server.set_env("SOLDER_LISTEN_METRICS_URLS", &url);
        server.try_start().expect_err("the port is in use");
        assert_eq!(levels(server), SAFE);

        let before = calls(server);
        server.try_start().expect_err("the port is still in use");
        assert_eq!(calls(server), before);
    });
}

#[test]
fn a_second_server_leaves_the_outputs_of_the_first_alone() {
    with_board(|server| {
        start_with_outputs_on(server);
        let mut second = Server::in_dir(server.dir());
        configure(&mut second);

        second.try_start().expect_err("the data directory is in use");
        assert_eq!(levels(server), ["on"; 3]);
    });
}

#[test]
fn a_removed_board_switches_off_and_never_on_again() {
    if skip_on_etcd() {
        return;
    }
    let mut cluster = Cluster::with_voters(3);
    cluster.stop(0);
    start_with_outputs_on(cluster.server_mut(0));

    until("m0 is removed", || {
        solder(cluster.server(1), &["member", "remove", "m0"]);
        !cluster.member_ids(1).contains_key("m0")
    });
    assert!(cluster.exit_message(0).contains("was removed"));
    assert_eq!(levels(cluster.server(0)), SAFE);
    let before = calls(cluster.server(0));

    cluster.spawn(0);
    assert!(cluster.exit_message(0).contains("was removed"));
    assert_eq!(calls(cluster.server(0)), before);

    // Now no other board can tell it again.
    cluster.kill(1);
    cluster.kill(2);
    cluster.spawn(0);
    until("the board reports its removal", || {
        String::from_utf8_lossy(&solder(cluster.server(0), &["get", "key"]).stderr)
            .contains("was removed")
    });
    assert_eq!(calls(cluster.server(0)), before);

    // As a separate cluster, the board controls its outputs again.
    cluster.kill(0);
    cluster.set_env(0, "SOLDER_FORCE_NEW_CLUSTER", "true");
    start_with_outputs_on(cluster.server_mut(0));
}
