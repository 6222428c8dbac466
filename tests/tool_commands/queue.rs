//! `solder queue`: one worker runs each job. A job runs again only if its command has failed or its
//! worker has died. `queue take` is the worker, and holds its job with a lease.
//!
//! All tests use the queue `q`, which has these keys:
//!
//! | Key | Value |
//! |---|---|
//! | `queues/q/jobs/ID` | A job |
//! | `queues/q/tries/ID` | The number of attempts, a space, and why the last one failed |
//! | `queues/q/failed/ID` | A job that has used up its `--tries` |

use std::collections::BTreeSet;
use std::fs;

use rustix::process::Signal;
use serde_json::{Value, json};
use test_support::golden::assert_message;
use test_support::{Cli, Process, Server, random, require, wait};

use crate::cli::helpers::wait_for_stderr;

/// Parts of a worker's log lines: about a job whose worker has died, and about its own lost lease.
const DEAD_WORKER_MARKER: &str = "its worker died";
const LOST_LEASE_MARKER: &str = "left the job to other workers";

/// Starts a worker that runs a shell script for each job, until it is stopped.
fn spawn_worker(cli: &Cli, flags: &str, script: &str) -> Process {
    let mut args = vec!["queue", "take", "q", "--forever"];
    args.extend(flags.split(' '));
    args.extend(["--", "sh", "-c", script]);
    cli.spawn(args)
}

fn jobs(cli: &Cli) -> Vec<Value> {
    cli.json("queue list q").as_array().unwrap().clone()
}

/// Returns the value, the state and the number of attempts of the queue's only job.
#[track_caller]
fn only_job(cli: &Cli) -> Value {
    let jobs = jobs(cli);
    let [job] = jobs.as_slice() else { panic!("expected one job: {jobs:?}") };
    json!({ "value": job["value"], "state": job["state"], "tries": job["tries"] })
}

#[test]
fn jobs_are_taken_in_order_and_leave_no_keys() {
    let server = Server::new().started();
    let cli = server.cli();
    cli.ok("queue put q first");
    // Any client can add a job with a plain put. Jobs are taken in order of creation, whatever
    // their IDs. A `tries` key that is older than its job belongs to an earlier job with that ID,
    // so the job's first attempt still has the number 1.
    cli.ok("put queues/q/tries/0-plain-put '5 of an earlier job'");
    cli.ok("put queues/q/jobs/0-plain-put second");
    server.cli().stdin("thi\0rd").ok("queue put q");
    assert_eq!(
        cli.ok("queue list"),
        "QUEUE  WAITING  TAKEN  FAILED  IDLE WORKERS\n\
         q      3        0      0       0\n"
    );

    // A worker prints the job, or passes it to a command in a variable and on standard input.
    assert_eq!(cli.ok("queue take q"), "first\n");
    let echo = "queue take q -- sh -c 'echo $SOLDER_JOB_VALUE $SOLDER_JOB_TRY'";
    assert_eq!(cli.ok(echo), "second 1\n");
    assert_eq!(cli.ok("queue take q -- cat"), "thi\0rd");

    assert_message("empty queue", &cli.fails("queue take q --wait=200ms"));
    assert_eq!(cli.ok("get --prefix ''"), "");
}

#[test]
#[ignore = "slow"]
fn a_job_is_marked_as_failed_after_its_last_attempt() {
    let server = Server::new().started();
    let cli = server.cli();
    cli.ok("put queues/q/jobs/1 bad");

    // A command that cannot start is not the job's fault, so it does not count as an attempt.
    assert_message("no program", &cli.fails("queue take q --tries=2 -- /no/such/program"));
    assert_eq!(only_job(&cli), json!({ "value": "bad", "state": "waiting", "tries": 0 }));

    assert_message("attempt 1", &cli.fails("queue take q --tries=2 -- false"));
    assert_message("attempt 2", &cli.fails("queue take q --tries=2 -- false"));
    assert_eq!(only_job(&cli), json!({ "value": "bad", "state": "failed", "tries": 2 }));

    // After a retry, the count starts again. An attempt that kills its worker counts too.
    assert_message("retry", &cli.ok("queue retry q"));
    cli.run("queue take q --tries=1 -- sh -c 'kill -9 $PPID'");
    // When the dead worker's lease expires, this worker finds that the job's only attempt is used
    // up. It marks the job as failed without running it.
    let worker = cli.spawn("queue take q --tries=1 --forever");
    wait_for_stderr(&worker, DEAD_WORKER_MARKER);
    let failed = json!({ "value": "bad", "state": "failed", "tries": 1 });
    wait::until("the job has failed", || jobs(&cli).len() == 1 && only_job(&cli) == failed);
}

/// Adds six jobs whose value, key or counter is at or near the server's size limit. Returns the
/// size of the value of job 2.
fn add_jobs_at_the_size_limits(server: &Server) -> usize {
    const REQUEST_LIMIT_BYTES: usize = 1_572_864;
    const JOB_PREFIX: &str = "queues/q/jobs/";
    let mut client = server.client();

    // Job 1 has the largest value that the server accepts.
    let mut value = vec![b'x'; REQUEST_LIMIT_BYTES - 1];
    while client.put(b"queues/q/jobs/1", &value).is_err() {
        value.pop().unwrap();
    }

    // Job 2 is slightly smaller. Job 3 is small, but its counter of attempts is as large.
    value.truncate(value.len() - 10);
    client.put(b"queues/q/jobs/2", &value).unwrap();

    client.put(b"queues/q/jobs/3", b"large counter").unwrap();
    client.put(b"queues/q/tries/3", &[b"9 ", value.as_slice()].concat()).unwrap();

    // A key may have at most 1024 bytes.
    for key_bytes in [1022, 1023, 1024] {
        let key = format!("{JOB_PREFIX}{}", "x".repeat(key_bytes - JOB_PREFIX.len()));
        client.put(key.as_bytes(), b"long key").unwrap();
    }
    value.len()
}

/// A worker writes larger requests and longer keys than the job itself has.
#[test]
#[ignore = "slow"]
fn jobs_at_the_size_limits_do_not_stop_a_worker() {
    let server = Server::new().started();
    let cli = server.cli();
    let job_2_bytes = add_jobs_at_the_size_limits(&server);
    cli.ok("queue put q good");

    // This worker fails the six large jobs, and completes the last job.
    let worker = spawn_worker(&cli, "--tries=1 --ttl=6s", r#"[ "$SOLDER_JOB_VALUE" = good ]"#);
    wait::until("only six failed jobs remain", || {
        let jobs = jobs(&cli);
        jobs.len() == 6 && jobs.iter().all(|job| job["state"] == "failed")
    });
    drop(worker);
    let failed_job = server.client().get(b"queues/q/failed/2").unwrap();
    assert_eq!(failed_job.kvs[0].value.len(), job_2_bytes);

    assert_message("retry", &cli.ok("queue retry q"));
    let _worker = spawn_worker(&cli, "--tries=1 --ttl=6s", "true");
    wait::until("all jobs are done", || jobs(&cli).is_empty());
}

#[test]
#[ignore = "slow"]
fn a_worker_releases_its_job_when_it_is_stopped_or_loses_its_lease() {
    let server = Server::new().started();
    let cli = server.cli();
    cli.ok("queue put q long");
    // The script logs "begun", and then runs until it gets SIGTERM.
    let endless_job = "trap 'kill $!; exit 0' TERM; sleep 600 & echo begun >&2; wait";

    // An interrupted attempt does not count.
    let mut worker = spawn_worker(&cli, "--ttl=60s", endless_job);
    wait_for_stderr(&worker, "begun");
    worker.signal(Signal::TERM);
    assert_eq!(worker.wait_for_exit(), Some(0));
    assert_eq!(only_job(&cli), json!({ "value": "long", "state": "waiting", "tries": 0 }));

    // This worker cannot renew its lease, so it stops the job. Later it takes the job again.
    let worker = spawn_worker(&cli, "--ttl=3s", endless_job);
    wait_for_stderr(&worker, "begun");
    server.pause();
    wait_for_stderr(&worker, LOST_LEASE_MARKER);
    server.resume();
    worker.wait_for_stderr(|stderr| stderr.matches("begun").count() > 1);
}

/// Returns the process ID at the start of each line of an strace log that contains `text`.
fn traced_pids(log: &str, text: &str) -> Vec<String> {
    let lines = log.lines().filter(|line| line.contains(text));
    lines.map(|line| line.split(' ').next().unwrap().to_owned()).collect()
}

/// Kills the worker just before its command starts, while strace delays the `dup2` call that
/// redirects the command's input.
#[test]
#[ignore = "needs root and strace"]
fn a_worker_that_dies_while_it_starts_a_command_leaves_no_process() {
    require::root("to trace a worker");
    require::programs(&["strace"]);
    let server = Server::new().started();
    server.cli().ok("queue put q job");
    let read_log = || fs::read_to_string(server.path("strace.log")).unwrap_or_default();

    // Delay each `dup2` and `dup3` by 2 s, in the worker and in its children.
    // With -D, the process that starts here is the worker itself, and not strace.
    let strace = "strace -D -f -e trace=/dup[23] -e inject=/dup[23]:delay_enter=2s -o strace.log";
    let cli = server.cli().current_dir(server.dir()).wrapper(strace);
    let worker = cli.spawn("queue take q -- sleep 120");
    let child_pid = wait::until_ok(wait::TIMEOUT, || {
        traced_pids(&read_log(), " dup").first().cloned().ok_or("the worker has no child")
    });

    worker.signal(Signal::KILL);

    // strace logs the end of a process as `PID +++ exited with 1 +++`.
    wait::until("the child has exited", || traced_pids(&read_log(), " +++ ").contains(&child_pid));
}

/// Returns the worker's process ID and the event of each line `JOB_ID WORKER_PID EVENT` of a job.
fn events_of_job(log: &str, job: u64) -> Vec<(&str, &str)> {
    let prefix = format!("{job} ");
    let lines = log.lines().filter_map(|line| line.strip_prefix(&prefix));
    lines.filter_map(|line| line.split_once(' ')).collect()
}

/// Checks that one worker ran the job to its end, and that every earlier attempt was made by a
/// worker that was killed.
fn assert_only_killed_workers_repeat_job(log: &str, job: u64, killed_pids: &BTreeSet<String>) {
    let events = events_of_job(log, job);

    let [earlier @ .., (begun_by, "begun"), (done_by, "done")] = events.as_slice() else {
        panic!("job {job} was not completed: {events:?}");
    };
    assert_eq!(begun_by, done_by, "job {job}: {events:?}");
    for (pid, _) in earlier {
        assert!(killed_pids.contains(*pid), "job {job} was taken from a live worker: {events:?}");
    }
}

#[test]
#[ignore = "slow"]
fn every_job_is_completed_while_workers_are_killed_at_random() {
    const WORKERS: usize = 10;
    const JOBS_PER_ROUND: u64 = 20;
    const KILLS_PER_ROUND: usize = 2;
    let rounds = random::env_number("ROUNDS").unwrap_or(6);
    let job_count = rounds * JOBS_PER_ROUND;

    let server = Server::new().started();
    let cli = server.cli().current_dir(server.dir());
    let mut client = server.client();
    for job in 0..job_count {
        client.put(format!("queues/q/jobs/{job}").as_bytes(), b"").unwrap();
    }

    // The worker is the parent of the script's supervisor, unless it has just been killed.
    let script = "
        exec >>jobs.log
        read _ _ _ worker _ </proc/$PPID/stat
        [ -e /proc/$worker/cwd/jobs.log ] || exit 1
        echo $SOLDER_JOB_ID $worker begun
        sleep 0.3
        echo $SOLDER_JOB_ID $worker done";
    let read_log = || fs::read_to_string(server.path("jobs.log")).unwrap_or_default();
    // Each kill can use up an attempt, so allow enough attempts that no job is marked as failed.
    let new_worker = || spawn_worker(&cli, "--tries=99", script);
    let mut workers: Vec<Process> = (0..WORKERS).map(|_| new_worker()).collect();

    let mut rng = fastrand::Rng::with_seed(1);
    let mut killed_pids = BTreeSet::new();
    for round in 0..rounds {
        wait::until("the round has begun", || {
            read_log().matches("done").count() as u64 > round * JOBS_PER_ROUND
        });
        for _ in 0..KILLS_PER_ROUND {
            // Replacing a worker drops its process, which kills it.
            let victim = rng.usize(..WORKERS);
            killed_pids.insert(workers[victim].id().to_string());
            workers[victim] = new_worker();
        }
    }
    wait::until("the queue is empty", || jobs(&cli).is_empty());

    let log = read_log();
    for job in 0..job_count {
        assert_only_killed_workers_repeat_job(&log, job, &killed_pids);
    }
}

#[test]
fn retry_explains_that_a_paused_job_returns_automatically() {
    let server = Server::new().started();
    let cli = server.cli();
    cli.ok("put queues/q/jobs/1 bad");
    cli.fails("queue take q --pause=1h -- false");

    assert_message("one job", &cli.fails("queue retry q 1"));
    assert_message("all jobs", &cli.run("queue retry q").stderr);
}
