//! What happens to the descendants of a command that `lock`, `queue take`, `service run` or `watch`
//! runs. The descendants inherit a file lock on `busy`, which is free when all of them have exited.

use std::fs;
use std::os::unix::process::CommandExt as _;

use rustix::process::{Pid, Signal, kill_process, kill_process_group};
use test_support::process::Process;
use test_support::{Cli, Server, assert_contains, require, wait};

use crate::cli::helpers::wait_for_stderr;

const COMMANDS: [&str; 4] = ["lock door", "queue take q", "service run web", "watch --now k"];

/// Starts processes in the background, in another process group, and as a daemon.
const DESCENDANTS: &str = "
    exec 9>busy; flock 9
    sleep 100 &
    timeout 100 sleep 100 &
    (setsid sh -c 'echo ready >&2; exec sleep 100' &)";

/// Fails if a descendant is still running.
const NEXT_HOLDER: &str = "lock door -- flock --nonblock busy true";

/// Starts a server that has work for each of `COMMANDS`.
fn start_server() -> (Server, Cli) {
    let server = Server::new().started();
    let cli = server.cli().current_dir(server.dir());
    cli.ok("put k v");
    cli.ok("queue put q job");
    (server, cli)
}

/// Runs `script` under a `solder` that leads a process group, and waits until it prints "ready".
fn start(cli: &Cli, command: &str, script: &str) -> Process {
    let mut command = cli.command(command);
    command.args(["--", "sh", "-c", script]).process_group(0);

    let process = Process::spawn(command);
    wait_for_stderr(&process, "ready");
    process
}

fn start_ignoring_sigterm(cli: &Cli, command: &str) -> Process {
    start(cli, command, &format!("trap '' TERM; {DESCENDANTS}; wait"))
}

fn signal_group(leader: &Process, signal: Signal) {
    kill_process_group(Pid::from_raw(leader.id().cast_signed()).unwrap(), signal).unwrap();
}

fn is_busy(cli: &Cli) -> bool {
    !cli.clone().program("flock").run("--nonblock busy true").is_success()
}

#[test]
fn a_stop_signal_ends_all_descendants_before_solder_exits() {
    let (_server, cli) = start_server();

    for (command, status) in COMMANDS.into_iter().zip([Some(255), Some(1), Some(143), None]) {
        let mut solder = start(&cli, command, &format!("{DESCENDANTS}; wait"));
        solder.signal(Signal::TERM);
        assert_eq!(solder.wait_for_exit(), status, "{command}");
        assert!(!is_busy(&cli), "{command}");

        let mut solder = start(&cli, command, &format!("trap 'exit 0' HUP; {DESCENDANTS}; wait"));
        signal_group(&solder, Signal::HUP);
        solder.wait_for_exit();
        assert!(!is_busy(&cli), "{command}");
    }
}

#[test]
fn killing_the_process_group_ends_all_descendants() {
    let (_server, cli) = start_server();

    for command in COMMANDS {
        let solder = start(&cli, command, &format!("{DESCENDANTS}; wait"));
        signal_group(&solder, Signal::KILL);
        wait::until(&format!("the processes of `{command}` have exited"), || !is_busy(&cli));
    }
}

#[test]
fn a_signal_for_the_parent_of_the_command_reaches_solder() {
    let (_server, cli) = start_server();

    for signal in ["TERM", "KILL"] {
        let script = format!("{DESCENDANTS}; echo ready >&2; kill -{signal} $PPID; wait");
        assert_eq!(start(&cli, "watch --now k", &script).wait_for_exit(), None);
        assert!(!is_busy(&cli), "{signal}");
    }
}

#[test]
fn deleting_the_key_ends_all_descendants() {
    let (_server, cli) = start_server();

    for (command, prefix) in [("lock door", "door/"), ("queue take q", "queues/q/taken/")] {
        let mut solder = start_ignoring_sigterm(&cli, &format!("{command} --ttl 1h"));
        cli.ok(["del", "--prefix", prefix]);
        assert_eq!(solder.wait_for_exit(), Some(1), "{command}");
        assert!(!is_busy(&cli), "{command}");
    }
}

#[test]
#[ignore = "slow"]
fn the_descendants_of_a_suspended_holder_end_before_the_next_holder_starts() {
    let (_server, cli) = start_server();
    let holder = start_ignoring_sigterm(&cli, "lock door --ttl 6s");

    signal_group(&holder, Signal::STOP);
    cli.ok(NEXT_HOLDER);

    signal_group(&holder, Signal::CONT);
    let output = holder.wait();
    assert_eq!(output.code, Some(1), "{output:?}");
    assert_contains(&output.stderr, "Stopping the command");
}

#[test]
#[ignore = "slow"]
fn the_lock_is_held_until_descendants_that_ignore_sigterm_are_killed() {
    let (_server, cli) = start_server();
    let script = format!("(trap '' TERM; {DESCENDANTS}; wait); echo next step");
    let holder = start(&cli, "lock door --ttl 4s", &script);

    holder.signal(Signal::TERM);
    cli.ok(NEXT_HOLDER);

    // The wait was longer than the TTL, so this also shows that the lease was renewed.
    let output = holder.wait();
    assert_eq!((output.code, &*output.stdout), (Some(255), ""), "{output:?}");
}

#[test]
#[ignore = "slow"]
fn a_script_that_waits_for_a_child_gets_to_run_its_trap() {
    let (_server, cli) = start_server();
    let script = "trap 'sleep 0.2 && exit 3' TERM; sh -c 'echo ready >&2; exec sleep 100'";

    assert_eq!(start(&cli, "lock door", script).terminate().code, Some(3));
}

/// Starts a command that succeeds immediately. Its daemon runs until the file `finish` exists.
fn start_with_daemon(cli: &Cli, command: &str) -> Process {
    let daemon = "while [ -e busy ] && [ ! -e finish ]; do sleep 0.05; done";
    let script = format!("exec 9>busy; flock 9; (setsid sh -c '{daemon}' &); echo ready >&2");

    let holder = start(cli, command, &script);
    wait_for_stderr(&holder, "Waiting for its background processes");
    holder
}

#[test]
#[ignore = "slow"]
fn a_lock_or_job_is_held_until_background_processes_finish() {
    for (command, prefix) in [("lock door", "door/"), ("queue take q", "queues/q/")] {
        let (server, cli) = start_server();
        let keys = || cli.ok(format!("get --prefix --keys-only {prefix}"));

        let holder = start_with_daemon(&cli, command);
        assert!(is_busy(&cli));
        assert_contains(&keys(), prefix);

        fs::write(server.dir().join("finish"), "").unwrap();
        assert!(holder.wait().is_success());
        assert!(!is_busy(&cli));
        assert_eq!(keys(), "");
    }
}

#[test]
#[ignore = "slow"]
fn a_signal_or_a_lost_lock_ends_the_wait_for_background_processes() {
    let (_server, cli) = start_server();

    for signal in [Signal::TERM, Signal::INT, Signal::KILL] {
        let holder = start_with_daemon(&cli, "lock door --ttl 4s");
        holder.signal(signal);
        cli.ok(NEXT_HOLDER);
    }

    let holder = start_with_daemon(&cli, "lock door");
    cli.ok("del --prefix door/");
    assert_eq!(holder.wait().code, Some(1));
    assert!(!is_busy(&cli));
}

#[test]
fn a_failed_command_leaves_no_process_for_the_next_holder() {
    let (_server, cli) = start_server();
    let script =
        "exec 9>busy; flock 9; (setsid sleep 100 >/dev/null 2>&1 &); echo ready >&2; exit 3";

    assert_eq!(start(&cli, "lock door", script).wait().code, Some(3));
    cli.ok(NEXT_HOLDER);
}

#[test]
fn a_command_without_a_lock_can_leave_a_daemon() {
    let (_server, cli) = start_server();
    let script = "exec 9>busy; flock 9; sleep 100 >/dev/null 2>&1 & echo $!; echo ready >&2";

    for command in ["service run web", "watch --rev 1 --once k"] {
        let output = start(&cli, command, script).wait();
        assert!(output.is_success() && is_busy(&cli), "{output:?}");

        let daemon = output.stdout.lines().last().unwrap().parse().unwrap();
        kill_process(Pid::from_raw(daemon).unwrap(), Signal::KILL).unwrap();
    }
}

#[test]
#[ignore = "needs root"]
fn works_as_pid_1() {
    require::root("to create a PID namespace");
    let (_server, cli) = start_server();
    let cli = cli.wrapper("unshare --pid --kill-child --mount-proc");

    let script = format!("{DESCENDANTS}; echo ready >&2; kill 1; wait");
    assert_eq!(start(&cli, "lock door", &script).wait().code, Some(255));
    assert_eq!(start(&cli, "watch --now k", &script).wait().code, Some(143));
}
