//! `lock` and `elect`: like etcdctl's, with the fencing revision, and without its gaps.

use std::io::{BufRead as _, BufReader, Read as _};
use std::os::unix::fs::symlink;
use std::process::{Child, ChildStdout, Command, Stdio};
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, poll};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;
use test_support::client::{Client, b64};
use test_support::cluster::Cluster;
use test_support::program;
use test_support::wait::until;

use super::board::{Board, Ended};
use super::moves::solder;

const PATIENCE: Duration = Duration::from_secs(30);

/// A command that runs. It is killed if the test fails.
pub(crate) struct Running {
    child: Child,
    output: BufReader<ChildStdout>,
}

impl Running {
    pub(crate) fn start(mut command: Command) -> Running {
        let mut child =
            command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("it starts");
        let output = BufReader::new(child.stdout.take().expect("an output"));
        Running { child, output }
    }

    /// The next line, once there is one, or nothing at the end.
    pub(crate) fn line(&mut self) -> String {
        if self.output.buffer().is_empty() {
            let mut output = [PollFd::new(self.output.get_ref(), PollFlags::IN)];
            let patience = PATIENCE.try_into().expect("a time");
            assert_eq!(poll(&mut output, Some(&patience)), Ok(1), "no line in {PATIENCE:?}");
        }
        let mut line = String::new();
        self.output.read_line(&mut line).expect("an output");
        line
    }

    fn signal(&self, signal: Signal) {
        let id = Pid::from_raw(self.child.id().try_into().expect("an id")).expect("not 0");
        kill_process(id, signal).expect("it runs");
    }

    /// Status, rest of the standard output, standard error.
    pub(crate) fn end(&mut self) -> Ended {
        let (mut output, mut errors) = (String::new(), String::new());
        self.output.read_to_string(&mut output).expect("text");
        self.child.stderr.take().expect("an output").read_to_string(&mut errors).expect("text");
        (self.child.wait().expect("it ends").code().expect("a status"), output, errors)
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn keys(board: &Board) -> String {
    board.ok(&["get", "--prefix", "door/", "--keys-only"])
}

#[test]
fn a_command_runs_while_the_lock_is_held() {
    let board = Board::new();
    board.ok(&["put", "k", "v"]);
    let script =
        "env | grep _LOCK_ | sort; \"$0\" get --prefix door/ -w fields | grep -e Key -e Create";
    let binary = env!("CARGO_BIN_EXE_solder");
    let told = board.ok(&["lock", "door", "--", "sh", "-c", script, binary]);
    let key =
        told.lines().next().and_then(|line| line.strip_prefix("ETCD_LOCK_KEY=")).expect("the key");
    let expected = format!(
        "ETCD_LOCK_KEY={key}\nETCD_LOCK_REV=3\nSOLDER_LOCK_KEY={key}\nSOLDER_LOCK_REVISION=3\n\"Key\" : \"{key}\"\n\
         \"CreateRevision\" : 3\n"
    );
    assert!(key.starts_with("door/") && told == expected, "{told}");
    assert_eq!(
        (keys(&board), board.ok(&["lease", "list"])),
        (String::new(), "found 0 leases\n".into())
    );
}

#[test]
fn the_exit_status_is_that_of_the_command() {
    let board = Board::new();
    let ends = |command: &[&str]| {
        let (status, _, errors) = board.run(&[&["lock", "door"], command].concat());
        (status, errors)
    };
    assert_eq!(ends(&["--", "sh", "-c", "exit 7"]), (7, "Error: exit status 7\n".into()));
    assert_eq!(ends(&["sh", "-c", "exit 7"]), (7, "Error: exit status 7\n".into()));
    assert_eq!(
        ends(&["--", "sh", "-c", "kill -9 $$"]),
        (255, "Error: signal: 9 (SIGKILL)\n".into())
    );
    let missing = "Error: /no/program: no such file or directory\n";
    assert_eq!(ends(&["/no/program"]), (1, missing.into()));
    assert_eq!(keys(&board), "");
    let lacks = "Error: lock takes a lock name argument and an optional command to execute\n";
    assert_eq!(board.run(&["lock"]), (128, String::new(), lacks.into()));
}

#[test]
fn without_a_command_the_lock_is_held_until_a_signal() {
    let board = Board::new();
    for signal in [Signal::INT, Signal::TERM, Signal::HUP] {
        let mut holder = Running::start(board.command(&["lock", "door"]));
        let (key, revision) = (holder.line(), holder.line());
        assert_eq!(keys(&board), format!("{key}\n"));
        let fields = board.ok(&["get", key.trim_end(), "-w", "fields"]);
        assert!(
            fields.contains(&format!("\"CreateRevision\" : {revision}")),
            "{revision}: {fields}"
        );
        let mut waiting = Running::start(board.command(&["lock", "door"]));
        until("both are in the queue", || keys(&board).lines().count() == 4);
        waiting.signal(signal);
        assert_eq!(waiting.end(), (1, String::new(), "Error: context canceled\n".into()));
        assert_eq!(keys(&board), format!("{key}\n"));
        holder.signal(signal);
        assert_eq!(
            (holder.end(), keys(&board)),
            ((0, String::new(), String::new()), String::new())
        );
    }
}

#[test]
fn a_limited_wait() {
    let board = Board::new();
    let mut holder = Running::start(board.command(&["lock", "door"]));
    holder.line();
    let (status, _, errors) = board.run(&["lock", "--wait", "300ms", "door", "--", "true"]);
    assert_eq!((status, &*errors), (1, "Error: did not get the lock \"door\" within 300ms\n"));
    assert_eq!(keys(&board).lines().count(), 2, "one key, and an empty line");
    board.ok(&["lock", "--wait", "10s", "hall", "--", "true"]);
}

#[test]
fn a_wait_for_a_server_that_starts_later() {
    let mut board = Board::new();
    board.0.kill();
    let mut waiting =
        Running::start(board.command(&["lock", "--wait", "1m", "door", "--", "echo", "held"]));
    board.0.start();
    let (status, output, errors) = waiting.end();
    assert_eq!((status, &*output), (0, "held\n"), "{errors}");
}

/// Scripts that call etcdctl get its output.
#[test]
fn under_the_name_etcdctl_the_output_is_its_own() {
    let board = Board::new();
    let scratch = tempfile::tempdir().expect("a directory");
    let etcdctl = scratch.path().join("etcdctl");
    symlink(env!("CARGO_BIN_EXE_solder"), &etcdctl).expect("a link");
    let run = |arguments: &[&str]| {
        let mut command = program::command(&etcdctl);
        command.env_clear().env("ETCDCTL_ENDPOINTS", board.0.address().to_string()).args(arguments);
        Running::start(command)
    };
    let mut lock = run(&["lock", "door"]);
    assert!(lock.line().starts_with("door/"));
    assert_eq!(lock.line(), "\n");
    lock.signal(Signal::TERM);
    assert_eq!(lock.end(), (0, String::new(), String::new()));
    let mut leader = run(&["elect", "door", "hall"]);
    assert!(leader.line().starts_with("door/"));
    assert_eq!(leader.line(), "hall\n");
    leader.signal(Signal::TERM);
    assert_eq!(leader.end(), (0, String::new(), String::new()));
}

/// etcdctl says nothing, and lets the command go on beside the next holder's.
#[test]
fn a_command_is_told_to_end_when_the_lock_is_lost() {
    let board = Board::new();
    let script =
        "trap 'echo told; exit 0' TERM; echo $SOLDER_LOCK_KEY; while :; do sleep 0.1; done";
    let mut holder =
        Running::start(board.command(&["lock", "--ttl", "6s", "door", "--", "sh", "-c", script]));
    let key = holder.line();
    let lease = key.trim_end().strip_prefix("door/").expect("a key").to_owned();
    board.ok(&["lease", "revoke", &lease]);
    let (status, output, errors) = holder.end();
    assert_eq!((status, output.as_str()), (1, "told\n"), "{errors}");
    assert!(errors.starts_with("Error: session expired. Stopping the command"), "{errors}");
    let mut holder = Running::start(board.command(&["lock", "--ttl", "6s", "door"]));
    let lease = holder.line().trim_end().strip_prefix("door/").expect("a key").to_owned();
    board.ok(&["lease", "revoke", &lease]);
    holder.line();
    assert_eq!(holder.end(), (1, String::new(), format!("Error: session expired. {LOST}\n")));
}

const LOST: &str =
    "The lease was lost or could not be renewed, so another client may take over soon";

/// Its end tells a script that another candidate can lead. Nothing is left to give back.
#[test]
fn a_leader_whose_board_is_gone_ends_without_waiting_for_it() {
    let board = Board::new();
    let mut leader = Running::start(board.command(&["elect", "--ttl", "6s", "pump", "hall"]));
    assert!(leader.line().starts_with("pump/"));
    assert_eq!((leader.line(), leader.line()), ("hall\n".into(), "2\n".into()));
    drop(board);
    assert_eq!(leader.end(), (1, String::new(), format!("Error: session expired. {LOST}\n")));
}

/// The first holder has lost the lock, and does not know it yet.
#[test]
fn a_write_with_the_lock_is_refused_without_it() {
    let board = Board::new();
    let script = "\"$0\" put --if-locked k 1; \"$0\" lease revoke ${SOLDER_LOCK_KEY#door/}; \"$0\" put --if-locked k 2";
    let binary = env!("CARGO_BIN_EXE_solder");
    let (status, output, errors) =
        board.run(&["lock", "--ttl=1h", "door", "--", "sh", "-c", script, binary]);
    assert!(status == 1 && output.starts_with("OK\nlease "), "{status} {output} {errors}");
    assert!(
        errors.contains("nothing was changed: the lock \"door/") && errors.contains("was lost"),
        "{errors}"
    );
    assert_eq!(board.ok(&["get", "k"]), "k\n1\n");
    let (status, _, errors) = board.run(&["put", "--if-locked", "k", "3"]);
    assert!(status == 128 && errors.contains("SOLDER_LOCK_KEY"), "{errors}");
}

#[test]
fn a_signal_to_end_reaches_the_command_first() {
    let board = Board::new();
    let script = "trap 'sleep 0.5; \"$0\" get --prefix door/ --keys-only; exit 3' TERM; echo ready; while :; do sleep 0.1; done";
    let command = ["lock", "door", "--", "sh", "-c", script, env!("CARGO_BIN_EXE_solder")];
    let mut holder = Running::start(board.command(&command));
    assert_eq!(holder.line(), "ready\n");
    holder.signal(Signal::TERM);
    let (status, output, errors) = holder.end();
    assert_eq!(status, 3, "{errors}");
    assert!(
        output.starts_with("door/"),
        "the lock was given back before the command has ended: {output:?}"
    );
}

#[test]
fn one_command_at_a_time() {
    let board = Board::new();
    let script = "mkdir \"$0\" && sleep 0.05 && rmdir \"$0\"";
    let scratch = tempfile::tempdir().expect("a directory");
    let place = scratch.path().join("taken");
    let place = place.to_str().expect("text");
    let start =
        |_| Running::start(board.command(&["lock", "door", "--", "sh", "-c", script, place]));
    let mut all: Vec<Running> = (0..8).map(start).collect();
    for one in &mut all {
        assert_eq!(one.end(), (0, String::new(), String::new()));
    }
}

#[test]
fn candidates_and_observers() {
    let board = Board::new();
    let mut observer = Running::start(board.command(&["elect", "-l", "door"]));
    let mut first = Running::start(board.command(&["elect", "door", "hall"]));
    let key = first.line();
    assert_eq!((first.line(), first.line()), ("hall\n".into(), "2\n".into()));
    assert_eq!((observer.line(), observer.line()), (key, "hall\n".into()));
    let mut second = Running::start(board.command(&["elect", "door", "attic"]));
    until("both are candidates", || keys(&board).lines().count() == 4);
    first.signal(Signal::INT);
    assert_eq!(first.end(), (0, String::new(), String::new()));
    let key = second.line();
    assert_eq!((second.line(), second.line()), ("attic\n".into(), "3\n".into()));
    assert_eq!((observer.line(), observer.line()), (key, "attic\n".into()));
    for one in [&mut second, &mut observer] {
        one.signal(Signal::TERM);
        assert_eq!(one.end(), (0, String::new(), String::new()));
    }
    for (arguments, lacks) in [
        (
            &["elect"][..],
            "elect takes one election name argument and an optional proposal argument",
        ),
        (&["elect", "door"], "no proposal argument but -l not set"),
        (&["elect", "-l", "door", "hall"], "proposal given but -l is set"),
    ] {
        assert_eq!(board.run(arguments), (128, String::new(), format!("Error: {lacks}\n")));
    }
}

/// A paused board accepts connections, and never answers. The other two go on.
#[test]
fn a_command_that_waits_at_a_board_that_hangs() {
    let cluster = Cluster::with_voters(3);
    let (leader, follower) = (cluster.leader(), cluster.follower());
    let mut client: Client = cluster.client(leader);
    client.call("/v3/lease/grant", &json!({"ID": "7", "TTL": "1000"})).expect("a lease");
    client.call("/v3/lock/lock", &json!({"name": b64(b"door"), "lease": "7"})).expect("the lock");
    let endpoints = [follower, leader].map(|place| cluster.address(place).to_string());
    let mut waiting = Running::start(solder(&endpoints, &["lock", "--ttl", "9s", "door"]));
    until("it waits", || client.prefix(b"door/").is_ok_and(|found| found.kvs.len() == 2));
    cluster.signal(follower, Signal::STOP);
    client.call("/v3/lock/unlock", &json!({"key": b64(b"door/7")})).expect("an answer");
    let begun = Instant::now();
    assert!(waiting.line().starts_with("door/"));
    assert!(begun.elapsed() < Duration::from_secs(15), "after {:?}", begun.elapsed());
    cluster.signal(follower, Signal::CONT);
    waiting.signal(Signal::TERM);
    assert_eq!(waiting.end().0, 0);
}
