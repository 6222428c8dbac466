//! Runs responders on a simulated link.

use std::rc::Rc;

use domain::base::Rtype;

use super::*;
use crate::packets::Question;
use crate::records::{DnsName, RecordData, local_name, service_type};
use crate::{MdnsService, ServiceHost, ServiceRecords, ServiceType, SharedName};

const CLIENT: [u8; 4] = [10, 0, 0, 99];

/// A source port other than 5353 identifies a plain DNS client.
const PLAIN_DNS_PORT: u16 = 4000;

/// A link on which every responder receives every multicast, including its own.
struct Link {
    now: Instant,
    responders: Vec<Responder>,
}

impl Link {
    fn new() -> Link {
        Link { now: Instant::now(), responders: Vec::new() }
    }

    /// A link with one board that has finished announcing.
    fn with(publication: &Publication) -> Link {
        let mut link = Link::new();
        link.add(1, publication);
        link.settle();
        link
    }

    fn add(&mut self, interface: u32, publication: &Publication) {
        let mut responder = Responder::new(interface, fastrand::Rng::with_seed(1));
        responder.publish(publication, self.now);
        self.responders.push(responder);
    }

    fn multicast(&mut self, packet: &Packet, port: u16) {
        let packet = Packet::decode(&packet.encode()).expect("a valid packet");
        let source = PacketSource { address: (CLIENT, port).into(), is_multicast: true };
        for responder in &mut self.responders {
            responder.receive(&packet, source, self.now);
        }
    }

    /// Runs until no responder has a deadline, and returns the multicast packets.
    fn settle(&mut self) -> Vec<Packet> {
        let mut sent = Vec::new();
        for _ in 0..1000 {
            let due: Vec<_> =
                self.responders.iter_mut().flat_map(|responder| responder.poll(self.now)).collect();
            for (destination, packet) in due {
                assert_eq!(destination, Destination::Group(Family::V4));
                self.multicast(&packet, PORT);
                sent.push(packet);
            }

            match self.responders.iter().filter_map(Responder::deadline).min() {
                Some(deadline) => self.now = deadline,
                None => return sent,
            }
        }
        panic!("the responders never become idle");
    }

    /// Sends a query, and returns the unicast responses.
    fn ask(&mut self, query: &Packet, port: u16) -> Vec<Packet> {
        self.multicast(query, port);

        let client = Destination::Host((CLIENT, port).into());
        let sent = self.responders.iter_mut().flat_map(|responder| responder.poll(self.now));
        sent.filter(|(to, _)| *to == client).map(|(_, packet)| packet).collect()
    }

    /// Lists each board's instance and host.
    fn browse(&mut self) -> Vec<String> {
        let label = |name: &DnsName| String::from_utf8_lossy(name.first().as_slice()).into_owned();
        let mut found = Vec::new();
        for record in self.ask(&browse_query(), PLAIN_DNS_PORT).iter().flat_map(Packet::records) {
            if let RecordData::Service { host, .. } = &record.data {
                found.push(format!("{} at {}", label(&record.name), label(host)));
            }
        }
        found
    }
}

fn network(interface: u32, host: u8) -> Network {
    Network { interface, address: [10, 0, 0, host].into(), prefix_len: 24 }
}

fn member(name: &str, id: &str, host: u8) -> Publication {
    let member = Some(MdnsService::member(name, id, 2380));
    Publication { member, networks: vec![network(1, host)], ..Publication::default() }
}

fn shared(names: &[&str], host: u8) -> Publication {
    let names = names.iter().map(|&name| SharedName { name: name.into(), address: None }).collect();
    let records = ServiceRecords { names, networks: vec![network(1, host)], ..Default::default() };
    Publication::new(None, Vec::new(), records.into())
}

/// The member `hall`, and `count` web servers on the same board.
fn member_with_web_servers(count: u16) -> Publication {
    let mut records = ServiceRecords { networks: vec![network(1, 1)], ..ServiceRecords::default() };
    for index in 0..count {
        records.add_service(MdnsService {
            name: "web on hall".into(),
            service_type: ServiceType::parse("_http._tcp").expect("a valid type"),
            host: ServiceHost::this_board("a"),
            port: 8000 + index,
            attributes: vec!["path=/shop".into()],
        });
    }
    Publication { records: records.into(), ..member("hall", "a", 1) }
}

fn browse_query() -> Packet {
    Packet::query(vec![Question::new(service_type(), Rtype::PTR)])
}

fn types(records: &[Record]) -> Vec<Rtype> {
    records.iter().map(Record::rtype).collect()
}

#[test]
fn withdrawing_one_service_keeps_its_type_and_host() {
    let mut link = Link::with(&member_with_web_servers(2));

    link.responders[0].publish(&member_with_web_servers(1), link.now);

    let [goodbye] = &link.settle()[..] else { panic!("expected one packet") };
    assert_eq!(types(&goodbye.answers), [Rtype::PTR, Rtype::SRV, Rtype::TXT]);
    assert_eq!(goodbye.answers[2].name, local_name(["web on hall [2]", "_http", "_tcp"]));
    assert_eq!(goodbye.answers[2].data.encode(), b"\x0apath=/shop");
    assert_eq!(link.browse(), ["hall at solder-a"]);
}

#[test]
fn lists_a_hundred_services_without_fragmentation() {
    let mut link = Link::with(&member_with_web_servers(100));
    let query = Packet::query(vec![Question::new(local_name(["_http", "_tcp"]), Rtype::PTR)]);

    link.multicast(&query, PORT);

    let sent = link.settle();
    assert_eq!(sent.iter().flat_map(Packet::records).count(), 100);
    assert!(sent.iter().all(|packet| packet.encode().len() <= 1452));
}

#[test]
fn probes_three_times_and_announces_twice() {
    let mut link = Link::new();
    link.add(1, &member("hall", "a", 1));
    assert!(link.browse().is_empty());

    let sent = link.settle();
    let (probes, announcements) = sent.split_at(2 * 3);
    assert!(probes.iter().all(|probe| !probe.is_response && !probe.authorities.is_empty()));
    assert_eq!(announcements.len(), 2);
    assert_eq!(link.browse(), ["hall at solder-a"]);
}

#[test]
fn a_newcomer_takes_the_next_free_names() {
    let mut link = Link::with(&member("hall", "a", 1));
    link.add(1, &member("Hall", "b", 2));
    link.settle();
    link.add(1, &member("hall", "a", 3));
    link.settle();

    assert_eq!(
        link.browse(),
        ["hall at solder-a", "Hall (2) at solder-b", "hall (3) at solder-a-2"]
    );
}

#[test]
fn simultaneous_probes_have_one_winner() {
    let name = "x".repeat(63);
    let mut link = Link::new();
    link.add(1, &member(&name, "a", 1));
    link.add(1, &member(&name, "b", 2));
    link.settle();

    let renamed = format!("{} (2) at solder-a", &name[..59]);
    assert_eq!(link.browse(), [renamed, format!("{name} at solder-b")]);
}

#[test]
fn resolves_a_conflict_after_two_links_are_joined() {
    let other = Link::with(&member("hall", "b", 2));
    let mut link = Link::with(&member("hall", "a", 1));
    link.responders.extend(other.responders);
    link.now += Duration::from_secs(60);

    link.multicast(&browse_query(), PORT);
    link.settle();
    assert_eq!(link.browse(), ["hall (2) at solder-a", "hall at solder-b"]);
}

#[test]
fn two_interfaces_on_one_link_do_not_conflict() {
    let mut publication = member("hall", "a", 1);
    publication.networks.push(network(2, 2));
    let mut link = Link::new();
    link.add(1, &publication);
    link.add(2, &publication);
    link.settle();

    assert_eq!(link.browse(), ["hall at solder-a", "hall at solder-a"]);
}

#[test]
fn replaces_a_changed_address() {
    let mut link = Link::with(&member("hall", "a", 1));
    link.responders[0].publish(&member("hall", "a", 2), link.now);
    let sent = link.settle();

    let ttls = |host| -> Vec<u32> {
        let address = RecordData::Address(network(1, host).address);
        let records = sent.iter().flat_map(Packet::records);
        records.filter(|record| record.data == address).map(|record| record.ttl_s).collect()
    };
    assert_eq!(ttls(1), [0]);
    assert_eq!(ttls(2), [120, 120]);
}

#[test]
fn a_goodbye_leaves_the_service_type_listed_for_other_boards() {
    let mut link = Link::with(&member("hall", "a", 1));
    link.add(1, &member("shed", "b", 2));
    link.settle();

    link.responders[0].publish(&Publication::default(), link.now);
    let sent = link.settle();

    assert_eq!(types(&sent[0].answers), [Rtype::PTR, Rtype::PTR, Rtype::SRV, Rtype::TXT, Rtype::A]);
    assert!(sent[0].records().all(|record| record.ttl_s == 0));
    assert_eq!(sent[1].answers[0].target(), Some(&service_type()));
    assert_eq!(link.browse(), ["shed at solder-b"]);
}

#[test]
fn answers_a_plain_dns_client() {
    let mut link = Link::with(&member("hall", "a", 1));
    let query = Packet { id: 7, ..browse_query() };
    let response = link.ask(&query, PLAIN_DNS_PORT).remove(0);

    assert_eq!(response.id, 7);
    assert_eq!(response.questions, query.questions);
    assert_eq!(types(&response.additionals), [Rtype::SRV, Rtype::TXT, Rtype::A]);
    assert!(response.records().all(|record| record.ttl_s == 10 && !record.is_unique));
}

#[test]
fn denies_the_types_that_its_host_lacks() {
    let mut link = Link::with(&member("hall", "a", 1));
    let query = Packet::query(vec![Question::new(local_name(["solder-a"]), Rtype::AAAA)]);
    let response = link.ask(&query, PLAIN_DNS_PORT).remove(0);

    assert_eq!(types(&response.answers), [Rtype::NSEC]);
    assert_eq!(response.answers[0].data.encode(), b"\x08solder-a\x05local\0\0\x01\x40");
}

#[test]
fn limits_multicasts_and_omits_known_answers() {
    let mut link = Link::with(&member("hall", "a", 1));
    let announced_at = link.now;

    for _ in 0..100 {
        link.multicast(&browse_query(), PORT);
    }
    let sent = link.settle();
    assert_eq!(sent.len(), 1);
    assert_eq!(link.now, announced_at + MULTICAST_INTERVAL);

    link.multicast(&Packet { answers: sent[0].answers.clone(), ..browse_query() }, PORT);
    assert_eq!(link.settle(), []);
}

#[test]
fn ignores_routed_queries() {
    let mut link = Link::with(&member("hall", "a", 1));

    for (address, responses) in [([192, 0, 2, 1], 0), (CLIENT, 1)] {
        let source =
            PacketSource { address: (address, PLAIN_DNS_PORT).into(), is_multicast: false };
        link.responders[0].receive(&browse_query(), source, link.now);
        assert_eq!(link.responders[0].poll(link.now).len(), responses);
    }
}

/// Phones ask for several types in one query, including newer types.
#[test]
fn every_board_answers_for_a_shared_name() {
    let mut link = Link::with(&shared(&["web.local", "db.local"], 1));
    link.add(1, &shared(&["web.local"], 2));
    link.add(1, &shared(&["db.local"], 3));
    link.settle();

    let name = local_name(["Web"]);
    let questions = [Rtype::HTTPS, Rtype::from_int(65_000), Rtype::A]
        .map(|rtype| Question { wants_unicast: true, ..Question::new(name.clone(), rtype) });
    let expected = [1, 2].map(|host| {
        let address = Record::shared_address(name.clone(), network(1, host).address);
        let denial = Record::shared_negative(&local_name(["web"]), &[Family::V4].into());
        Packet::response(vec![denial, address])
    });
    assert_eq!(link.ask(&Packet::query(questions.into()), PORT), expected);
}

#[test]
fn withdraws_only_the_removed_shared_name() {
    let mut link = Link::with(&shared(&["web.local", "db.local"], 1));
    link.responders[0].publish(&shared(&["web.local"], 1), link.now);

    let record = Record::shared_address(local_name(["db"]), network(1, 1).address);
    assert_eq!(link.settle(), [Packet::response(vec![Record { ttl_s: 0, ..record }])]);
}

fn web_query(types: &[Rtype]) -> Packet {
    Packet::query(types.iter().map(|&rtype| Question::new(local_name(["web"]), rtype)).collect())
}

fn responds(link: &mut Link, types: &[Rtype]) -> bool {
    !link.ask(&web_query(types), PLAIN_DNS_PORT).is_empty()
}

#[test]
fn denies_the_types_that_a_shared_name_lacks() {
    let full = shared(&["web.local"], 1);

    for publication in [Publication::denials_only(full.records.clone()), full] {
        for rtype in [Rtype::AAAA, Rtype::HTTPS, Rtype::CAA] {
            let mut link = Link::with(&publication);
            let mut query = web_query(&[rtype]);

            let plain = link.ask(&query, PLAIN_DNS_PORT);
            link.multicast(&query, PORT);
            let multicast = link.settle();
            query.questions[0].wants_unicast = true;
            let unicast = link.ask(&query, PORT);

            for responses in [plain, multicast, unicast] {
                assert_eq!(types(&responses[0].answers), [Rtype::NSEC]);
                assert_eq!(responses[0].answers[0].data.encode(), b"\x03web\x05local\0\0\x01\x40");
            }
        }
    }
}

#[test]
fn leaves_existing_records_to_avahi() {
    let link = &mut Link::new();
    link.add(1, &Publication::denials_only(shared(&["web.local"], 1).records));

    assert_eq!(link.settle(), []);
    assert!(!responds(link, &[Rtype::A]));
    assert!(!responds(link, &[Rtype::ANY]));
    assert!(!responds(link, &[Rtype::A, Rtype::AAAA]));
}

#[test]
fn does_not_deny_an_address_that_the_cluster_knows() {
    let mut publication = shared(&["web.local"], 1);
    let records = Rc::make_mut(&mut publication.records);
    records.families_elsewhere.insert("web.local".into(), [Family::V6].into());
    let link = &mut Link::with(&publication);

    assert!(!responds(link, &[Rtype::AAAA]));
    let response = link.ask(&web_query(&[Rtype::HTTPS]), PLAIN_DNS_PORT).remove(0);
    assert!(response.answers[0].data.encode().ends_with(b"\0\x04\x40\0\0\x08"));
}

#[test]
fn does_not_deny_an_announced_address_until_its_goodbye() {
    let link = &mut Link::with(&shared(&["web.local"], 1));
    let record = Record::shared_address(local_name(["web"]), [0xfd77, 0, 0, 0, 0, 0, 0, 7].into());

    link.multicast(&Packet::response(vec![record.clone()]), PORT);
    assert!(!responds(link, &[Rtype::AAAA]));

    link.multicast(&Packet::response(vec![Record { ttl_s: 0, ..record }]), PORT);
    assert!(responds(link, &[Rtype::AAAA]));
}
