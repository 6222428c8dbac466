//! A command that its client has given up never undoes a later command.

use std::net::Shutdown;
use std::thread;
use std::time::{Duration, Instant};

use smol::block_on;
use solder_base::signal::{join_all, within};
use solder_client::{Client, Error};
use test_support::http::{Connection, Response};
use test_support::server::free_address;
use test_support::{Cluster, assert_contains, wait};

use super::fixture::pigpio::{Command, HIGH, LOW, PigpioClient};
use super::fixture::{restart, restart_with_config, set_config, wait_for_lines};

const DEVICES: &str = "
gpio = 'simulated'
[devices]
lamp = { line = 'GPIO17', direction = 'output' }
button = { line = 'GPIO4', direction = 'input' }
target = { virtual = true, min = 5, max = 30 }
up = { line = 'GPIO22', direction = 'output', interlock = 'blind' }
down = { line = 'GPIO23', direction = 'output', interlock = 'blind' }
";

/// A command that takes longer is delayed.
const DELAY_MIN: Duration = Duration::from_secs(1);

/// The time between two commands that must not count as simultaneous.
const GAP: Duration = Duration::from_secs(2);

/// Starts three boards, of which `m0` has the devices and leads.
fn start_cluster() -> Cluster {
    let mut cluster = Cluster::named(&["m0", "m1", "m2"]);
    set_config(cluster.server_mut(0), DEVICES);

    let cluster = cluster.bootstrap();
    cluster.move_leader_to(0);
    wait_for_lines(&cluster, &["m0"]);
    cluster
}

fn connect(cluster: &Cluster, board: usize) -> Client {
    block_on(Client::connect(cluster.address(board).to_string())).unwrap()
}

/// Returns the header with a new ticket of this board.
fn ticket(cluster: &Cluster, board: usize) -> String {
    let mut connection = Connection::open(cluster.address(board)).unwrap();
    let response = connection.send("POST", "/devices?ticket", &[], b"").ok_json();
    format!("Solder-Ticket: {}", response["ticket"].as_str().unwrap())
}

fn send(cluster: &Cluster, board: usize, device: &str, command: &str, ticket: &str) -> Response {
    let mut connection = Connection::open(cluster.address(board)).unwrap();
    connection.send("PUT", &format!("/devices/m0/{device}"), &[ticket], command.as_bytes())
}

fn state(cluster: &Cluster, device: &str) -> String {
    cluster.cli(0).ok(format!("gpio get m0/{device}")).trim().to_owned()
}

/// The later command repeats the device's state, so only its order distinguishes it.
#[test]
#[ignore = "slow"]
fn a_ticket_is_void_after_a_later_command_through_any_board() {
    let cluster = start_cluster();

    for (device, abandoned, later) in [("lamp", "on", "off"), ("target", "30", "20")] {
        cluster.cli(0).ok(format!("gpio set m0/{device} {later}"));

        // A load balancer can pass a command to another board than the one that issued its ticket.
        for (issuer, receiver) in [(0, 0), (1, 1), (1, 0), (0, 1)] {
            for later_board in [0, 2] {
                let ticket = ticket(&cluster, issuer);
                cluster.cli(later_board).ok(format!("gpio set m0/{device} {later}"));

                let response = send(&cluster, receiver, device, abandoned, &ticket);

                let case = format!("{device}: {issuer}, {receiver}, {later_board}");
                assert_eq!(response.header("Solder-Error"), Some("overtaken"), "{case}");
                assert_eq!(state(&cluster, device), later, "{case}");
            }
        }
    }
    assert_eq!(send(&cluster, 0, "lamp", "on", "Solder-Ticket: soon").status, 400);
}

#[test]
#[ignore = "slow"]
fn a_ticket_is_void_after_a_button_a_pigpio_write_a_put_or_a_restart() {
    let mut cluster = start_cluster();
    let pigpio = free_address();
    restart_with_config(&mut cluster, 0, &format!("pigpio = '{pigpio}'\n{DEVICES}"));
    cluster.cli(0).retry("gpio wire m0/button m0/lamp --set off");

    for board in [0, 1] {
        for way in ["button", "pigpio", "put", "restart"] {
            cluster.cli(board).retry("gpio set m0/lamp on");
            let ticket = ticket(&cluster, board);
            match way {
                "button" => drop(cluster.cli(0).ok("gpio press m0/button")),
                "pigpio" => PigpioClient::connect(pigpio).ok(Command::Write, 17, LOW),
                "put" => cluster.put(2, "devices/m0/lamp/set", "off"),
                _ => {
                    cluster.cli(0).ok("gpio set m0/lamp off");
                    restart(&mut cluster, 0);
                }
            }
            cluster.cli(0).wait_for("gpio get m0/lamp", |state| state == "off\n");

            // The board may count as offline for a moment after its restart.
            wait::until("the command is overtaken", || {
                let response = send(&cluster, board, "lamp", "on", &ticket);
                assert_ne!(response.status, 200, "{way}, through {board}");
                response.header("Solder-Error") == Some("overtaken")
            });
            assert_eq!(state(&cluster, "lamp"), "off", "{way}, through {board}");
        }
    }
}

#[test]
#[ignore = "slow"]
fn a_ticket_of_another_board_is_valid() {
    let cluster = start_cluster();

    for (issuer, receiver) in [(1, 0), (0, 1), (2, 1)] {
        // The boards allow for the round trip that compares their clocks.
        wait::until("the command succeeds", || {
            let ticket = ticket(&cluster, issuer);
            send(&cluster, receiver, "lamp", "toggle", &ticket).status == 200
        });
    }
    assert_eq!(state(&cluster, "lamp"), "on");
}

#[test]
#[ignore = "slow"]
fn clients_that_still_wait_send_their_overtaken_commands_again() {
    const CLIENTS: usize = 5;
    let cluster = start_cluster();

    thread::scope(|scope| {
        for number in 0..CLIENTS {
            let address = cluster.address(number % cluster.size()).to_string();
            let builder = Client::builder().timeout(wait::TIMEOUT);
            let lamp = block_on(builder.connect(address)).unwrap().device("m0/lamp");
            scope.spawn(move || {
                for _ in 0..3 {
                    // A busy machine can delay an attempt for so long that the client gives up.
                    wait::until("the toggle succeeds", || {
                        let started = Instant::now();
                        let Err(error) = block_on(lamp.toggle()) else { return true };
                        assert!(started.elapsed() > DELAY_MIN, "{error}");
                        assert_contains(&error.to_string(), "came first");
                        false
                    });
                }
            });
        }
    });

    assert_eq!(state(&cluster, "lamp"), "on");
}

#[test]
#[ignore = "slow"]
fn waiting_clients_of_a_frozen_board_do_not_undo_a_later_command() {
    let mut cluster = start_cluster();
    let pigpio = free_address();
    restart_with_config(&mut cluster, 1, &format!("pigpio = '{pigpio}=m0'"));
    cluster.cli(1).retry("gpio set m0/lamp off");

    let builder = Client::builder().timeout(wait::TIMEOUT);
    let lamp = block_on(builder.connect(cluster.address(1).to_string())).unwrap().device("m0/lamp");
    let mut pins = PigpioClient::connect(pigpio);
    let mut http = Connection::open(cluster.address(1)).unwrap();

    cluster.pause(1);
    http.request("PUT", "/devices/m0/lamp", &[], b"on");
    thread::scope(|scope| {
        let with_ticket = scope.spawn(|| block_on(lamp.on()));
        let pin = scope.spawn(|| pins.call(Command::Write, 17, HIGH));
        thread::sleep(GAP);
        cluster.cli(2).ok("gpio set m0/lamp off");
        cluster.resume(1);

        assert!(with_ticket.join().unwrap().is_err());
        assert!(pin.join().unwrap() < 0);
    });

    assert_ne!(http.receive().status, 200);
    assert_eq!(state(&cluster, "lamp"), "off");
}

#[test]
#[ignore = "slow"]
fn a_client_that_leaves_a_frozen_board_does_not_undo_a_later_command() {
    let cluster = start_cluster();
    let lamp = connect(&cluster, 1).device("m0/lamp");
    let mut on = Box::pin(lamp.on());

    // The request for a ticket is on its way when the later command is given.
    cluster.pause(1);
    assert!(block_on(within(Duration::from_millis(200), &mut on)).is_none());
    cluster.cli(0).ok("gpio set m0/lamp off");

    assert!(block_on(on).is_err());
    assert_eq!(state(&cluster, "lamp"), "off");
}

#[test]
#[ignore = "slow"]
fn the_later_of_two_commands_for_a_frozen_board_wins() {
    let cluster = start_cluster();
    cluster.move_leader_to(2);

    for ((first, older), (second, newer)) in [
        (("lamp", "on"), ("lamp", "off")),
        (("target", "30"), ("target", "20")),
        (("up", "on"), ("down", "on")),
    ] {
        let command =
            |board, device, value| cluster.cli(board).run(format!("gpio set m0/{device} {value}"));

        // On a busy machine, the frozen board can count as offline before the second command.
        wait::until("the later command succeeds", || {
            cluster.pause(0);
            thread::scope(|scope| {
                scope.spawn(|| command(1, first, older));
                thread::sleep(GAP);
                let later = scope.spawn(|| command(2, second, newer));
                thread::sleep(GAP);
                cluster.resume(0);
                later.join().unwrap().is_success()
            })
        });
        assert_eq!(state(&cluster, second), newer);
    }
}

#[test]
#[ignore = "slow"]
fn a_ticket_is_void_after_a_later_command_for_its_interlock() {
    let cluster = start_cluster();
    let ticket = ticket(&cluster, 1);
    cluster.cli(0).ok("gpio set m0/down on");

    assert_eq!(send(&cluster, 1, "up", "on", &ticket).header("Solder-Error"), Some("overtaken"));
    assert_eq!(state(&cluster, "down"), "on");
}

#[test]
#[ignore = "slow"]
fn a_crowd_of_commands_fails_only_with_transient_errors() {
    let cluster = start_cluster();
    let builder = Client::builder().timeout(Duration::from_secs(2));
    let lamp = block_on(builder.connect(cluster.address(1).to_string())).unwrap().device("m0/lamp");

    // On a busy machine, all commands of a crowd can time out.
    wait::until("a command of a crowd succeeds", || {
        let results = block_on(join_all((0..200).map(|_| lamp.on())));
        for error in results.iter().filter_map(|result| result.as_ref().err()) {
            assert!(error.is_transient() || error.may_have_applied(), "{error:?}");
        }
        results.iter().any(Result::is_ok)
    });
}

#[test]
#[ignore = "slow"]
fn the_client_leaves_a_frozen_board_and_sends_it_no_command() {
    let cluster = start_cluster();
    let lamp = connect(&cluster, 1).device("m0/lamp");
    let abandoning = connect(&cluster, 1).device("m0/lamp");

    cluster.pause(1);
    assert!(block_on(within(Duration::from_millis(200), abandoning.on())).is_none());
    block_on(lamp.off()).unwrap();
    cluster.resume(1);

    // A command in that board's backlog would have come before this one.
    assert_eq!(block_on(connect(&cluster, 1).device("m0/lamp").toggle()), Ok(true));
}

#[test]
#[ignore = "slow"]
fn a_frozen_board_drops_the_command_of_a_client_that_has_hung_up() {
    let cluster = start_cluster();
    let send_and_hang_up = |board| {
        let mut connection = Connection::open(cluster.address(board)).unwrap();
        connection.request("PUT", "/devices/m0/lamp", &[], b"on");
        connection.socket().shutdown(Shutdown::Write).unwrap();
        connection
    };

    for board in [0, 1] {
        cluster.pause(board);
        let mut connection = send_and_hang_up(board);
        // The request must have waited for a second.
        thread::sleep(Duration::from_millis(1200));
        cluster.resume(board);

        let response = connection.receive();
        assert_ne!(response.status, 200);
        assert_eq!(state(&cluster, "lamp"), "off");
    }

    // Some clients hang up as soon as they have sent a request.
    wait::until("it is executed", || send_and_hang_up(0).receive().status == 200);
}

#[test]
#[ignore = "slow"]
fn errors_have_their_class_on_every_board() {
    let mut cluster = start_cluster();
    cluster.cli(0).ok("gpio limit m0/lamp --while 'm0/button on'");
    let class = |cluster: &Cluster, board, device| {
        let mut connection = Connection::open(cluster.address(board)).unwrap();
        let response = connection.send("PUT", &format!("/devices/m0/{device}"), &[], b"on");
        response.header("Solder-Error").unwrap().to_owned()
    };

    for board in [0, 1] {
        assert_eq!(class(&cluster, board, "lamp"), "blocked-by-limit");
        assert_eq!(class(&cluster, board, "button"), "rejected");
        let result = block_on(connect(&cluster, board).device("m0/lamp").on());
        assert!(matches!(result, Err(Error::BlockedByLimit(_))), "{result:?}");
    }

    cluster.move_leader_to(1);
    cluster.kill(0);
    assert_eq!(class(&cluster, 1, "lamp"), "board-offline");
    cluster.kill(2);
    wait::until("it has no quorum", || class(&cluster, 1, "lamp") == "unavailable");
}
