//! The DNS records of instances that have a host name, or the tag `udp`.

use std::net::UdpSocket;

use domain::base::{Message, MessageBuilder, Name, Rtype};
use domain::rdata::AllRecordData;
use serde_json::{Value, json};
use test_support::Server;
use test_support::server::free_address;
use test_support::wait::TIMEOUT;

use super::consul::{REGISTER, put};

struct Board {
    server: Server,
    dns: UdpSocket,
}

impl Board {
    fn start() -> Board {
        let address = free_address();
        let server = Server::new().args(format!("--no-mdns --dns={address}")).started();

        let dns = UdpSocket::bind("127.0.0.1:0").unwrap();
        dns.set_read_timeout(Some(TIMEOUT)).unwrap();
        dns.connect(address).unwrap();
        Board { server, dns }
    }

    fn register(&self, service: &Value) {
        put(&self.server, REGISTER, &service.to_string());
    }

    /// Returns the data of all answer and additional records, sorted.
    fn ask(&self, name: &str, record_type: Rtype) -> Vec<String> {
        let name = Name::vec_from_str(&format!("{name}.solder.internal")).unwrap();
        let mut query = MessageBuilder::new_vec().question();
        query.push((name, record_type)).unwrap();
        self.dns.send(query.as_slice()).unwrap();

        let mut buffer = [0; 512];
        let length = self.dns.recv(&mut buffer).unwrap();
        let response = Message::from_octets(&buffer[..length]).unwrap();

        let mut records = Vec::new();
        for section in [response.answer().unwrap(), response.additional().unwrap()] {
            let parsed = section.limit_to::<AllRecordData<_, _>>();
            records.extend(parsed.map(|record| record.unwrap().data().to_string()));
        }
        records.sort();
        records
    }
}

#[test]
fn a_host_name_resolves_to_its_addresses() {
    let board = Board::start();
    for (name, id, address) in [
        ("nas", "nas", "192.0.2.7"),
        ("nas", "nas-v6", "2001:db8::7"),
        ("db", "db", "NAS.solder.internal."),
        ("app", "app", "db.solder.internal"),
        ("app", "app-2", "192.0.2.8"),
        // The board's resolver knows this name without asking another machine.
        ("own", "own", "localhost"),
    ] {
        board.register(&json!({"Name": name, "ID": id, "Address": address, "Port": 80}));
    }

    assert_eq!(board.ask("db", Rtype::A), ["192.0.2.7"]);
    assert_eq!(board.ask("db", Rtype::AAAA), ["2001:db8::7"]);
    assert_eq!(board.ask("app", Rtype::A), ["192.0.2.7", "192.0.2.8"]);
    assert_eq!(board.ask("own", Rtype::A), ["127.0.0.1"]);
    assert_eq!(
        board.ask("_db._tcp", Rtype::SRV),
        ["1 1 80 NAS.solder.internal", "192.0.2.7", "2001:db8::7"]
    );

    // A primary with a host name hides a standby.
    board.server.cli().ok("service add db --id spare --address 192.0.2.9 --weight 0");
    assert_eq!(board.ask("db", Rtype::A), ["192.0.2.7"]);
}

#[test]
fn services_that_name_each_other_have_no_address() {
    let board = Board::start();
    board.register(&json!({"Name": "hen", "Address": "egg.solder.internal"}));
    board.register(&json!({"Name": "egg", "Address": "hen.solder.internal"}));
    assert_eq!(board.ask("hen", Rtype::A), [""; 0]);

    board.register(&json!({"Name": "egg", "ID": "first", "Address": "192.0.2.7"}));
    assert_eq!(board.ask("hen", Rtype::A), ["192.0.2.7"]);
}

#[test]
fn the_tag_udp_adds_a_udp_name() {
    let board = Board::start();
    board.register(&json!({"Name": "sip", "Port": 1, "Tags": ["udp"]}));
    board.register(&json!({"Name": "sip", "Port": 2, "ID": "tcp-only"}));

    let ports = |name| {
        let records = board.ask(name, Rtype::SRV);
        Vec::from_iter(records.iter().filter_map(|it| Some(it.split(' ').nth(2)?.to_owned())))
    };
    assert_eq!(ports("_sip._udp"), ["1"]);
    assert_eq!(ports("_sip._tcp"), ["1", "2"]);
}
