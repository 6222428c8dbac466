//! A board whose disk finishes no writes counts as failed, until the disk responds again.

use std::os::unix::net::UnixDatagram;
use std::sync::mpsc::{self, Receiver};
use std::thread;

use test_support::fault::Hold;
use test_support::http::{Connection, Request};
use test_support::{Cluster, Server, assert_contains, require, wait};

use crate::devices::fixture::{
    install_recording_relay, recorded_levels, set_config, wait_for_state,
};

const HUNG: &str = "disk-hung";

/// The points at which a thread can be held.
const WAL: &str = "WAL sync";
const FLUSH: &str = "flush";

const CONFIG: &str = "
    flush-interval = '1s'
    devices.lamp = { command = '$DIR/relay lamp' }
    devices.valve = { command = '$DIR/relay valve', run-at-startup = false }
    devices.pump = { command = '$DIR/relay pump', failsafe = 'off', failsafe-after = '5s' }
";

/// Restarts a member with devices, and with a disk that can hang at `point`.
fn prepare_disk(cluster: &mut Cluster, member: usize, point: &str) -> Hold {
    cluster.stop(member);
    let server = cluster.server_mut(member);
    install_recording_relay(server);
    set_config(server, CONFIG);
    server.set_env("SOLDER_TEST_HUNG_AFTER_MS", "2000");
    let disk = Hold::new(server, point);

    cluster.spawn(member);
    cluster.wait_until_serving(member);
    wait_for_state(cluster, &format!("m{member}/lamp"), "off");
    disk
}

/// Hangs the disk during a write, and waits until its board notices.
#[track_caller]
fn hang(cluster: &Cluster, member: usize, disk: &Hold) {
    disk.begin();
    wait::until("the board writes to its disk", || {
        cluster.cli(member).run("put tick 1 --command-timeout=1s");
        disk.is_reached()
    });
    disk.wait();
    cluster.server(member).wait_for_condition(HUNG);

    let statuses = ["/readyz?exclude=non_learner", "/health", "/livez"].map(|path| {
        let mut connection = Connection::open(cluster.address(member)).unwrap();
        connection.call(&Request::get(path)).unwrap().status
    });
    assert_eq!(statuses, [503, 503, 200]);
}

/// Waits until `solder status` on each of `observers` has this headline, and blames `member`.
#[track_caller]
fn wait_for_report(cluster: &Cluster, observers: &[usize], member: usize, headline: &str) {
    let problem = format!("the disk of m{member} has not finished");
    for &observer in observers {
        wait::until_ok(wait::TIMEOUT, || {
            let output = cluster.cli(observer).run("status");
            let is_reported = output.stdout.contains(headline) && output.stdout.contains(&problem);
            if is_reported && !output.is_success() { Ok(()) } else { Err(output.stdout) }
        });
    }
}

#[track_caller]
fn release(cluster: &Cluster, member: usize, disk: &Hold) {
    disk.release();
    wait::until("the condition clears", || cluster.server(member).conditions(HUNG).is_empty());
    cluster.put(member, "tick", "2");
}

#[track_caller]
fn wait_until_off(server: &Server, output: &str) {
    wait::until(&format!("the {output} is off"), || {
        recorded_levels(server, output).pop().as_deref() == Some("off")
    });
}

#[test]
#[ignore = "slow"]
fn a_single_board_rejects_writes_but_keeps_its_reads_and_devices() {
    require::solder();
    let mut cluster = Cluster::single_member(&[]);
    let pings = start_watchdog(cluster.server_mut(0));
    let disk = prepare_disk(&mut cluster, 0, WAL);
    let cli = cluster.cli(0);
    cli.retry("gpio set m0/lamp on");
    cli.retry("put alarm armed");

    hang(&cluster, 0, &disk);
    wait_for_report(&cluster, &[0], 0, "Needs attention");
    assert_contains(&cli.fails("put alarm off --command-timeout=2s"), "has not finished a write");
    cli.run("gpio set m0/lamp off");
    wait_until_off(cluster.server(0), "lamp");
    assert_contains(&cli.fails("gpio set m0/valve on --for 1h"), "cannot record");
    assert_watchdog_is_fed(&pings);
    assert_eq!(cluster.value(0, "alarm").as_deref(), Some("armed"));

    release(&cluster, 0, &disk);
    wait_for_state(&cluster, "m0/lamp", "off");
}

/// Plays systemd for the server's next process, which then pings once a second.
fn start_watchdog(server: &mut Server) -> Receiver<()> {
    let path = server.path("notify");
    let socket = UnixDatagram::bind(&path).unwrap();
    socket.set_read_timeout(Some(wait::TIMEOUT)).unwrap();
    server.set_env("NOTIFY_SOCKET", path.to_str().unwrap());
    server.set_env("WATCHDOG_USEC", "2000000");

    // A full socket would block the server.
    let (sender, pings) = mpsc::channel();
    thread::spawn(move || while socket.recv(&mut [0; 200]).is_ok() && sender.send(()).is_ok() {});
    pings
}

/// Waits for more new pings than a stuck thread would allow.
fn assert_watchdog_is_fed(pings: &Receiver<()>) {
    while pings.try_recv().is_ok() {}
    for _ in 0..7 {
        pings.recv().expect("the watchdog gets no pings");
    }
}

#[test]
#[ignore = "slow"]
fn two_boards_continue_without_the_learner_and_fail_safe_without_the_voter() {
    require::solder();
    let mut cluster = Cluster::single_member(&["--voters=3"]);
    let voter_disk = prepare_disk(&mut cluster, 0, WAL);
    let (learner, _) = cluster.join_learner();
    let learner_disk = prepare_disk(&mut cluster, learner, WAL);

    hang(&cluster, learner, &learner_disk);
    wait_for_report(&cluster, &cluster.all(), learner, "Needs attention");
    cluster.put(0, "alarm", "armed");
    release(&cluster, learner, &learner_disk);

    cluster.cli(learner).retry("gpio set m1/pump on");
    hang(&cluster, 0, &voter_disk);
    wait_until_off(cluster.server(learner), "pump");
    wait_for_report(&cluster, &cluster.all(), 0, "Writes are blocked");
    release(&cluster, 0, &voter_disk);
    assert_eq!(cluster.value(learner, "alarm").as_deref(), Some("armed"));
}

#[test]
#[ignore = "slow"]
fn three_boards_continue_with_another_leader_and_no_spare_voter() {
    require::solder();
    let mut cluster = Cluster::with_voters(3);

    for point in [WAL, FLUSH] {
        let disk = prepare_disk(&mut cluster, 0, point);
        cluster.move_leader_to(0);
        hang(&cluster, 0, &disk);
        wait::until("another board leads", || cluster.leader() != 0);
        wait_for_report(&cluster, &cluster.all(), 0, "writes stop if m1 or m2 fails");
        cluster.put(1, "alarm", point);

        cluster.move_leader_to(1);
        cluster.kill(2);
        cluster.server(1).wait_for_condition("no-leader");
        wait_for_report(&cluster, &[0, 1], 0, "only 1 of 3 voters can store changes");

        release(&cluster, 0, &disk);
        assert_eq!(cluster.value(0, "alarm").as_deref(), Some(point));
        cluster.spawn(2);
    }
}

#[test]
#[ignore = "slow"]
fn a_learner_replaces_a_hung_voter() {
    require::solder();
    let mut cluster = Cluster::single_member(&["--voters=3", "--replace-after=5s"]);
    let (voter, _) = cluster.join_learner();
    let disk = prepare_disk(&mut cluster, voter, WAL);
    cluster.join_learner();
    wait::until("there are three voters", || {
        cluster.all().into_iter().all(|member| !cluster.wait_for_status(member).is_learner)
    });

    hang(&cluster, voter, &disk);
    let (learner, _) = cluster.join_learner();
    wait::until("the learner votes", || !cluster.wait_for_status(learner).is_learner);
    wait_for_report(&cluster, &[0], voter, "tolerates 1 failure");

    release(&cluster, voter, &disk);
    cluster.wait_for_log(voter, "this board is a learner now: its disk was hung");
}
