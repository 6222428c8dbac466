//! Tests members that are found by multicast DNS, with a URL that has no hosts.

use std::fs;
use std::net::{IpAddr, Ipv4Addr, UdpSocket};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use domain::base::{Message, MessageBuilder, Name, ParsedRecord, Rtype};
use domain::rdata::{A, Aaaa, Ptr, Srv};
use rustix::net::sockopt::set_ip_multicast_if;
use test_support::cluster::name;
use test_support::skip;
use test_support::wait::{TIMEOUT, until};

use super::invited::first_board;
use super::judge::{Book, is_one_cluster};
use super::moves::settle;
use super::site::Site;

#[test]
fn boards_find_each_other_by_multicast() {
    let Some(mut site) = Site::build(4) else { return };
    // Two boards have a default route, as behind a router. The other two have none, as on a switch.
    [0, 1].into_iter().for_each(|place| site.net().add_default_route(place));
    let mut book = Book::new();
    let url = first_board(&mut site, &["--no-mdns"], &mut book);
    let (_, rest) = url.split_once("/join/").expect("an invitation");
    let url = format!("mdns:///join/{rest}");
    // The first board does not answer by mDNS until it is started with the URL, too. Until then,
    // the others wait.
    site.serve(2, &["--discovery", &url]);
    site.wait_for_log(2, "responds to mDNS queries");
    site.boards[0].kill();
    site.serve(0, &["--discovery", &url]);
    [1, 3].into_iter().for_each(|place| site.serve(place, &["--discovery", &url]));
    is_one_cluster(&site, &site.all(), 3, &book);
}

/// A neighbour may answer by mDNS without being a member of the right cluster. The secret decides
/// that.
#[test]
fn a_neighbour_of_another_cluster_is_not_joined() {
    let Some(mut site) = Site::build(3) else { return };
    let mut book = Book::new();
    let url = first_board(&mut site, &["--no-mdns"], &mut book);
    site.serve(1, &[]);
    site.wait_until_serving(1);
    let (theirs, _) = (site.invite(1, &[]), site.boards[1].kill());
    let (_, rest) = theirs.split_once("/join/").expect("an invitation");
    site.serve(1, &["--discovery", &format!("mdns:///join/{rest}")]);
    site.wait_until_serving(1);
    let (_, rest) = url.split_once("/join/").expect("an invitation");
    site.serve(2, &["--discovery", &format!("mdns:///join/{rest}")]);
    // Any device can answer by mDNS, so an answer from the wrong cluster is no reason to give up.
    site.wait_for_log(2, "does not belong to the URL's cluster");
    site.boards[0].kill();
    site.serve(0, &["--discovery", "mdns"]);
    site.wait_until_serving(2);
}

/// The URL without hosts, which `solder invite` prints as well.
fn near_url(site: &Site, place: usize) -> String {
    let said = site.command(place, &["invite"]);
    let words = said.errors.split('\'').find(|word| word.starts_with("mdns:///join/"));
    words.unwrap_or_else(|| panic!("{said:?} has no such URL")).to_owned()
}

/// All boards get new addresses, as from a new router, and no name can be resolved. Only mDNS can
/// help them to find each other.
#[test]
fn members_without_names_find_each_other_after_a_move() {
    let Some(mut site) = Site::build(3) else { return };
    let mut book = Book::new();
    let _ = first_board(&mut site, &["--discovery", "mdns"], &mut book);
    let url = near_url(&site, 0);
    site.join(1, &url);
    site.join(2, &url);
    is_one_cluster(&site, &site.all(), 3, &book);
    for place in site.all() {
        let last = u8::try_from(70 - place).expect("few boards");
        site.net_mut().change_address(place, Ipv4Addr::new(10, 78, 0, last));
    }
    // One board has a default route that leads nowhere, as some routers give it.
    site.net().add_default_route(1);
    settle(&site, &book, "all move, and have no names");
    // The same while the boards are off.
    site.boards.iter_mut().for_each(|board| board.kill());
    for place in site.all() {
        let last = u8::try_from(80 - place).expect("few boards");
        site.net_mut().change_address(place, Ipv4Addr::new(10, 79, 0, last));
    }
    site.boards.iter_mut().for_each(|board| board.spawn());
    settle(&site, &book, "all move while they are off, and have no names");
}

/// A board that is started without a URL founds a cluster of its own. Its log names the cluster
/// nearby that its owner may have meant.
#[test]
fn a_board_that_starts_alone_names_the_cluster_nearby() {
    let Some(mut site) = Site::build(2) else { return };
    let mut book = Book::new();
    let _ = first_board(&mut site, &["--discovery", "mdns"], &mut book);
    // The member does not answer by mDNS at first: for about a second, it checks that its name is
    // free.
    ask(&site, 0, &[SERVICE], &format!("_solder._tcp.local PTR {}._solder._tcp.local", name(0)));
    site.serve(1, &["--discovery", "mdns"]);
    site.wait_until_serving(1);
    let nearby = site.boards[1].wait_for_condition("other-cluster-nearby");
    let details = nearby["details"].as_str().expect("details");
    assert!(details.contains("10.77.0.1:2380"), "{details}");
    assert!(site.boards[0].conditions("other-cluster-nearby").is_empty(), "{}", site.log_tails());
    // The line is logged only at the first start, when the user can still change the choice without
    // losing data.
    site.boards[1].kill();
    site.boards[1].spawn();
    site.wait_until_serving(1);
    assert_eq!(site.boards[1].log().matches(details).count(), 1, "{}", site.log_tails());
}

#[test]
fn boards_find_each_other_by_ipv6_alone() {
    let Some(mut site) = Site::build(2) else { return };
    if !site.all().into_iter().all(|place| site.net_mut().switch_to_ipv6(place)) {
        return skip::unsupported("the kernel has no IPv6");
    }
    let mut book = Book::new();
    let _ = first_board(&mut site, &["--discovery", "mdns"], &mut book);
    let url = near_url(&site, 0);
    site.join(1, &url);
    is_one_cluster(&site, &site.all(), 1, &book);
}

/// An answer to a one-shot query (RFC 6762, 6.7): its ID, questions and records.
#[derive(Debug)]
pub(crate) struct Answer {
    id: u16,
    questions: Vec<String>,
    pub(crate) records: Vec<String>,
}

/// Sends an mDNS query from the last board, as a resolver does that does not know mDNS, until
/// `place` answers with this record.
pub(crate) fn ask(site: &Site, place: usize, questions: &[(&str, Rtype)], wanted: &str) -> Answer {
    let address = |place| site.net().address(place, 0).ip();
    ask_from(site, address(site.boards.len() - 1), address(place), questions, wanted)
}

/// The same in the network of this address of the last board. `asked`: the other board's address
/// there.
pub(crate) fn ask_from(
    site: &Site,
    from: IpAddr,
    asked: IpAddr,
    questions: &[(&str, Rtype)],
    wanted: &str,
) -> Answer {
    let mut packet = MessageBuilder::new_vec().question();
    packet.header_mut().set_id(0x1234);
    for (name, kind) in questions {
        packet.push((Name::vec_from_str(name).expect("a name"), *kind)).expect("room");
    }
    let packet = packet.finish();
    let deadline = Instant::now() + TIMEOUT;
    site.net().run_inside(site.boards.len() - 1, || {
        let socket = UdpSocket::bind((from, 0)).expect("it is its address");
        socket.set_read_timeout(Some(Duration::from_millis(200))).expect("it has a length");
        let group = match from {
            IpAddr::V4(from) => {
                set_ip_multicast_if(&socket, &from).expect("it is its address");
                "224.0.0.251:5353"
            }
            IpAddr::V6(_) => "[ff02::fb]:5353",
        };
        let (mut bytes, mut last) = (vec![0; 9000], None);
        while Instant::now() < deadline {
            socket.send_to(&packet, group).expect("there is a network");
            while let Ok((length, sender)) = socket.recv_from(&mut bytes) {
                let answer = read(&bytes[..length]);
                if (sender.ip(), sender.port()) == (asked, 5353)
                    && answer.records.iter().any(|record| record == wanted)
                {
                    return answer;
                }
                last = Some((sender, answer));
            }
        }
        panic!("no answer has {wanted:?}, the last was {last:?}\n{}", site.log_tails())
    })
}

fn read(answer: &[u8]) -> Answer {
    let answer = Message::from_slice(answer).expect("a packet");
    let records = answer.answer().expect("questions").chain(answer.additional().expect("records"));
    let records =
        records.map(|record| text(&record.expect("a record")).expect("data").replace("\\ ", " "));
    let questions =
        answer.question().map(|question| question.expect("a question").qname().to_string());
    Answer { id: answer.header().id(), questions: questions.collect(), records: records.collect() }
}

fn text(record: &ParsedRecord<'_, [u8]>) -> Option<String> {
    let data = match record.rtype() {
        Rtype::PTR => format!("PTR {}", record.to_record::<Ptr<_>>().ok()??.data().ptrdname()),
        Rtype::SRV => {
            let place = record.to_record::<Srv<_>>().ok()??;
            format!("SRV {} {}", place.data().target(), place.data().port())
        }
        Rtype::A => format!("A {}", record.to_record::<A>().ok()??.data()),
        Rtype::AAAA => format!("AAAA {}", record.to_record::<Aaaa>().ok()??.data()),
        other => other.to_string(),
    };
    Some(format!("{} {data}", record.owner()))
}

const SERVICE: (&str, Rtype) = ("_solder._tcp.local", Rtype::PTR);

/// The query that tools send to list all services.
const SERVICES: (&str, Rtype) = ("_services._dns-sd._udp.local", Rtype::PTR);
const LISTED: &str = "_services._dns-sd._udp.local PTR _solder._tcp.local";

/// Without avahi, the member answers for its service, so that any tool can find it. It must not
/// answer for host names, even if the member has the name of a host.
#[test]
fn a_member_answers_mdns_queries_without_avahi() {
    let Some(mut site) = Site::build(2) else { return };
    let mut book = Book::new();
    let _ = first_board(&mut site, &["--discovery", "mdns", "--name", "n2"], &mut book);
    let answer = ask(&site, 0, &[SERVICE], "_solder._tcp.local PTR n2._solder._tcp.local");
    assert_eq!((answer.id, answer.questions), (0x1234, vec![SERVICE.0.to_owned()]));
    let host = format!("solder-{:016x}.local", site.wait_for_status(0).id);
    for record in [format!("n2._solder._tcp.local SRV {host} 2380"), format!("{host} A 10.77.0.1")]
    {
        assert!(answer.records.contains(&record), "{:?} lacks {record:?}", answer.records);
    }
    let hosts = [("n1.local", Rtype::A), ("n2.local", Rtype::A), SERVICES];
    assert_eq!(ask(&site, 0, &hosts, LISTED).records, [LISTED]);
}

/// A real avahi on a board, with a D-Bus of its own.
pub(crate) struct Avahi {
    bus: Child,
    daemon: Child,
}

impl Avahi {
    /// If avahi is not installed, it says so and gives `None`.
    pub(crate) fn start(site: &mut Site, place: usize) -> Option<Avahi> {
        if !["/usr/sbin/avahi-daemon", "/usr/bin/dbus-daemon"]
            .iter()
            .all(|file| Path::new(file).exists())
        {
            skip::missing("the programs avahi-daemon and dbus-daemon");
            return None;
        }
        let (socket, config) =
            (site.scratch.path().join("bus"), site.scratch.path().join("bus.conf"));
        let address = format!("unix:path={}", socket.display());
        let allowed = "<allow user='*'/><allow own='*'/><allow send_destination='*'/><allow eavesdrop='true'/>";
        let text = format!(
            "<busconfig><listen>{address}</listen><auth>EXTERNAL</auth><policy context='default'>{allowed}</policy></busconfig>"
        );
        fs::write(&config, text).expect("it can be written");
        site.boards[place].set_env("DBUS_SYSTEM_BUS_ADDRESS", &address);
        let config = format!("--config-file={}", config.display());
        let bus =
            on_board(site, place, &address, &["dbus-daemon", "--nofork", "--nopidfile", &config]);
        until("the bus listens", || socket.exists());
        Some(Avahi { bus, daemon: avahi_daemon(site, place, &address) })
    }

    fn restart(&mut self, site: &Site, place: usize) {
        let address = format!("unix:path={}", site.scratch.path().join("bus").display());
        end(&mut self.daemon);
        self.daemon = avahi_daemon(site, place, &address);
    }
}

impl Drop for Avahi {
    fn drop(&mut self) {
        end(&mut self.daemon);
        end(&mut self.bus);
    }
}

fn end(child: &mut Child) {
    // An error means that the process has ended already.
    let _ = (child.kill(), child.wait());
}

/// The board gets a `/run` of its own for avahi's files.
fn avahi_daemon(site: &Site, place: usize, bus: &str) -> Child {
    let daemon =
        "mount -t tmpfs run /run && exec avahi-daemon --no-drop-root --no-chroot --no-rlimits";
    on_board(site, place, bus, &["unshare", "--mount", "sh", "-c", daemon])
}

fn on_board(site: &Site, place: usize, bus: &str, command: &[&str]) -> Child {
    let words = site.net().board_wrapper(place, &name(place));
    let mut board = Command::new(&words[0]);
    board.args(&words[1..]).args(command).env("DBUS_SYSTEM_BUS_ADDRESS", bus);
    board
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
        .expect("it is installed")
}

/// On a board with avahi, avahi answers for the member. The name of a neighbour's member without
/// avahi is the same, and must not take the name from this one.
#[test]
fn avahi_answers_for_its_board() {
    let Some(mut site) = Site::build(3) else { return };
    let Some(mut avahi) = Avahi::start(&mut site, 0) else { return };
    let mut book = Book::new();
    let _ = first_board(&mut site, &["--discovery", "mdns"], &mut book);
    site.wait_for_log(0, "as \"n1\" through avahi");
    site.serve(1, &["--discovery", "mdns", "--name", "n1"]);
    let nearby = site.boards[1].wait_for_condition("other-cluster-nearby");
    assert!(nearby["details"].to_string().contains("10.77.0.1:2380"), "{nearby}");
    ask(&site, 1, &[SERVICE], "_solder._tcp.local PTR n1 (2)._solder._tcp.local");
    assert_eq!(ask(&site, 1, &[("n1.local", Rtype::A), SERVICES], LISTED).records, [LISTED]);
    ask(&site, 0, &[("n1.local", Rtype::A)], "n1.local A 10.77.0.1");
    // Only avahi may have a socket on the mDNS port, because it must receive all unicast packets to
    // this port.
    let sockets = site
        .net()
        .run_inside(0, || fs::read_to_string("/proc/thread-self/net/udp").expect("it is there"));
    assert_eq!(sockets.matches(":14E9 ").count(), 1, "{sockets}");
    avahi.restart(&site, 0);
    let place = "n1._solder._tcp.local SRV n1.local 2380";
    ask(&site, 0, &[SERVICE], place);
    let url = near_url(&site, 0);
    site.boards[1].kill();
    site.join(2, &url);
}

/// A name that a machine of another cluster has is left to it.
#[test]
fn avahi_publishes_the_names_of_services() {
    let Some(mut site) = Site::build(3) else { return };
    let Some(mut avahi) = Avahi::start(&mut site, 0) else { return };
    [0, 1].into_iter().for_each(|place| site.serve(place, &[]));
    [0, 1].into_iter().for_each(|place| site.wait_until_serving(place));
    let add = |site: &Site, place: usize, name: &str| {
        let added =
            site.command(place, &["service", "add", name, "--port", "80", "--check", "off"]);
        assert_eq!(added.status, 0, "{added:?}");
    };
    add(&site, 0, "web");
    ask(&site, 0, &[("web.local", Rtype::A)], "web.local A 10.77.0.1");
    avahi.restart(&site, 0);
    ask(&site, 0, &[("web.local", Rtype::A)], "web.local A 10.77.0.1");

    add(&site, 1, "shop");
    ask(&site, 1, &[("shop.local", Rtype::A)], "shop.local A 10.77.0.2");
    add(&site, 0, "shop");
    site.wait_for_log(0, "shop.local for the service shop: 10.77.0.2 already has");
    add(&site, 0, "n1");
    site.wait_for_log(0, "n1.local already resolves");
}
