//! The fuzz target for the DNS server: a query goes in, and a response comes out.

use std::net::IpAddr;
use std::rc::Rc;

use domain::base::Message;
use solder_service_runtime::dns::{Records, Transport, parse_query};
use solder_service_runtime::{Entry, Instance, InstanceId};

const UDP_BYTES: usize = 512;
const EDNS_BYTES_MAX: usize = 1232;

/// Responds to a query for a missing name, a small service, and a service that exceeds a packet.
pub fn dns_query(data: &[u8]) {
    let query = match parse_query(data) {
        Ok(query) => query,
        Err(rejection) if rejection.is_empty() => return,
        Err(rejection) => {
            // A larger rejection would amplify traffic with a forged sender.
            let _ = check_response(data, &rejection);
            return assert!(rejection.len() <= data.len() + 255, "{} bytes", rejection.len());
        }
    };
    let _ = check_response(data, &query.server_failure());

    for instances in [0, 2, 40] {
        let records = records(instances);
        let (udp, tcp) =
            (query.response(&records, Transport::Udp), query.response(&records, Transport::Tcp));
        let (udp, tcp) = (check_response(data, &udp), check_response(data, &tcp));

        let bytes_max = if udp.opt().is_some() { EDNS_BYTES_MAX } else { UDP_BYTES };
        assert!(udp.as_slice().len() <= bytes_max, "{} bytes", udp.as_slice().len());

        let lacks_answers = udp.header_counts().ancount() < tcp.header_counts().ancount();
        assert_eq!(udp.header().tc(), lacks_answers, "the truncation flag is wrong");
        assert!(!tcp.header().tc());
    }
}

/// Asserts that a response is well-formed, and belongs to the query.
fn check_response<'a>(query: &[u8], response: &'a [u8]) -> &'a Message<[u8]> {
    assert!(parse_query(response).is_err_and(|reply| reply.is_empty()), "two servers would loop");

    let query = Message::from_slice(query).expect("only a complete header gets a response");
    let response = Message::from_slice(response).expect("a header");
    assert_eq!(response.header().id(), query.header().id());
    if response.header_counts().qdcount() > 0 {
        assert!(response.is_answer(query), "the question differs");
    }

    let mut additional = response.additional().expect("valid sections");
    assert!(additional.all(|record| record.is_ok()));
    response
}

fn records(instances: u8) -> Records {
    Records {
        exists: instances > 0,
        instances: (0..instances).map(entry).collect(),
        ..Records::default()
    }
}

fn entry(number: u8) -> Rc<Entry> {
    let address: IpAddr = match number % 2 {
        0 => [10, 0, 0, number].into(),
        _ => [0xfd77, 0, 0, 0, 0, 0, 0, u16::from(number)].into(),
    };
    let meta = [("path".into(), format!("/shop/{number}")), ("dns-txt".into(), "path".into())];
    let instance =
        Instance { addresses: vec![address], port: 80, meta: meta.into(), ..Instance::default() };

    Rc::new(Entry {
        id: InstanceId { service: "web".into(), id: "web".into() },
        board: "hall".into(),
        instance,
        is_offline: false,
        created: 1,
        modified: 1,
    })
}
