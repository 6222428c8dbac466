//! `solder queue`: each job is done by one taker, and comes back only if that has failed or died.

use std::collections::BTreeSet;
use std::fs;
use std::process::Command;

use rustix::process::Signal;
use serde_json::{Value, json};
use test_support::skip;

use super::board::Board;
use super::running::{Running, assert_has};

/// Value, state and tries of each job.
fn jobs(board: &Board) -> Value {
    let list: Vec<Value> =
        serde_json::from_str(&board.ok(&["queue", "list", "q", "-w", "json"])).expect("JSON");
    list.iter().map(|job| json!([job["value"], job["state"], job["tries"]])).collect()
}

#[test]
fn jobs_are_taken_in_order_and_leave_nothing() {
    let board = Board::new();
    board.ok(&["queue", "put", "q", "first"]);
    board.ok(&["put", "queues/q/tries/0-by-another-language", "5 of an earlier job"]);
    board.ok(&["put", "queues/q/jobs/0-by-another-language", "second"]);
    assert_eq!(board.feed(&["queue", "put", "q"], b"thi\0rd").0, 0);
    assert_eq!(
        board.ok(&["queue", "list"]),
        "QUEUE  WAITING  TAKEN  FAILED  IDLE WORKERS\nq      3        0      0       0\n"
    );
    assert_eq!(board.ok(&["queue", "take", "q"]), "first\n");
    assert_eq!(
        board.ok(&[
            "queue",
            "take",
            "q",
            "--",
            "sh",
            "-c",
            "echo $SOLDER_JOB_VALUE $SOLDER_JOB_TRY"
        ]),
        "second 1\n"
    );
    assert_eq!(board.ok(&["queue", "take", "q", "--", "cat"]), "thi\0rd");
    assert_has(
        &board.refused(&["queue", "take", "q", "--wait=200ms"]),
        "no job from q within 200ms",
    );
    assert_eq!(board.ok(&["get", "--prefix", ""]), "");
}

#[test]
fn a_job_that_never_works_is_moved_to_the_failed_jobs() {
    let board = Board::new();
    board.ok(&["queue", "put", "q", "bad"]);
    let take = |command| board.refused(&["queue", "take", "q", "--tries=2", "--", command]);
    assert_has(&take("/no/such/program"), "no such file");
    assert_eq!(jobs(&board), json!([["bad", "waiting", 0]]));
    assert_has(&take("false"), "try 1 (exit status 1). Retrying in 2s");
    assert_has(&take("false"), "try 2 (exit status 1). It was moved to the failed jobs");
    assert_eq!(jobs(&board), json!([["bad", "failed", 2]]));
    assert_eq!(board.ok(&["queue", "retry", "q"]), "1 job is back in q\n");
    // A job that kills its takers ends there too.
    let flags = ["queue", "take", "q", "--tries=1"];
    board.command(&flags).args(["--", "sh", "-c", "kill -9 $PPID"]).output().expect("it starts");
    let worker = Running::start(board.command(&flags).arg("--forever"));
    worker.until(|| jobs(&board) == json!([["bad", "failed", 1]]));
    worker.says("its worker died");
}

#[test]
fn a_job_at_the_limits_does_not_stop_the_workers() {
    let board = Board::new();
    let mut client = board.0.client();
    let value = vec![b'x'; 1_572_864];
    let largest = (0..value.len())
        .rev()
        .find(|size| client.put(b"queues/q/jobs/1", &value[..*size]).is_ok())
        .expect("a size");
    client.put(b"queues/q/jobs/2", &value[..largest - 10]).expect("it fits");
    for key_bytes in [1022, 1023, 1024] {
        client
            .put(format!("queues/q/jobs/{}", "x".repeat(key_bytes - 14)).as_bytes(), b"long")
            .expect("it fits");
    }
    client.put(b"queues/q/jobs/3", b"noted").expect("it fits");
    client.put(b"queues/q/tries/3", &[b"9 ", &value[..largest - 10]].concat()).expect("it fits");
    board.ok(&["queue", "put", "q", "good"]);
    let states = || {
        Vec::from_iter(jobs(&board).as_array().expect("a list").iter().map(|job| job[1].clone()))
    };
    let worker = |script| {
        Running::start(&mut board.command(&[
            "queue",
            "take",
            "q",
            "--forever",
            "--tries=1",
            "--ttl=6s",
            "--",
            "sh",
            "-c",
            script,
        ]))
    };
    worker("[ \"$SOLDER_JOB_VALUE\" = good ]").until(|| states() == ["failed"; 6]);
    assert_eq!(
        client.get(b"queues/q/failed/2").expect("it serves").kvs[0].value.len(),
        largest - 10
    );
    assert_eq!(board.ok(&["queue", "retry", "q"]), "6 jobs are back in q\n");
    worker("true").until(|| states().is_empty());
}

#[test]
fn a_taker_that_is_stopped_or_cut_off_gives_its_job_up() {
    let board = Board::new();
    board.ok(&["queue", "put", "q", "long"]);
    let start = |ttl| {
        let taker = Running::start(&mut board.command(&[
            "queue",
            "take",
            "q",
            "--forever",
            ttl,
            "--",
            "sh",
            "-c",
            "trap 'kill $!; exit 0' TERM; sleep 600 & echo begun >&2; wait",
        ]));
        taker.says("begun");
        taker
    };
    assert_eq!(start("--ttl=60s").stop(), Some(0));
    assert_eq!(jobs(&board), json!([["long", "waiting", 0]]));
    let taker = start("--ttl=3s");
    board.0.signal(Signal::STOP);
    taker.says("left the job to other workers");
    board.0.signal(Signal::CONT);
    taker.until(|| taker.errors().matches("begun").count() > 1);
}

/// strace holds the forked child while it redirects its input, before it asks the kernel to kill it
/// with its parent.
#[test]
fn a_worker_that_dies_while_it_starts_a_command_leaves_no_process() {
    if !skip::require_root("to trace a worker") || !skip::require_programs(&["strace"]) {
        return;
    }
    let (board, log) = (Board::new(), tempfile::NamedTempFile::new().expect("a file"));
    board.ok(&["queue", "put", "q", "job"]);
    let solder = board.command(&["queue", "take", "q", "--", "sleep", "120"]);
    let mut strace = Command::new("strace");
    // With -D, the process that starts here is the worker itself.
    strace
        .args(["-D", "-f", "-e", "trace=/dup[23]", "-e", "inject=/dup[23]:delay_enter=2s", "-o"])
        .arg(log.path());
    strace.arg(solder.get_program()).args(solder.get_args());
    let worker = Running::start(strace.env("SOLDER_ENDPOINTS", board.0.address().to_string()));
    let pids = |call: &str| {
        let log = fs::read_to_string(log.path()).expect("text");
        let lines = log.lines().filter(|line| line.contains(call));
        Vec::from_iter(lines.filter_map(|line| Some(line.split_once(' ')?.0.to_owned())))
    };
    worker.until(|| !pids(" dup").is_empty());
    worker.signal(Signal::KILL);
    worker.until(|| pids(" +++ ").contains(&pids(" dup")[0]));
}

#[test]
fn ten_takers_are_killed_at_random() {
    let count = test_support::random::env_number("ROUNDS").unwrap_or(6) * 20;
    let (board, log) = (Board::new(), tempfile::NamedTempFile::new().expect("a file"));
    let mut client = board.0.client();
    for job in 0..count {
        client.put(format!("queues/q/jobs/{job}").as_bytes(), b"").expect("it serves");
    }
    let script = format!(
        "exec >>{}; echo $SOLDER_JOB_ID $PPID begun; sleep 0.3; echo $SOLDER_JOB_ID $PPID done",
        log.path().display()
    );
    let start = || {
        Running::start(&mut board.command(&[
            "queue",
            "take",
            "q",
            "--forever",
            "--tries=99",
            "--",
            "sh",
            "-c",
            &script,
        ]))
    };
    let read = || fs::read_to_string(log.path()).expect("text");
    let (mut takers, mut killed, mut chance) =
        ([(); 10].map(|()| start()), BTreeSet::new(), fastrand::Rng::with_seed(1));
    for done in (0..count).step_by(20) {
        takers[0].until(|| read().matches("done").count() > done);
        for _ in 0..2 {
            killed.insert(
                std::mem::replace(&mut takers[chance.usize(..10)], start()).id().to_string(),
            );
        }
    }
    takers[0].until(|| jobs(&board) == json!([]));
    let log = read();
    for job in 0..count {
        let steps: Vec<_> = log
            .lines()
            .filter_map(|line| line.strip_prefix(&format!("{job} "))?.split_once(' '))
            .collect();
        let [earlier @ .., (last, "begun"), (same, "done")] = &steps[..] else {
            panic!("job {job}: {steps:?}")
        };
        assert!(
            last == same && earlier.iter().all(|(taker, _)| killed.contains(*taker)),
            "job {job}: {steps:?}"
        );
    }
    println!(
        "{count} jobs, {} takers killed, {} tries",
        killed.len(),
        log.matches("begun").count()
    );
}
