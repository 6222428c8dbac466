//! With `--discovery mdns`, a board publishes itself as a member under `_solder._tcp.local`. It
//! does that through avahi, the system's mDNS daemon, if avahi is running. Otherwise it responds to
//! queries itself.
//!
//! Each board is a real server on a simulated LAN. Board 0 is `n1` at 10.77.0.1, board 1 is `n2`,
//! and so on. `mdns::wait_for_record` repeats a query from the last machine until the given board
//! responds with the expected record.

use domain::base::Rtype;
use test_support::assert_contains;

use crate::cluster::joining::fixture::mdns::{self, Question};
use crate::cluster::joining::fixture::{Avahi, LanFixture};

const BROWSE_MEMBERS: Question<'_> = ("_solder._tcp.local", Rtype::PTR);

const BROWSE_SERVICE_TYPES: Question<'_> = ("_services._dns-sd._udp.local", Rtype::PTR);

const SERVICE_TYPE_RECORD: &str = "_services._dns-sd._udp.local PTR _solder._tcp.local";

const LOG_MEMBER_PUBLISHED: &str = "as \"n1\" through avahi";

#[test]
#[ignore = "needs root"]
fn the_built_in_responder_publishes_the_member_but_no_host_name() {
    let mut lan = LanFixture::with_boards(2);
    // The member on the host n1 has the name of another host.
    lan.start_first_board_and_invite(&["--discovery", "mdns", "--name", "n2"]);

    let pointer = "_solder._tcp.local PTR n2._solder._tcp.local";
    let response = mdns::wait_for_record(&lan, 0, &[BROWSE_MEMBERS], pointer);

    // A response to a one-shot query must repeat the query's ID and question (RFC 6762, 6.7).
    assert_eq!(response.id, mdns::QUERY_ID);
    assert_eq!(response.questions, ["_solder._tcp.local"]);
    // The host name belongs to the system, so the member uses a name that it derives from its ID.
    let host = format!("solder-{:016x}.local", lan.id(0));
    let srv = format!("n2._solder._tcp.local SRV {host} 2380");
    assert!(response.records.contains(&srv), "{response:?}");
    assert!(response.records.contains(&format!("{host} A 10.77.0.1")), "{response:?}");

    // The last question makes the board respond, which shows that it ignores the first two.
    let questions = [("n1.local", Rtype::A), ("n2.local", Rtype::A), BROWSE_SERVICE_TYPES];
    let response = mdns::wait_for_record(&lan, 0, &questions, SERVICE_TYPE_RECORD);
    assert_eq!(response.records, [SERVICE_TYPE_RECORD]);
}

#[test]
#[ignore = "needs root and avahi"]
fn avahi_publishes_the_member_and_keeps_its_name() {
    let mut lan = LanFixture::with_boards(3);
    let mut avahi = Avahi::start(&mut lan, 0);
    lan.start_first_board_and_invite(&["--discovery", "mdns"]);
    lan.wait_for_log(0, LOG_MEMBER_PUBLISHED);

    // A neighbour without avahi has the same member name, and must publish another one.
    lan.spawn_with(1, &["--discovery", "mdns", "--name", "n1"]);
    let condition = lan.server(1).wait_for_condition("other-cluster-nearby");
    assert_contains(condition["details"].as_str().unwrap(), "10.77.0.1:2380");
    let renamed = "_solder._tcp.local PTR n1 (2)._solder._tcp.local";
    mdns::wait_for_record(&lan, 1, &[BROWSE_MEMBERS], renamed);

    // Only avahi responds for the host name.
    let questions = [("n1.local", Rtype::A), BROWSE_SERVICE_TYPES];
    let response = mdns::wait_for_record(&lan, 1, &questions, SERVICE_TYPE_RECORD);
    assert_eq!(response.records, [SERVICE_TYPE_RECORD]);
    mdns::wait_for_record(&lan, 0, &[("n1.local", Rtype::A)], "n1.local A 10.77.0.1");

    // A second socket on the mDNS port would take unicast packets away from avahi.
    assert_eq!(mdns::socket_count(&lan, 0), 1);

    // The member publishes itself again after avahi restarts, and new boards find it.
    avahi.restart();
    mdns::wait_for_record(&lan, 0, &[BROWSE_MEMBERS], "n1._solder._tcp.local SRV n1.local 2380");
    let url = lan.invite_for_mdns(0);
    lan.kill(1);
    lan.join(2, &url);
}
