//! Encodes and decodes mDNS queries and responses (RFC 6762, 6763).

use std::collections::BTreeSet;
use std::net::IpAddr;

use domain::base::iana::Class;
use domain::base::wire::ParseError;
use domain::base::{
    Message, MessageBuilder, Name, ParsedRecord, Question, Rtype, StaticCompressor, Ttl,
};
use domain::rdata::{A, Aaaa, Srv};

use super::SERVICE_TYPE;

/// The bit in a question's class that requests a unicast response.
const UNICAST_BIT: u16 = 0x8000;

fn builder() -> MessageBuilder<StaticCompressor<Vec<u8>>> {
    let Ok(message) = MessageBuilder::from_target(StaticCompressor::new(Vec::new()));
    message
}

/// Builds the query for all members. It requests unicast responses.
pub(super) fn member_query() -> Vec<u8> {
    build_query(&format!("{SERVICE_TYPE}.local"), &[Rtype::PTR])
}

/// The query for the addresses of a name.
pub(super) fn address_query(name: &str) -> Vec<u8> {
    build_query(name, &[Rtype::A, Rtype::AAAA])
}

fn build_query(name: &str, types: &[Rtype]) -> Vec<u8> {
    let Ok(name) = Name::vec_from_str(name) else { return Vec::new() };
    let class = Class::from_int(Class::IN.to_int() | UNICAST_BIT);
    let mut query = builder().question();
    for rtype in types {
        query.push((&name, *rtype, class)).expect("a few questions fit");
    }
    query.finish().into_target()
}

/// Returns the answer and additional records of a response. Skips the authority section.
fn records(packet: &[u8]) -> Result<Vec<ParsedRecord<'_, [u8]>>, ParseError> {
    let message = Message::from_slice(packet).map_err(|_| ParseError::ShortInput)?;
    if message.header().qr() {
        message.answer()?.chain(message.additional()?).collect()
    } else {
        Ok(Vec::new())
    }
}

/// Returns the ports of the Solder services in a response. Their address is the packet's source.
/// There can be several, because one responder speaks for all members on its machine.
pub(super) fn service_ports(packet: &[u8]) -> Vec<u16> {
    records(packet).unwrap_or_default().iter().filter_map(service_port).collect()
}

fn service_port(record: &ParsedRecord<'_, [u8]>) -> Option<u16> {
    let name = record.owner().to_string().to_ascii_lowercase();
    let srv = record.to_record::<Srv<_>>().ok()??;
    name.ends_with(&format!(".{SERVICE_TYPE}.local")).then(|| srv.data().port())
}

/// The addresses that an answer gives for this name.
pub(super) fn addresses(packet: &[u8], name: &str) -> Vec<IpAddr> {
    let mut found = records(packet).unwrap_or_default();
    found.retain(|record| record.owner().to_string().eq_ignore_ascii_case(name));
    found.iter().filter_map(address).collect()
}

fn address(record: &ParsedRecord<'_, [u8]>) -> Option<IpAddr> {
    match record.rtype() {
        Rtype::A => Some(record.to_record::<A>().ok()??.data().addr().into()),
        Rtype::AAAA => Some(record.to_record::<Aaaa>().ok()??.data().addr().into()),
        _ => None,
    }
}

/// The names of this board that a query asks for, and how to respond.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct MatchedQuery {
    pub(super) names: BTreeSet<String>,
    /// The querier requests a unicast response.
    pub(super) is_unicast: bool,
}

/// Finds the names in `ours` for which the query requests an address of this family. Returns `None`
/// if the packet is not a query or matches no name.
pub(super) fn match_query(
    packet: &[u8],
    ours: &BTreeSet<String>,
    address: IpAddr,
) -> Option<MatchedQuery> {
    let query = Message::from_slice(packet).ok().filter(|message| !message.header().qr())?;
    let rtype = if address.is_ipv4() { Rtype::A } else { Rtype::AAAA };
    let (mut names, mut is_unicast) = (BTreeSet::new(), true);
    for question in query.question() {
        let question: Question<_> = question.ok()?;
        let name = question.qname().to_string().to_ascii_lowercase();
        if [rtype, Rtype::ANY].contains(&question.qtype()) && ours.contains(&name) {
            is_unicast &= question.qclass().to_int() & UNICAST_BIT != 0;
            names.insert(name);
        }
    }
    (!names.is_empty()).then_some(MatchedQuery { names, is_unicast })
}

/// Builds a response that adds an address to these names. The cache-flush bit is not set, because
/// other boards may share the names. If `query` is given, its ID and questions are echoed for a
/// plain DNS client (RFC 6762, 6.7). A `ttl_s` of 0 withdraws the records.
pub(super) fn address_response(
    names: &BTreeSet<String>,
    address: IpAddr,
    ttl_s: u32,
    query: Option<&[u8]>,
) -> Vec<u8> {
    let mut answer = builder().question();
    if let Some(query) = query.and_then(|query| Message::from_slice(query).ok()) {
        answer.header_mut().set_id(query.header().id());
        for question in query.question().flatten() {
            let _ = answer.push(question);
        }
    }
    answer.header_mut().set_qr(true);
    answer.header_mut().set_aa(true);
    let mut answer = answer.answer();
    for name in names {
        let Ok(name) = Name::vec_from_str(name) else { continue };
        let ttl = Ttl::from_secs(ttl_s);
        let _ = match address {
            IpAddr::V4(address) => answer.push((name, ttl, A::new(address))),
            IpAddr::V6(address) => answer.push((name, ttl, Aaaa::new(address))),
        };
    }
    answer.finish().into_target()
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use domain::rdata::Ptr;

    use super::*;

    /// Builds the response that avahi sends for two members on one machine.
    fn answer(instances: [(&str, u16); 2]) -> Vec<u8> {
        let name =
            |text: &str| Name::vec_from_str(&text.replace(' ', "\\ ")).expect("it is a name");
        let mut packet = builder().answer();
        packet.header_mut().set_qr(true);
        for (instance, port) in instances {
            let owner = name(&format!("{instance}.{SERVICE_TYPE}.local"));
            let all = name(&format!("{SERVICE_TYPE}.local"));
            packet.push((all, 10, Ptr::new(owner.clone()))).expect("room");
            packet.push((owner, 10, Srv::new(0, 0, port, name("hall.local")))).expect("room");
        }
        packet.finish().into_target()
    }

    #[test]
    fn ports_of_all_members_on_a_machine() {
        assert_eq!(service_ports(&answer([("hall", 2380), ("hall #2", 2390)])), [2380, 2390]);
        assert!(service_ports(&member_query()).is_empty(), "a question has no answer");
    }

    #[test]
    fn names_that_several_boards_have() {
        let own_names = BTreeSet::from(["web.local".to_owned(), "db.local".to_owned()]);
        let query = address_query("Web.Local");
        for address in [IpAddr::from([10, 0, 0, 7]), IpAddr::from([0xfd77, 0, 0, 0, 0, 0, 0, 7])] {
            let found =
                match_query(&query, &own_names, address).expect("it asks for a name of this board");
            assert_eq!((found.names.len(), found.is_unicast), (1, true));
            assert_eq!(match_query(&address_query("other.local"), &own_names, address), None);
            let answer = address_response(&found.names, address, 10, Some(&query));
            assert_eq!(addresses(&answer, "web.local"), [address]);
            assert!(addresses(&answer, "db.local").is_empty());
            assert_eq!(match_query(&answer, &own_names, address), None, "an answer is no query");
            let records = records(&answer).expect("a packet");
            assert!(records.iter().all(|record| record.class() == Class::IN), "nothing is flushed");
            for length in 0..answer.len() {
                let _ = (
                    match_query(&answer[..length], &own_names, address),
                    addresses(&answer[..length], "web.local"),
                );
            }
        }
    }

    /// Phones ask for several types in one query, including newer types.
    #[test]
    fn a_query_with_types_that_are_unknown_here() {
        let own_names = BTreeSet::from(["web.local".to_owned()]);
        let query = build_query("web.local", &[Rtype::HTTPS, Rtype::from_int(65_000), Rtype::A]);
        let address = Ipv4Addr::new(10, 0, 0, 7).into();
        assert_eq!(
            match_query(&query, &own_names, address).map(|matched| matched.names),
            Some(own_names)
        );
    }

    #[test]
    fn damaged_answers() {
        let good = answer([("hall", 2380), ("hall #2", 2390)]);
        for length in 0..good.len() {
            assert!(service_ports(&good[..length]).is_empty(), "{length} bytes");
        }
        assert!(service_ports(&[0xc0; 64]).is_empty());
    }
}
