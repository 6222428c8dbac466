//! `solder lock NAME [COMMAND]`.
//!
//! With a command, it holds the lock while the command runs. Without one, it prints its key
//! (`NAME/LEASE_ID`) and its fencing revision, and holds the lock until it gets a signal.
//!
//! Each *contender*, whether it holds the lock or waits, creates such a key with its own lease. The
//! oldest key holds the lock. The fencing revision is the revision at which that key was created,
//! so it grows with each new holder.

use std::time::{Duration, Instant};

use rustix::process::Signal;
use test_support::golden::assert_message;
use test_support::{Cli, Cluster, Server, assert_contains, wait};

use super::{HeldLock, assert_clean_exit, wait_for_contenders};
use crate::cli::helpers::{EXIT_BAD_ARGUMENTS, first_lines, solder_as_etcdctl, solder_path};

/// Returns the keys of all contenders for the lock `door`.
fn contender_keys(cli: &Cli) -> Vec<String> {
    let keys = cli.ok("get --prefix door/ --keys-only");
    keys.split_whitespace().map(str::to_owned).collect()
}

/// Takes the lock `door` away from its holder.
fn revoke_lease_of(cli: &Cli, key: &str) {
    cli.ok(["lease", "revoke", key.strip_prefix("door/").unwrap()]);
}

#[test]
fn runs_a_command_while_it_holds_the_lock() {
    let server = Server::new().started();
    let cli = server.cli();
    cli.ok("put k v");

    // The script prints its lock variables, and then the lock's key in the store. `$0` is `solder`.
    let script = r#"
        env | grep _LOCK_ | sort
        "$0" get --prefix door/ -w fields | grep -e Key -e Create"#;
    let stdout = cli.ok(["lock", "door", "--", "sh", "-c", script, &solder_path()]);

    let key = stdout.lines().next().unwrap().strip_prefix("ETCD_LOCK_KEY=").unwrap();
    assert!(key.starts_with("door/"), "{key}");
    // A new store is at revision 1. The put of `k` is revision 2, and the lock's key is 3.
    let expected = format!(
        "ETCD_LOCK_KEY={key}\n\
         ETCD_LOCK_REV=3\n\
         SOLDER_LOCK_KEY={key}\n\
         SOLDER_LOCK_REVISION=3\n\
         \"Key\" : \"{key}\"\n\
         \"CreateRevision\" : 3\n"
    );
    assert_eq!(stdout, expected);

    assert!(contender_keys(&cli).is_empty());
    assert_eq!(cli.ok("lease list"), "found 0 leases\n");
}

#[test]
fn exits_with_the_status_of_the_command() {
    let server = Server::new().started();
    let cli = server.cli();

    for (command, status) in [
        ("lock door -- sh -c 'exit 7'", 7),
        ("lock door sh -c 'exit 7'", 7),
        // As in etcdctl, the status is 255 if a signal has killed the command.
        ("lock door -- sh -c 'kill -9 $$'", 255),
        ("lock door /no/program", 1),
        ("lock", EXIT_BAD_ARGUMENTS),
    ] {
        // The expected error is the section of `lock.golden` that has the command as its label.
        assert_message(command, &cli.fails_with(status, command));
    }

    assert!(contender_keys(&cli).is_empty());
}

#[test]
#[ignore = "slow"]
fn without_a_command_holds_the_lock_until_a_signal() {
    let server = Server::new().started();
    let cli = server.cli();

    for signal in [Signal::INT, Signal::TERM, Signal::HUP] {
        let holder = cli.spawn("lock door");
        let [key, revision] = first_lines(&holder);
        assert_eq!(contender_keys(&cli), [key.as_str()]);
        let fields = cli.ok(["get", &key, "-w", "fields"]);
        assert_contains(&fields, &format!("\"CreateRevision\" : {revision}\n"));

        // A waiter that gets the signal fails, and deletes its key.
        let waiter = cli.spawn("lock door");
        wait_for_contenders(server.client(), "door", 2);
        waiter.signal(signal);
        let output = waiter.wait();
        assert_eq!(output.code, Some(1), "{output:?}");
        assert_eq!(output.stdout, "");
        assert_eq!(output.stderr, "Error: context canceled\n");
        assert_eq!(contender_keys(&cli), [key.as_str()]);

        // The holder succeeds, and releases the lock.
        holder.signal(signal);
        assert_clean_exit(&holder.wait(), &[&key, &revision]);
        assert!(contender_keys(&cli).is_empty());
    }
}

#[test]
fn runs_one_command_at_a_time() {
    let server = Server::new().started();
    let cli = server.cli().current_dir(server.dir());

    // `mkdir` fails if another command is running.
    let command = "lock door -- sh -c 'mkdir busy && sleep 0.05 && rmdir busy'";
    let contenders: Vec<_> = (0..8).map(|_| cli.spawn(command)).collect();

    for contender in contenders {
        assert_clean_exit(&contender.wait(), &[]);
    }
}

#[test]
fn wait_limits_the_time_to_get_the_lock() {
    let server = Server::new().started();
    let cli = server.cli();
    let holder = cli.spawn("lock door");
    let [holder_key] = first_lines(&holder);

    assert_message("timeout", &cli.fails("lock --wait 300ms door -- true"));
    assert_message("try once", &cli.fails("lock --wait 0 door -- echo held"));
    assert_eq!(contender_keys(&cli), [holder_key]);

    cli.ok("lock --wait 10s other -- true");
    assert_eq!(cli.ok("lock --wait 0 other -- echo held"), "held\n");
}

#[test]
fn wait_includes_waiting_for_the_server_to_start() {
    let mut server = Server::new().started();
    server.kill();

    let waiter = server.cli().spawn("lock --wait 1m door -- echo held");
    server.start();

    let output = waiter.wait();
    assert!(output.is_success(), "{output:?}");
    assert_eq!(output.stdout, "held\n");
}

#[test]
fn etcdctl_mode_prints_an_empty_line_instead_of_the_fencing_revision() {
    let server = Server::new().started();
    let etcdctl =
        solder_as_etcdctl(server.dir()).env("ETCDCTL_ENDPOINTS", server.address().to_string());

    let holder = etcdctl.spawn("lock door");

    let [key, _] = first_lines(&holder);
    assert!(key.starts_with("door/"), "{key}");
    assert_clean_exit(&holder.terminate(), &[&key, ""]);
}

/// etcdctl would let the command keep running at the same time as the next holder's command.
#[test]
fn terminates_the_command_when_the_lock_is_lost() {
    let server = Server::new().started();
    let script = "
        trap 'echo terminated; exit 0' TERM
        echo $SOLDER_LOCK_KEY
        sleep 60 & wait";
    let holder = server.cli().spawn(["lock", "--ttl", "1h", "door", "--", "sh", "-c", script]);
    let [key] = first_lines(&holder);

    revoke_lease_of(&server.cli(), &key);

    let output = holder.wait();
    assert_eq!(output.code, Some(1), "{output:?}");
    assert_eq!(output.stdout, format!("{key}\nterminated\n"));
    assert_message("error", &output.stderr);
}

#[test]
#[ignore = "slow"]
fn without_a_command_fails_when_the_lock_is_lost() {
    let server = Server::new().started();
    let holder = server.cli().spawn("lock --ttl 6s door");
    let [key, revision] = first_lines(&holder);

    revoke_lease_of(&server.cli(), &key);

    let output = holder.wait();
    assert_eq!(output.code, Some(1), "{output:?}");
    assert_eq!(output.stdout, format!("{key}\n{revision}\n"));
    assert_message("error", &output.stderr);
}

/// `put --if-locked` writes only while the lock in `SOLDER_LOCK_KEY` is still held.
#[test]
fn put_if_locked_fails_after_the_lock_is_lost() {
    let server = Server::new().started();

    let holder = server.cli().spawn("lock door");
    let [key, revision] = first_lines(&holder);
    let cli = server.cli().env("SOLDER_LOCK_KEY", &key).env("SOLDER_LOCK_REVISION", revision);
    cli.ok("put --if-locked k 1");

    revoke_lease_of(&cli, &key);

    assert_message("error", &cli.fails("put --if-locked k 2").replace(&key, "<key>"));
    assert_eq!(cli.ok("get k"), "k\n1\n");
}

#[test]
fn put_if_locked_requires_a_lock() {
    let server = Server::new().started();

    let stderr = server.cli().fails_with(EXIT_BAD_ARGUMENTS, "put --if-locked k 3");

    assert_contains(&stderr, "SOLDER_LOCK_KEY");
}

#[test]
fn forwards_sigterm_and_holds_the_lock_until_the_command_exits() {
    let server = Server::new().started();
    // Half a second after the signal, the script prints the lock's key. `$0` is `solder`.
    let script = r#"
        trap 'sleep 0.5; "$0" get --prefix door/ --keys-only; exit 3' TERM
        echo ready
        while :; do sleep 0.1; done"#;
    let holder = server.cli().spawn(["lock", "door", "--", "sh", "-c", script, &solder_path()]);
    assert_eq!(first_lines(&holder), ["ready"]);

    let output = holder.terminate();

    assert_eq!(output.code, Some(3), "{output:?}");
    assert!(output.stdout.starts_with("ready\ndoor/"), "the lock was released early: {output:?}");
}

/// A paused member accepts connections but never responds. The other two members keep the quorum.
#[test]
#[ignore = "slow"]
fn a_waiter_fails_over_from_a_paused_member() {
    let cluster = Cluster::with_voters(3);
    let leader = cluster.leader();
    let follower = cluster.follower();
    // The test itself holds the lock. The waiter connects to the follower, its first endpoint.
    let mut held_lock = HeldLock::acquire(cluster.client(leader), "door");

    let endpoints = format!("{},{}", cluster.address(follower), cluster.address(leader));
    let waiter = Cli::new().endpoint(endpoints).spawn("lock --ttl 9s door");
    wait_for_contenders(cluster.client(leader), "door", 2);

    cluster.pause(follower);
    held_lock.release();
    let released_at = Instant::now();

    // The waiter's lease renewal times out at the paused follower and moves to the leader. Its wait
    // for the lock then moves there too.
    let [key] = first_lines(&waiter);
    assert!(key.starts_with("door/"), "{key}");
    let delay = released_at.elapsed();
    assert!(delay < Duration::from_secs(15), "{delay:?}");

    cluster.resume(follower);
    assert!(waiter.terminate().is_success());
}

#[test]
#[ignore = "slow"]
fn a_signal_ends_a_release_that_no_board_responds_to() {
    let server = Server::new().started();
    let mut holder = server.cli().spawn("lock door --ttl 1h");
    holder.wait_for_stdout(|stdout| stdout.contains("door/"));
    drop(server);

    // The first signal starts the release.
    wait::until("the holder has exited", || {
        holder.signal(Signal::TERM);
        !holder.is_running()
    });
    assert_contains(&holder.wait().stderr, "cannot release");
}
