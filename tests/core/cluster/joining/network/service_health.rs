//! DNS lists the instances of a service only while they are healthy and reachable.
//!
//! A *service* is a named program, such as `web`, that `solder service add` registers on a board.
//! Each registration is an *instance*. The board checks its instance by connecting to the port, and
//! publishes the result in a key with a lease, which expires if the board dies. Every board serves
//! the healthy instances as `web.solder.internal`.
//!
//! Each board is a real server on a simulated LAN. Board 0 is `n1` at 10.77.0.1, board 1 is `n2`,
//! and so on.

use std::collections::BTreeSet;
use std::net::{IpAddr, TcpListener};
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::thread;
use std::time::{Duration, Instant};

use domain::base::{Message, Rtype};
use domain::rdata::A;
use test_support::{assert_contains, wait};

use crate::cluster::joining::fixture::{LanFixture, Voters, mdns};

/// The board whose DNS server the test queries. It runs no instance itself.
const RESOLVER: usize = 2;

/// Accepts connections on port 8080 of a board until it is dropped.
struct WebServer {
    /// Dropping this ends the thread, which closes the port.
    _keep_running: Sender<()>,
}

impl WebServer {
    fn start(lan: &LanFixture, board: usize) -> WebServer {
        let listener = lan.net().run_inside(board, || TcpListener::bind("0.0.0.0:8080")).unwrap();
        listener.set_nonblocking(true).unwrap();

        let (keep_running, stop_signal) = mpsc::channel();
        thread::spawn(move || {
            let interval = Duration::from_millis(5);
            while stop_signal.recv_timeout(interval) == Err(RecvTimeoutError::Timeout) {
                // A health check only connects, so the connection can close immediately.
                let _ = listener.accept();
            }
        });
        WebServer { _keep_running: keep_running }
    }
}

fn resolve(lan: &LanFixture) -> Message<Vec<u8>> {
    lan.dns_query(RESOLVER, "127.0.0.1:8600", ("web.solder.internal", Rtype::A))
}

/// Waits until the service resolves to the addresses of exactly these boards.
#[track_caller]
fn wait_for_instances(lan: &LanFixture, boards: &[usize]) {
    let expected: BTreeSet<IpAddr> = boards.iter().map(|&board| lan.ip(board)).collect();

    wait::until_ok(wait::TIMEOUT, || {
        let response = resolve(lan);
        let mut addresses = BTreeSet::new();
        for record in response.answer().unwrap().limit_to::<A>() {
            addresses.insert(IpAddr::V4(record.unwrap().data().addr()));
        }
        if addresses == expected { Ok(()) } else { Err(addresses) }
    });
}

#[test]
#[ignore = "needs root"]
fn dns_follows_the_health_of_instances_and_boards() {
    let mut lan = LanFixture::with_boards(4);
    let url = lan.start_first_board_and_invite(&[]);
    lan.join(1, &url);
    lan.join(2, &url);
    lan.assert_one_healthy_cluster_of(&[0, 1, 2], Voters(3));

    // Two boards run an instance. The fourth machine is not a member, and finds them with mDNS.
    let first_server = WebServer::start(&lan, 0);
    let _second_server = WebServer::start(&lan, 1);
    for board in [0, 1] {
        let output = lan.cli(board).ok("service add web --port 8080 --interval 1s");
        assert!(output.starts_with("web is served by "), "{output}");
    }
    wait_for_instances(&lan, &[0, 1]);
    // The fourth machine sends each query, and waits for the response of board 0 or board 1.
    mdns::wait_for_record(&lan, 0, &[("web.local", Rtype::A)], "web.local A 10.77.0.1");
    mdns::wait_for_record(&lan, 1, &[("web.local", Rtype::A)], "web.local A 10.77.0.2");

    // An instance stops and starts again.
    drop(first_server);
    wait_for_instances(&lan, &[1]);
    let list = lan.cli(RESOLVER).ok("service list");
    assert_contains(&list, "failing: 10.77.0.1:8080: connection refused");
    let _first_server = WebServer::start(&lan, 0);
    wait_for_instances(&lan, &[0, 1]);

    lan.kill(1);
    wait_for_instances(&lan, &[0]);

    // With board 1 dead and board 0 unplugged, there is no quorum. Leases cannot expire then, so
    // the resolver checks the instances itself.
    lan.net().unplug(0);
    wait_for_instances(&lan, &[]);
    lan.net().plug(0);
    wait_for_instances(&lan, &[0]);

    // A board that cannot publish a removal yet stays responsive, and publishes it later.
    lan.net().unplug(0);
    lan.cli(0).ok("service rm web");
    assert_stays_responsive(&lan, 0);
    lan.net().plug(0);
    wait::until("the name no longer exists", || !resolve(&lan).no_error());
}

/// Checks for seven seconds that the board responds to requests that need no quorum.
fn assert_stays_responsive(lan: &LanFixture, board: usize) {
    let start = Instant::now();
    while start.elapsed() < Duration::from_secs(7) {
        assert!(lan.try_members(board).is_some(), "the board does not respond");
        thread::sleep(Duration::from_millis(100));
    }
}
