//! Services that are found by their names: from the boards that serve them, from others, and from a
//! machine that is no board.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, TcpListener, UdpSocket};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use domain::base::{Message, MessageBuilder, Name, Rtype};
use domain::rdata::A;
use test_support::wait::{TIMEOUT, until, until_ok};

use super::invited::first_board;
use super::judge::{Book, is_one_cluster};
use super::nearby::ask;
use super::site::Site;

const PORT: u16 = 8080;

/// A service on a board: it accepts connections until it is dropped.
struct Service(Arc<AtomicBool>, Option<thread::JoinHandle<()>>);

impl Service {
    fn start(site: &Site, place: usize) -> Service {
        let ends = Arc::new(AtomicBool::new(false));
        let listener = site
            .net()
            .run_inside(place, || TcpListener::bind(("0.0.0.0", PORT)).expect("a free port"));
        listener.set_nonblocking(true).expect("it is open");
        let until = ends.clone();
        let serving = thread::spawn(move || {
            while !until.load(Ordering::Relaxed) {
                if listener.accept().is_err() {
                    thread::sleep(Duration::from_millis(5));
                }
            }
        });
        Service(ends, Some(serving))
    }
}

impl Drop for Service {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
        if let Some(serving) = self.1.take() {
            serving.join().expect("no panic");
        }
    }
}

/// The addresses that a board's own DNS has for the service. `None`: there is no such name.
fn resolved(site: &Site, place: usize) -> Option<BTreeSet<Ipv4Addr>> {
    let mut query = MessageBuilder::new_vec().question();
    query
        .push((Name::vec_from_str("web.solder.internal").expect("a name"), Rtype::A))
        .expect("room");
    let query = query.finish();
    site.net().run_inside(place, || {
        let socket = UdpSocket::bind("127.0.0.1:0").expect("a free port");
        socket.set_read_timeout(Some(Duration::from_secs(5))).expect("it has a length");
        socket.connect("127.0.0.1:8600").expect("it is here");
        let mut bytes = [0; 1500];
        let deadline = Instant::now() + TIMEOUT;
        let length = loop {
            // The port is closed until the board serves.
            if socket.send(&query).is_ok()
                && let Ok(length) = socket.recv(&mut bytes)
            {
                break length;
            }
            assert!(Instant::now() < deadline, "no answer\n{}", site.log_tails());
            thread::sleep(Duration::from_millis(50));
        };
        let answer = Message::from_slice(&bytes[..length]).expect("an answer");
        let records = answer.answer().expect("it can be read").limit_to::<A>();
        let found = records.map(|record| record.expect("an address").data().addr()).collect();
        answer.no_error().then_some(found)
    })
}

/// Waits until DNS on this board names exactly these boards.
fn until_found(site: &Site, place: usize, boards: &[usize], when: &str) -> Duration {
    let begun = Instant::now();
    let wanted: BTreeSet<Ipv4Addr> =
        boards.iter().map(|board| Ipv4Addr::new(10, 77, 0, *board as u8 + 1)).collect();
    until_ok(TIMEOUT, || match resolved(site, place).unwrap_or_default() {
        found if found == wanted => Ok(begun.elapsed()),
        found => Err(format!("{when}: {found:?}, not {wanted:?}")),
    })
}

#[test]
fn services_are_found_while_they_are_healthy() {
    let Some(mut site) = Site::build(4) else { return };
    let mut book = Book::new();
    let url = first_board(&mut site, &[], &mut book);
    [1, 2].into_iter().for_each(|place| site.join(place, &url));
    is_one_cluster(&site, &[0, 1, 2], 3, &book);
    let mut services: Vec<Service> = [0, 1].map(|place| Service::start(&site, place)).into();
    for place in [0, 1] {
        let added =
            site.command(place, &["service", "add", "web", "--port", "8080", "--interval", "1s"]);
        assert_eq!(added.status, 0, "{added:?}");
        assert!(added.output.starts_with("web is served by "), "{added:?}");
    }
    until_found(&site, 2, &[0, 1], "both serve it");
    // From a machine that is no board. The founder has no URL to announce itself, but its services
    // have names.
    for place in [0, 1] {
        ask(
            &site,
            place,
            &[("web.local", Rtype::A)],
            &format!("web.local A 10.77.0.{}", place + 1),
        );
    }
    drop(services.remove(0));
    until_found(&site, 2, &[1], "one service has ended");
    let listed = site.command(2, &["service", "list"]);
    assert!(listed.output.contains("failing: 10.77.0.1:8080: connection refused"), "{listed:?}");
    services.insert(0, Service::start(&site, 0));
    until_found(&site, 2, &[0, 1], "it is back");

    site.boards[1].kill();
    until_found(&site, 2, &[0], "a board was killed");
    // Without the majority a board tries by itself what answers, and the leases of the others do
    // not end.
    site.net().unplug(0);
    until_found(&site, 2, &[], "the majority is lost");
    site.net().plug(0);
    until_found(&site, 2, &[0], "the majority is back");

    // A board that cannot publish a change yet goes on working.
    site.net().unplug(0);
    let removed = site.command(0, &["service", "rm", "web"]);
    assert_eq!(removed.status, 0, "{removed:?}");
    let begun = Instant::now();
    while begun.elapsed() < Duration::from_secs(7) {
        assert!(!site.members(0).is_empty(), "it does not answer\n{}", site.log_tails());
        thread::sleep(Duration::from_millis(100));
    }
    site.net().plug(0);
    until("the service is gone", || resolved(&site, 2).is_none());
}
