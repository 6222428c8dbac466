//! Parses DNS queries and builds the responses (RFC 1035, 2308, 2782, 6891). `serve` handles the
//! sockets and looks up the records.

use std::net::IpAddr;

use domain::base::iana::{Class, Opcode, OptRcode, Rcode};
use domain::base::message_builder::{AdditionalBuilder, AnswerBuilder, PushError};
use domain::base::name::{Label, ToLabelIter as _};
use domain::base::opt::{Opt, OptRecord};
use domain::base::wire::ParseError;
use domain::base::{
    CharStr, Message, MessageBuilder, Name, ParsedName, Question, Rtype, Serial, StaticCompressor,
    Ttl,
};
use domain::rdata::rfc1035::TxtBuilder;
use domain::rdata::{A, Aaaa, Ns, Soa, Srv, Txt};
use solder_node::board::distinct;

use super::question::{QueryTarget, ZONE, address_name, parse_target};
use crate::services::{BoardInstance, dns_label};

/// How long resolvers may cache a response. They return a failed service for at most this long.
const TTL: Ttl = Ttl::from_secs(5);

/// The UDP size limit of DNS without EDNS.
const UDP_BYTES: u16 = 512;
/// The UDP size limit with EDNS, which this board advertises. Larger packets may be dropped in
/// transit (RFC 9715).
const UDP_BYTES_MAX: u16 = 1232;

/// The fixed overhead of a response: the header, the question's type and class, and an OPT record
/// without options.
const HEADER_BYTES: usize = 12;
const QUESTION_BYTES: usize = 4;
const OPT_BYTES: usize = 11;

/// The size of the smallest record: a name pointer, type, class, TTL, length and an IPv4 address.
const RECORD_BYTES_MIN: usize = 16;

/// The buffer of a response that is being built. It compresses repeated names into pointers.
type Buffer = StaticCompressor<Vec<u8>>;

/// A valid query for this board's zone.
pub(super) struct Query<'a> {
    message: &'a Message<[u8]>,
    question: Question<ParsedName<&'a [u8]>>,
    edns: Option<Edns>,
    pub(super) target: QueryTarget,
}

/// The contents of a query's OPT record.
#[derive(Clone, Copy)]
struct Edns {
    udp_bytes: u16,
    version: u8,
    /// The client validates DNSSEC signatures. This zone has none, but the response echoes the flag
    /// (RFC 3225).
    dnssec_ok: bool,
}

/// The result of the lookup for a query.
#[derive(Debug, Default)]
pub(super) struct Records {
    /// The name exists, even if it has no record of the requested type.
    pub(super) exists: bool,
    /// The service instances, in response order.
    pub(super) instances: Vec<BoardInstance>,
    pub(super) addresses: Vec<IpAddr>,
}

/// Parses a query. If the query is rejected, the error is the response to send. An empty error
/// means to send nothing.
pub(super) fn parse_query(bytes: &[u8]) -> Result<Query<'_>, Vec<u8>> {
    // A response needs the query's ID, so ignore a packet without a complete header.
    let message = Message::from_slice(bytes).map_err(|_| Vec::new())?;
    if message.header().qr() {
        return Err(Vec::new());
    }
    if message.header().opcode() != Opcode::QUERY {
        return Err(header_only_response(message, Rcode::NOTIMP));
    }
    let malformed = |_| header_only_response(message, Rcode::FORMERR);
    let question = message.sole_question().map_err(malformed)?;
    let edns = Edns::parse(message).map_err(malformed)?;
    // `finish` replaces NOERROR with `code`, which may be an extended code that needs the OPT
    // record.
    let refused = |code| finish(start_response(message, Rcode::NOERROR).additional(), edns, code);
    if edns.is_some_and(|edns| edns.version > 0) {
        return Err(refused(OptRcode::BADVERS));
    }
    let text = |label: &Label| String::from_utf8_lossy(label.as_slice()).to_ascii_lowercase();
    let labels: Vec<String> =
        question.qname().iter_labels().filter(|label| !label.is_root()).map(text).collect();
    match parse_target(&labels) {
        Some(target) if matches!(question.qclass(), Class::IN | Class::ANY) => {
            Ok(Query { message, question, edns, target })
        }
        _ => Err(refused(OptRcode::REFUSED)),
    }
}

impl Edns {
    /// `None`: the query has no OPT record.
    fn parse(message: &Message<[u8]>) -> Result<Option<Edns>, ParseError> {
        let mut edns = None;
        for record in message.additional()?.limit_to::<Opt<_>>() {
            let opt = OptRecord::from(record?);
            let (udp_bytes, version, dnssec_ok) =
                (opt.udp_payload_size(), opt.version(), opt.dnssec_ok());
            if edns.replace(Edns { udp_bytes, version, dnssec_ok }).is_some() {
                return Err(ParseError::form_error("two OPT records"));
            }
        }
        Ok(edns)
    }
}

/// Builds the response to a query that could not be parsed. It has no question section.
fn header_only_response(query: &Message<[u8]>, code: Rcode) -> Vec<u8> {
    start_response(query, code).builder().finish().into_target()
}

/// Starts a response without records.
fn start_response(query: &Message<[u8]>, code: Rcode) -> AnswerBuilder<Buffer> {
    let Ok(empty) =
        MessageBuilder::from_target(StaticCompressor::new(Vec::with_capacity(UDP_BYTES.into())));
    empty.start_error(query, code)
}

/// Adds the OPT record and finishes the response. The caller must have left space for the record.
fn finish(mut answer: AdditionalBuilder<Buffer>, edns: Option<Edns>, code: OptRcode) -> Vec<u8> {
    answer.clear_push_limit();
    answer.header_mut().set_rcode(code.rcode());
    if let Some(edns) = edns {
        let added = answer.opt(|opt| {
            opt.set_udp_payload_size(UDP_BYTES_MAX);
            opt.set_dnssec_ok(edns.dnssec_ok);
            opt.set_rcode(code);
            Ok(())
        });
        debug_assert!(added.is_ok(), "the buffer has no size limit");
    }
    answer.finish().into_target()
}

impl Query<'_> {
    /// Returns the size limit of the response, minus the space that `finish` needs for the OPT
    /// record.
    fn bytes_max(&self, is_tcp: bool) -> usize {
        let offered = self.edns.map_or(UDP_BYTES, |edns| edns.udp_bytes);
        let max = if is_tcp { u16::MAX } else { offered.clamp(UDP_BYTES, UDP_BYTES_MAX) };
        usize::from(max) - self.edns.map_or(0, |_| OPT_BYTES)
    }

    /// Returns how many records of the smallest size fit in the response.
    pub(super) fn records_max(&self, is_tcp: bool) -> usize {
        let question = usize::from(self.question.qname().compose_len()) + QUESTION_BYTES;
        (self.bytes_max(is_tcp) - HEADER_BYTES - question) / RECORD_BYTES_MIN
    }

    /// Builds a SERVFAIL response for a failed lookup. The name may still exist, so clients retry
    /// or ask elsewhere.
    pub(super) fn server_failure(&self) -> Vec<u8> {
        finish(
            start_response(self.message, Rcode::SERVFAIL).additional(),
            self.edns,
            OptRcode::SERVFAIL,
        )
    }

    /// Builds the response. Over TCP all records fit. Over UDP, it includes the records that fit,
    /// and sets the truncation flag if some are missing, so that the client retries over TCP.
    pub(super) fn response(&self, records: &Records, is_tcp: bool) -> Vec<u8> {
        let code = if records.exists { Rcode::NOERROR } else { Rcode::NXDOMAIN };
        let mut answer = start_response(self.message, code);
        answer.header_mut().set_aa(true);
        // The limit is the first length that is too long.
        answer.set_push_limit(self.bytes_max(is_tcp) + 1);
        let is_complete = self.add_answers(&mut answer, records).is_ok();
        answer.header_mut().set_tc(!is_complete);
        let is_empty = answer.counts().ancount() == 0;
        let mut authority = answer.authority();
        if is_complete && is_empty {
            // The SOA record tells resolvers how long to cache the negative response.
            let _ = authority.push((zone_name(""), TTL, start_of_authority()));
        }
        let mut additional = authority.additional();
        if is_complete && self.question.qtype() == Rtype::SRV {
            // These addresses only save the client further queries, so omit those that do not fit.
            let _ = records
                .instances
                .iter()
                .try_for_each(|entry| add_srv_address(&mut additional, entry));
        }
        finish(additional, self.edns, code.into())
    }

    /// Adds the answer records. Fails if they do not all fit.
    fn add_answers(
        &self,
        answer: &mut AnswerBuilder<Buffer>,
        records: &Records,
    ) -> Result<(), PushError> {
        let name = self.question.qname();
        let kinds = match self.question.qtype() {
            Rtype::ANY => &[Rtype::A, Rtype::AAAA, Rtype::SRV, Rtype::TXT, Rtype::SOA][..],
            kind => &[kind],
        };
        let is_zone = self.target == QueryTarget::Zone;
        let instances = || records.instances.iter();
        for kind in kinds {
            match *kind {
                Rtype::A | Rtype::AAAA => {
                    for address in addresses(records, *kind == Rtype::A) {
                        match address {
                            IpAddr::V4(address) => answer.push((name, TTL, A::new(address)))?,
                            IpAddr::V6(address) => answer.push((name, TTL, Aaaa::new(address)))?,
                        }
                    }
                }
                Rtype::SRV => {
                    instances().try_for_each(|entry| answer.push((name, TTL, srv_record(entry))))?
                }
                Rtype::TXT => instances()
                    .filter_map(txt_record)
                    .try_for_each(|text| answer.push((name, TTL, text)))?,
                Rtype::SOA if is_zone => answer.push((name, TTL, start_of_authority()))?,
                Rtype::NS if is_zone => {
                    answer.push((name, TTL, Ns::new(zone_name("localhost"))))?
                }
                _ => {}
            }
        }
        Ok(())
    }
}

/// Returns the addresses of one family, without duplicates.
fn addresses(records: &Records, is_v4: bool) -> Vec<IpAddr> {
    let own = records.instances.iter().filter_map(|entry| Some(entry.instance.socket_addr()?.ip()));
    distinct(
        own.chain(records.addresses.iter().copied()).filter(|address| address.is_ipv4() == is_v4),
    )
}

/// Adds the address record for the target of an SRV record.
fn add_srv_address(
    section: &mut AdditionalBuilder<Buffer>,
    entry: &BoardInstance,
) -> Result<(), PushError> {
    match entry.instance.socket_addr().map(|socket| socket.ip()) {
        Some(IpAddr::V4(address)) => section.push((srv_target(entry), TTL, A::new(address))),
        Some(IpAddr::V6(address)) => section.push((srv_target(entry), TTL, Aaaa::new(address))),
        None => Ok(()),
    }
}

/// Returns the name `PREFIX.solder.internal`, or the zone's own name if `prefix` is empty.
fn zone_name(prefix: &str) -> Name<Vec<u8>> {
    let text =
        if prefix.is_empty() { ZONE.join(".") } else { format!("{prefix}.{}", ZONE.join(".")) };
    parse_name(&text)
}

/// Parses a name. All names in this module have only safe characters and few labels.
fn parse_name(text: &str) -> Name<Vec<u8>> {
    Name::vec_from_str(text).unwrap_or_else(|_| Name::root_vec())
}

fn start_of_authority() -> Soa<Name<Vec<u8>>> {
    Soa::new(zone_name("localhost"), zone_name("root"), Serial(1), TTL, TTL, TTL, TTL)
}

/// Returns the target of an instance's SRV record: the name of its address, or else of its board.
fn srv_target(entry: &BoardInstance) -> Name<Vec<u8>> {
    match entry.instance.socket_addr() {
        Some(socket) => parse_name(&address_name(socket.ip())),
        None => zone_name(&format!("{}.board", dns_label(&entry.board))),
    }
}

fn srv_record(entry: &BoardInstance) -> Srv<Name<Vec<u8>>> {
    Srv::new(1, entry.instance.weight, entry.instance.port, srv_target(entry))
}

/// Returns the TXT record with an instance's metadata, or `None` if it has none.
fn txt_record(entry: &BoardInstance) -> Option<Txt<Vec<u8>>> {
    let mut text = TxtBuilder::<Vec<u8>>::new();
    for (key, value) in &entry.instance.meta {
        // Skip a pair that is too long. The config file rejects those, but other programs may have
        // written the key.
        if let Ok(pair) = CharStr::from_slice(format!("{key}={value}").as_bytes()) {
            text.append_charstr(pair).ok()?;
        }
    }
    text.finish().ok().filter(|_| !entry.instance.meta.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::services::Instance;

    fn ask(name: &str, kind: Rtype, udp_bytes: Option<u16>) -> Vec<u8> {
        encode_query(name, kind.to_int(), udp_bytes.map(|bytes| (bytes, 0)))
    }

    fn boards(count: u8) -> Records {
        let entry = |at: u8| {
            let meta = [("path".to_owned(), "/shop".to_owned())].into();
            let addresses = vec![IpAddr::from([10, 0, 0, at])];
            BoardInstance {
                board: format!("b{at}").into(),
                instance: Instance { addresses, port: 80, meta, ..Instance::default() }.into(),
            }
        };
        Records {
            exists: count > 0,
            instances: (0..count).map(entry).collect(),
            addresses: Vec::new(),
        }
    }

    fn summarize(query: &[u8], records: &Records, is_tcp: bool) -> (String, usize) {
        let answer = parse_query(query).expect("it is answered").response(records, is_tcp);
        let header = Message::from_slice(&answer).expect("a packet").header();
        let flags = [(header.tc(), " truncated"), (header.ra(), " recursive")];
        let flags: String =
            flags.iter().filter(|(is_set, _)| *is_set).map(|(_, text)| *text).collect();
        let (_, counts) = code_and_counts(&answer);
        (format!("{}{flags} {counts:?}", header.rcode()), answer.len())
    }

    #[test]
    fn answers_and_their_absence() {
        let query = |kind| ask("Web.Solder.Internal", kind, None);
        let told = |kind, records: &Records| summarize(&query(kind), records, false).0;
        assert_eq!(told(Rtype::A, &boards(2)), "NOERROR [2, 0, 0]");
        assert_eq!(told(Rtype::SRV, &boards(2)), "NOERROR [2, 0, 2]");
        assert_eq!(told(Rtype::TXT, &boards(2)), "NOERROR [2, 0, 0]");
        // A client that asks for IPv6 first must not conclude that there is no such name.
        assert_eq!(told(Rtype::AAAA, &boards(2)), "NOERROR [0, 1, 0]");
        assert_eq!(told(Rtype::A, &boards(0)), "NXDOMAIN [0, 1, 0]");
        let failed = parse_query(&query(Rtype::A)).expect("ours").server_failure();
        assert_eq!((failed[1], failed[5], code_and_counts(&failed)), (7, 1, (2, [0, 0, 0])));
        let answer = parse_query(&query(Rtype::A)).expect("ours").response(&boards(1), false);
        let message = Message::from_slice(&answer).expect("a packet");
        let first = message
            .answer()
            .expect("it can be read")
            .next()
            .expect("it has one")
            .expect("a record");
        assert_eq!(first.owner().to_string(), "Web.Solder.Internal", "as it was asked");
        assert!(message.header().aa() && message.header().rd());
    }

    #[test]
    fn what_does_not_fit_is_asked_for_by_tcp() {
        for (size, bytes_max) in
            [(None, 512), (Some(100), 512), (Some(1000), 1000), (Some(9000), 1232)]
        {
            let query = ask("web.solder.internal", Rtype::A, size);
            let (text, bytes) = summarize(&query, &boards(100), false);
            assert!(text.starts_with("NOERROR truncated") && bytes <= bytes_max, "{text} {bytes}");
            assert!(bytes > bytes_max - 20, "as many as fit: {bytes}");
            let opt = u8::from(size.is_some());
            assert_eq!(summarize(&query, &boards(100), true).0, format!("NOERROR [100, 0, {opt}]"));
        }
        let query = ask("_web._tcp.solder.internal", Rtype::SRV, None);
        assert_eq!(summarize(&query, &boards(7), false).0.split(' ').next(), Some("NOERROR"));
    }

    /// Encodes a query, optionally with an OPT record that has this UDP size and these flags.
    fn encode_query(name: &str, kind: u16, opt: Option<(u16, u32)>) -> Vec<u8> {
        let mut query = vec![0, 7, 1, 0, 0, 1, 0, 0, 0, 0, 0, u8::from(opt.is_some())];
        for label in name.split('.') {
            query.push(u8::try_from(label.len()).expect("a label"));
            query.extend(label.as_bytes());
        }
        query.push(0);
        query.extend([kind.to_be_bytes(), [0, 1]].concat());
        if let Some((udp_bytes, flags)) = opt {
            query.extend([0, 0, 41]);
            query.extend(udp_bytes.to_be_bytes());
            query.extend(flags.to_be_bytes());
            query.extend([0, 0]);
        }
        query
    }

    /// Returns the response code, and the number of records in each section.
    fn code_and_counts(answer: &[u8]) -> (u8, [u8; 3]) {
        (answer[3] & 15, [answer[7], answer[9], answer[11]])
    }

    /// Unbound, BIND and systemd-resolved send such queries.
    #[test]
    fn resolvers_that_check_signatures_get_answers() {
        const DNSSEC_OK: u32 = 0x8000;
        let query = encode_query("web.solder.internal", 1, Some((1232, DNSSEC_OK)));
        let answer = parse_query(&query).expect("it is answered").response(&boards(2), false);
        assert_eq!(code_and_counts(&answer), (0, [2, 0, 1]));
        let opt = &answer[answer.len() - 11..];
        assert_eq!(
            opt,
            [0, 0, 41, 4, 208, 0, 0, 0x80, 0, 0, 0],
            "RFC 3225: the answer repeats the flag"
        );
        let version_1 = encode_query("web.solder.internal", 1, Some((1232, 1 << 16)));
        let refusal = parse_query(&version_1).err().expect("there is no such version");
        assert_eq!(code_and_counts(&refusal), (0, [0, 0, 1]));
        assert_eq!(refusal[refusal.len() - 6], 1, "BADVERS has its upper bits in the OPT record");
    }

    #[test]
    fn types_that_no_name_has_get_empty_answers() {
        // DS, DNSKEY, SVCB, HTTPS, CAA, and one that was never assigned.
        for kind in [43, 48, 64, 65, 257, 65_000] {
            let query = encode_query("wEb.solder.internal", kind, None);
            let query = parse_query(&query).expect("it is answered");
            let answer = query.response(&boards(2), false);
            assert_eq!(code_and_counts(&answer), (0, [0, 1, 0]), "type {kind}");
            assert_eq!(answer[12..16], *b"\x03wEb", "as it was asked");
            assert_eq!(
                code_and_counts(&query.response(&boards(0), false)),
                (3, [0, 1, 0]),
                "type {kind}"
            );
        }
    }

    #[test]
    fn names_of_others_are_refused() {
        let code = |query: &[u8]| {
            let answer = parse_query(query).err().expect("it is refused");
            (answer[1], answer[3] & 15)
        };
        assert_eq!(code(&ask("example.com", Rtype::A, None)), (7, 5));
        let mut bad = ask("web.solder.internal", Rtype::A, None);
        bad.truncate(20);
        assert_eq!(code(&bad), (7, 1));
        let mut opcode = ask("web.solder.internal", Rtype::A, None);
        opcode[2] |= 2 << 3;
        assert_eq!(code(&opcode), (7, 4));
        let query = ask("web.solder.internal", Rtype::A, None);
        let answer = parse_query(&query).expect("ours").response(&boards(1), false);
        assert_eq!(parse_query(&answer).err(), Some(Vec::new()), "an answer is not answered");
        let query = ask("web.solder.internal", Rtype::A, Some(1232));
        for length in 0..query.len() {
            let _ = parse_query(&query[..length]).map(|query| query.response(&boards(1), false));
        }
    }
}
