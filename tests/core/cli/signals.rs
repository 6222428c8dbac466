//! Commands that keep running must not handle a signal that their parent has set to be ignored.
//! Otherwise, a command that was started with `nohup` would stop when the user logs out.

use std::fs;

use rustix::process::Signal;
use test_support::Server;

use super::helpers::wait_for_stderr;

/// Starts a command with SIGHUP and SIGINT ignored, and with all of its output on standard error.
/// The `-` becomes the shell's `$0`, so that `"$@"` is the whole command that follows.
const IGNORE_SIGNALS: [&str; 4] = ["sh", "-c", r#"trap '' HUP INT; exec "$@" >&2"#, "-"];

/// Asks the kernel whether a process ignores a signal.
fn is_ignored(pid: u32, signal: Signal) -> bool {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:")).unwrap();
    let mask = u64::from_str_radix(mask.trim(), 16).unwrap();

    // Bit 0 stands for signal 1.
    let signal_bit = 1 << (signal.as_raw() - 1);
    mask & signal_bit != 0
}

#[test]
#[ignore = "slow"]
fn an_ignored_signal_stays_ignored() {
    // Give each command something to work on.
    let server = Server::new().started();
    let mirror_source = Server::new().started();
    fs::write(server.path("template.j2"), "x").unwrap();
    server.cli().ok("queue put q job");
    // `elect --listen observed` prints its marker, the leader's key, only if there is a leader.
    let _leader = server.cli().spawn("elect observed v");

    let cli = server.cli().current_dir(server.dir()).wrapper(IGNORE_SIGNALS);
    let child = "sh -c 'echo ready >&2; exec sleep 20'";

    // Each command has installed its signal handlers when it prints the marker.
    for (command, ready_marker) in [
        (format!("queue take q -- {child}"), "ready"),
        (format!("lock l -- {child}"), "ready"),
        (format!("service run web --port=80 -- {child}"), "ready"),
        ("render template.j2 out".to_owned(), "was written"),
        (format!("mirror http://{} --prefix=m/", mirror_source.address()), "mirroring"),
        ("elect election v".to_owned(), "election/"),
        ("elect --listen observed".to_owned(), "observed/"),
    ] {
        let mut process = cli.spawn(&command);
        wait_for_stderr(&process, ready_marker);

        assert!(is_ignored(process.id(), Signal::HUP), "{command}");
        assert!(is_ignored(process.id(), Signal::INT), "{command}");

        // Unlike a kill, this also stops the child.
        process.signal(Signal::TERM);
        process.wait_for_exit();
    }
}
