//! Parses DNS queries and builds the responses (RFC 1035, 2308, 2782, 6891).
//!
//! A response has three sections of records: *answer*, *authority* and *additional*. *EDNS* extends
//! DNS with larger UDP packets and more response codes. A client enables it by adding an *OPT*
//! record to its query, and the response must then have an OPT record too.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::rc::Rc;
use std::slice;

use domain::base::iana::{Class, Opcode, OptRcode, Rcode};
use domain::base::message_builder::{AdditionalBuilder, AnswerBuilder, PushError};
use domain::base::name::ToLabelIter as _;
use domain::base::opt::{Opt, OptRecord};
use domain::base::wire::ParseError;
use domain::base::{
    CharStr, Message, MessageBuilder, Name, ParsedName, Question, Rtype, Serial, StaticCompressor,
    Ttl,
};
use domain::rdata::rfc1035::TxtBuilder;
use domain::rdata::{A, Aaaa, Cname, Ns, Soa, Srv, Txt};

use super::question::{QueryTarget, ZONE, address_name, parse_target};
use crate::{Entry, Instance};

/// How long resolvers may cache a response. They return a failed service for at most this long.
const TTL: Ttl = Ttl::from_secs(5);

/// The UDP size limit of DNS without EDNS.
const UDP_BYTES: u16 = 512;
/// The UDP size limit with EDNS, which this board advertises. Larger packets may be dropped in
/// transit (RFC 9715).
const UDP_BYTES_MAX: u16 = 1232;

/// The size of an OPT record without options.
const OPT_BYTES: usize = 11;

/// Clients try the lowest priority first, and choose by weight within a priority.
const SRV_PRIORITY: u16 = 1;
const SRV_STANDBY_PRIORITY: u16 = 2;

/// The buffer of a response that is being built. It compresses repeated names into pointers.
type Buffer = StaticCompressor<Vec<u8>>;

#[derive(Clone, Copy)]
pub enum Transport {
    Udp,
    Tcp,
}

/// A valid query for a name in the zone `solder.internal`.
pub struct Query<'a> {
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
#[derive(Default)]
pub struct Records {
    /// The name exists, even if it has no record of the requested type.
    pub exists: bool,
    /// The service instances, in response order.
    pub instances: Vec<Rc<Entry>>,
    pub addresses: Vec<IpAddr>,
    /// What the instances' host names resolve to.
    pub hosts: BTreeMap<String, Host>,
}

pub struct Host {
    pub addresses: Vec<IpAddr>,
    /// The name outside the zone that this name is, or leads to.
    pub alias: Option<String>,
}

/// Parses a query. If the query is rejected, the error is the response to send. An empty error
/// means to send nothing.
pub fn parse_query(bytes: &[u8]) -> Result<Query<'_>, Vec<u8>> {
    // A response needs the query's ID, so ignore a packet without a complete header.
    let message = Message::from_slice(bytes).map_err(|_| Vec::new())?;
    let is_response = message.header().qr();
    if is_response {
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

    let is_internet_class = matches!(question.qclass(), Class::IN | Class::ANY);
    match parse_target(&lowercase_labels(question.qname())) {
        Some(target) if is_internet_class => Ok(Query { message, question, edns, target }),
        _ => Err(refused(OptRcode::REFUSED)),
    }
}

/// Splits a name into its labels, without the empty root label.
fn lowercase_labels(name: &ParsedName<&[u8]>) -> Vec<String> {
    name.iter_labels()
        .filter(|label| !label.is_root())
        .map(|label| String::from_utf8_lossy(label.as_slice()).to_ascii_lowercase())
        .collect()
}

impl Edns {
    /// Returns `None` if the query has no OPT record.
    fn parse(message: &Message<[u8]>) -> Result<Option<Edns>, ParseError> {
        let mut edns = None;
        for record in message.additional()?.limit_to::<Opt<_>>() {
            let opt = OptRecord::from(record?);
            if edns.is_some() {
                return Err(ParseError::form_error("two OPT records"));
            }

            edns = Some(Edns {
                udp_bytes: opt.udp_payload_size(),
                version: opt.version(),
                dnssec_ok: opt.dnssec_ok(),
            });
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
    let buffer = StaticCompressor::new(Vec::with_capacity(UDP_BYTES.into()));
    let Ok(builder) = MessageBuilder::from_target(buffer);

    // Despite its name, this starts any response. It copies the query's ID and question.
    builder.start_error(query, code)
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
        assert!(added.is_ok(), "the buffer has no size limit");
    }

    answer.finish().into_target()
}

impl Query<'_> {
    /// Returns the size limit of the response, minus the space that `finish` needs for the OPT
    /// record.
    fn bytes_max(&self, transport: Transport) -> usize {
        let offered = self.edns.map_or(UDP_BYTES, |edns| edns.udp_bytes);
        let max = match transport {
            Transport::Udp => offered.clamp(UDP_BYTES, UDP_BYTES_MAX),
            Transport::Tcp => u16::MAX,
        };
        let reserved = if self.edns.is_some() { OPT_BYTES } else { 0 };

        usize::from(max) - reserved
    }

    /// Builds a SERVFAIL response for a failed lookup. The name may still exist, so clients retry
    /// or ask elsewhere.
    pub fn server_failure(&self) -> Vec<u8> {
        let response = start_response(self.message, Rcode::SERVFAIL);
        finish(response.additional(), self.edns, OptRcode::SERVFAIL)
    }

    /// Builds the response. It includes the records that fit,
    /// and sets the truncation flag if some are missing, so that a UDP client retries over TCP.
    pub fn response(&self, records: &Records, transport: Transport) -> Vec<u8> {
        let code = if records.exists { Rcode::NOERROR } else { Rcode::NXDOMAIN };
        let mut answer = start_response(self.message, code);
        answer.header_mut().set_aa(true);
        // The limit is the first length that is too long.
        answer.set_push_limit(self.bytes_max(transport) + 1);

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
            let _ = add_srv_addresses(&mut additional, records);
        }

        finish(additional, self.edns, code.into())
    }

    /// Adds the answer records. Fails if they do not all fit.
    fn add_answers(
        &self,
        answer: &mut AnswerBuilder<Buffer>,
        records: &Records,
    ) -> Result<(), PushError> {
        if matches!(self.question.qtype(), Rtype::A | Rtype::AAAA | Rtype::CNAME)
            && let Some(alias) = records.alias()
        {
            return answer.push((self.question.qname(), TTL, Cname::new(parse_name(alias))));
        }

        let record_types = match self.question.qtype() {
            Rtype::ANY => &[Rtype::A, Rtype::AAAA, Rtype::SRV, Rtype::TXT, Rtype::SOA][..],
            record_type => &[record_type],
        };

        for &record_type in record_types {
            self.add_answers_of_type(answer, records, record_type)?;
        }
        Ok(())
    }

    fn add_answers_of_type(
        &self,
        answer: &mut AnswerBuilder<Buffer>,
        records: &Records,
        record_type: Rtype,
    ) -> Result<(), PushError> {
        let name = self.question.qname();
        let is_zone = self.target == QueryTarget::Zone;

        match record_type {
            Rtype::A | Rtype::AAAA => {
                for address in addresses(records, record_type == Rtype::A) {
                    match address {
                        IpAddr::V4(address) => answer.push((name, TTL, A::new(address)))?,
                        IpAddr::V6(address) => answer.push((name, TTL, Aaaa::new(address)))?,
                    }
                }
            }
            Rtype::SRV => {
                let mut seen = BTreeSet::new();
                for record in records.instances.iter().map(|entry| srv_record(entry)) {
                    // Several boards can register one server, such as a NAS.
                    if seen.insert(format!("{}:{}", record.target(), record.port())) {
                        answer.push((name, TTL, record))?;
                    }
                }
            }
            Rtype::TXT => {
                let mut seen = BTreeSet::new();
                for text in records.instances.iter().filter_map(|entry| txt_record(entry)) {
                    if seen.insert(text.to_string()) {
                        answer.push((name, TTL, text))?;
                    }
                }
            }
            Rtype::SOA if is_zone => answer.push((name, TTL, start_of_authority()))?,
            Rtype::NS if is_zone => answer.push((name, TTL, Ns::new(zone_name("localhost"))))?,
            _ => {}
        }
        Ok(())
    }
}

impl Records {
    /// Returns the host name of each instance that has no IP address.
    pub(super) fn host_names(&self) -> impl Iterator<Item = &str> {
        let instances = self.instances.iter().map(|entry| &entry.instance);
        instances.filter(|instance| instance.addresses.is_empty()).map(|instance| &*instance.host)
    }

    /// Returns an instance's primary address, or else the addresses of its host name.
    fn addresses_of<'a>(&'a self, instance: &'a Instance) -> &'a [IpAddr] {
        match instance.addresses.first() {
            Some(address) => slice::from_ref(address),
            None => self.hosts.get(&instance.host).map_or(&[], |host| &host.addresses),
        }
    }

    /// Returns the name's addresses. Omits the standbys if another instance has an address. Listing
    /// them last is not enough, because resolvers reorder addresses.
    pub(super) fn preferred_addresses(&self) -> impl Iterator<Item = IpAddr> {
        let instances = self.instances.iter().map(|entry| &entry.instance);
        let has_primary = instances
            .clone()
            .any(|instance| !instance.is_standby() && !self.addresses_of(instance).is_empty());

        let preferred = instances.filter(move |instance| !has_primary || !instance.is_standby());
        preferred.flat_map(|instance| self.addresses_of(instance)).chain(&self.addresses).copied()
    }

    /// If this board has found no address, returns a name that the client's resolver may know.
    pub(super) fn alias(&self) -> Option<&str> {
        let alias = self.host_names().find_map(|name| self.hosts.get(name)?.alias.as_deref())?;
        self.preferred_addresses().next().is_none().then_some(alias)
    }
}

/// Returns the addresses of one family. Several instances may run on one machine, so this skips
/// repeated addresses.
fn addresses(records: &Records, is_v4: bool) -> impl Iterator<Item = IpAddr> {
    let mut seen = BTreeSet::new();
    let all = records.preferred_addresses();
    all.filter(move |address| address.is_ipv4() == is_v4 && seen.insert(*address))
}

/// Adds the address records for the targets of the SRV records.
fn add_srv_addresses(
    section: &mut AdditionalBuilder<Buffer>,
    records: &Records,
) -> Result<(), PushError> {
    let mut seen = BTreeSet::new();
    for Entry { instance, .. } in records.instances.iter().map(Rc::as_ref) {
        let target = srv_target(instance);
        if !seen.insert(target.clone()) {
            continue;
        }

        for &address in records.addresses_of(instance) {
            match address {
                IpAddr::V4(address) => section.push((&target, TTL, A::new(address)))?,
                IpAddr::V6(address) => section.push((&target, TTL, Aaaa::new(address)))?,
            }
        }
    }
    Ok(())
}

/// Returns the name `PREFIX.solder.internal`, or the zone's own name if `prefix` is empty.
fn zone_name(prefix: &str) -> Name<Vec<u8>> {
    let zone = ZONE.join(".");
    let text = if prefix.is_empty() { zone } else { format!("{prefix}.{zone}") };
    parse_name(&text)
}

/// Parses a name. An invalid host name becomes the root, which in an SRV record means "no host".
fn parse_name(text: &str) -> Name<Vec<u8>> {
    Name::vec_from_str(text).unwrap_or_else(|_| Name::root_vec())
}

fn start_of_authority() -> Soa<Name<Vec<u8>>> {
    Soa::new(zone_name("localhost"), zone_name("root"), Serial(1), TTL, TTL, TTL, TTL)
}

fn srv_record(entry: &Entry) -> Srv<Name<Vec<u8>>> {
    let instance = &entry.instance;
    let priority = if instance.is_standby() { SRV_STANDBY_PRIORITY } else { SRV_PRIORITY };
    Srv::new(priority, instance.current_weight(), instance.port, srv_target(instance))
}

/// Returns the name of an instance's address, or else its host name.
fn srv_target(instance: &Instance) -> Name<Vec<u8>> {
    match instance.addresses.first() {
        Some(&address) => parse_name(&address_name(address)),
        None => parse_name(&instance.host),
    }
}

/// Returns the TXT record with an instance's public metadata, or `None` if it has none.
fn txt_record(entry: &Entry) -> Option<Txt<Vec<u8>>> {
    let mut pairs = entry.instance.public_meta().peekable();
    pairs.peek()?;

    let mut text = TxtBuilder::<Vec<u8>>::new();
    for pair in pairs {
        // Skip a pair of more than 255 bytes, which is the limit of DNS.
        if let Ok(pair) = CharStr::from_slice(pair.as_bytes()) {
            text.append_charstr(pair).ok()?;
        }
    }

    text.finish().ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dns::lookup::tests::entry;

    const QUERY_ID: u8 = 7;

    // Response codes, as they appear on the wire.
    const NOERROR: u8 = 0;
    const FORMERR: u8 = 1;
    const SERVFAIL: u8 = 2;
    const NXDOMAIN: u8 = 3;
    const NOTIMP: u8 = 4;
    const REFUSED: u8 = 5;

    /// Encodes a query, optionally with an OPT record that has this UDP size and these flags.
    fn encode_query(name: &str, kind: u16, opt: Option<(u16, u32)>) -> Vec<u8> {
        // The header asks for recursion, and announces one question.
        let additional_count = u8::from(opt.is_some());
        let mut query = vec![0, QUERY_ID, 1, 0, 0, 1, 0, 0, 0, 0, 0, additional_count];

        for label in name.split('.') {
            query.push(u8::try_from(label.len()).expect("a short label"));
            query.extend(label.as_bytes());
        }
        query.push(0);
        query.extend(kind.to_be_bytes());
        query.extend([0, 1]); // class IN

        if let Some((udp_bytes, flags)) = opt {
            query.extend([0, 0, 41]); // the root name, and type OPT
            query.extend(udp_bytes.to_be_bytes());
            query.extend(flags.to_be_bytes());
            query.extend([0, 0]); // no options
        }
        query
    }

    fn query_for(name: &str, kind: Rtype, udp_bytes: Option<u16>) -> Vec<u8> {
        encode_query(name, kind.to_int(), udp_bytes.map(|bytes| (bytes, 0)))
    }

    /// Returns the records of a service that runs on `count` boards.
    fn boards(count: u8) -> Records {
        let mut instances = Vec::new();
        for index in 0..count {
            let instance = Instance {
                addresses: vec![IpAddr::from([10, 0, 0, index])],
                port: 80,
                meta: [("path".into(), "/shop".into()), ("dns-txt".into(), "path".into())].into(),
                ..Instance::default()
            };
            instances.push(entry(instance));
        }

        Records { exists: count > 0, instances, ..Records::default() }
    }

    fn udp_response(query: &[u8], records: &Records) -> Vec<u8> {
        parse_query(query).expect("a valid query").response(records, Transport::Udp)
    }

    fn tcp_response(query: &[u8], records: &Records) -> Vec<u8> {
        parse_query(query).expect("a valid query").response(records, Transport::Tcp)
    }

    /// Returns the response code, and the number of records in each section.
    fn code_and_counts(response: &[u8]) -> (u8, [u8; 3]) {
        (response[3] & 15, [response[7], response[9], response[11]])
    }

    /// Describes a response's code, flags and record counts.
    fn summarize(response: &[u8]) -> String {
        let header = Message::from_slice(response).expect("a packet").header();
        let truncated = if header.tc() { " truncated" } else { "" };
        let recursive = if header.ra() { " recursive" } else { "" };
        let (_, counts) = code_and_counts(response);

        format!("{}{truncated}{recursive} {counts:?}", header.rcode())
    }

    #[test]
    fn distinguishes_missing_records_from_missing_names() {
        let summary = |kind, records: &Records| {
            let query = query_for("Web.Solder.Internal", kind, None);
            summarize(&udp_response(&query, records))
        };

        assert_eq!(summary(Rtype::A, &boards(2)), "NOERROR [2, 0, 0]");
        assert_eq!(summary(Rtype::SRV, &boards(2)), "NOERROR [2, 0, 2]");
        assert_eq!(summary(Rtype::TXT, &boards(2)), "NOERROR [1, 0, 0]");

        // A client that asks for IPv6 first must not conclude that there is no such name.
        assert_eq!(summary(Rtype::AAAA, &boards(2)), "NOERROR [0, 1, 0]");
        assert_eq!(summary(Rtype::A, &boards(0)), "NXDOMAIN [0, 1, 0]");
    }

    fn answer_count(kind: Rtype, records: &Records) -> u8 {
        let response = udp_response(&query_for("web.solder.internal", kind, None), records);
        let (_, [answers, ..]) = code_and_counts(&response);
        answers
    }

    #[test]
    fn a_server_that_two_boards_register_has_each_record_once() {
        let mut records = boards(1);
        records.instances.extend(boards(1).instances);

        for kind in [Rtype::A, Rtype::SRV, Rtype::TXT] {
            assert_eq!(answer_count(kind, &records), 1, "{kind}");
        }
    }

    #[test]
    fn standbys_have_address_records_only_without_a_primary() {
        let mut records = boards(3);
        for standby in &mut records.instances[1..] {
            Rc::make_mut(standby).instance.weight = 0;
            assert_eq!(srv_record(standby).priority(), SRV_STANDBY_PRIORITY);
        }
        assert_eq!(answer_count(Rtype::A, &records), 1);
        assert_eq!(answer_count(Rtype::SRV, &records), 3);

        records.instances.remove(0);
        assert_eq!(answer_count(Rtype::A, &records), 2);
    }

    #[test]
    fn a_host_name_is_an_alias_only_if_no_address_is_known() {
        let types = |records: &Records| {
            let response = udp_response(&query_for("web.solder.internal", Rtype::A, None), records);
            let answers = Message::from_slice(&response).expect("a packet").answer();
            Vec::from_iter(answers.expect("answers").map(|it| it.expect("a record").rtype()))
        };
        let mut records = boards(1);
        records.instances.push(entry(Instance { host: "nas.lan".into(), ..Instance::default() }));
        let unknown = Host { addresses: Vec::new(), alias: Some("nas.lan".into()) };
        records.hosts.insert("nas.lan".into(), unknown);
        assert_eq!(types(&records), [Rtype::A]);

        records.instances.remove(0);
        assert_eq!(types(&records), [Rtype::CNAME]);
    }

    #[test]
    fn server_failure_repeats_the_id_and_question() {
        let query = query_for("Web.Solder.Internal", Rtype::A, None);

        let response = parse_query(&query).expect("a valid query").server_failure();

        assert_eq!(response[1], QUERY_ID);
        assert_eq!(response[5], 1, "the number of questions");
        assert_eq!(code_and_counts(&response), (SERVFAIL, [0, 0, 0]));
    }

    #[test]
    fn responses_are_authoritative_and_keep_the_case_of_the_name() {
        let query = query_for("Web.Solder.Internal", Rtype::A, None);

        let response = udp_response(&query, &boards(1));

        let message = Message::from_slice(&response).expect("a packet");
        let mut answers = message.answer().expect("an answer section");
        let first = answers.next().expect("a record").expect("a valid record");
        assert_eq!(first.owner().to_string(), "Web.Solder.Internal");
        assert!(message.header().aa());
        assert!(message.header().rd());
    }

    #[test]
    fn truncates_large_responses_only_over_udp() {
        let limits = [(None, 512), (Some(100), 512), (Some(1000), 1000), (Some(9000), 1232)];
        for (offered, bytes_max) in limits {
            let query = query_for("web.solder.internal", Rtype::A, offered);

            let response = udp_response(&query, &boards(100));
            let summary = summarize(&response);
            let bytes = response.len();
            assert!(summary.starts_with("NOERROR truncated"), "{summary}");
            assert!(bytes <= bytes_max, "too long: {bytes}");
            assert!(bytes > bytes_max - 20, "another record would fit: {bytes}");

            let response = tcp_response(&query, &boards(100));
            let opt_count = u8::from(offered.is_some());
            assert_eq!(summarize(&response), format!("NOERROR [100, 0, {opt_count}]"));
        }

        let query = query_for("_web._tcp.solder.internal", Rtype::SRV, None);
        assert!(summarize(&udp_response(&query, &boards(7))).starts_with("NOERROR "));
    }

    /// Unbound, BIND and systemd-resolved send such queries.
    #[test]
    fn responds_to_resolvers_that_validate_dnssec() {
        const DNSSEC_OK: u32 = 0x8000;
        let query = encode_query("web.solder.internal", 1, Some((1232, DNSSEC_OK)));

        let response = udp_response(&query, &boards(2));

        assert_eq!(code_and_counts(&response), (NOERROR, [2, 0, 1]));
        let opt = &response[response.len() - OPT_BYTES..];
        assert_eq!(opt, [0, 0, 41, 4, 208, 0, 0, 0x80, 0, 0, 0], "RFC 3225: the flag is echoed");
    }

    #[test]
    fn rejects_unknown_edns_versions() {
        const VERSION_1: u32 = 1 << 16;
        let query = encode_query("web.solder.internal", 1, Some((1232, VERSION_1)));

        let response = parse_query(&query).err().expect("a rejection");

        assert_eq!(code_and_counts(&response), (0, [0, 0, 1]));
        assert_eq!(response[response.len() - 6], 1, "BADVERS has its upper bits in the OPT record");
    }

    #[test]
    fn unsupported_record_types_get_empty_responses() {
        // DS, DNSKEY, SVCB, HTTPS, CAA, and a type that was never assigned.
        for kind in [43, 48, 64, 65, 257, 65_000] {
            let query = encode_query("wEb.solder.internal", kind, None);

            let response = udp_response(&query, &boards(2));
            assert_eq!(code_and_counts(&response), (NOERROR, [0, 1, 0]), "type {kind}");
            assert_eq!(response[12..16], *b"\x03wEb", "the name keeps its case");

            let response = udp_response(&query, &boards(0));
            assert_eq!(code_and_counts(&response), (NXDOMAIN, [0, 1, 0]), "type {kind}");
        }
    }

    #[test]
    fn rejects_other_zones_and_invalid_queries() {
        let rejection_code = |query: &[u8]| {
            let response = parse_query(query).err().expect("a rejection");
            assert_eq!(response[1], QUERY_ID);
            response[3] & 15
        };

        assert_eq!(rejection_code(&query_for("example.com", Rtype::A, None)), REFUSED);

        let mut truncated = query_for("web.solder.internal", Rtype::A, None);
        truncated.truncate(20);
        assert_eq!(rejection_code(&truncated), FORMERR);

        let mut other_opcode = query_for("web.solder.internal", Rtype::A, None);
        other_opcode[2] |= 2 << 3;
        assert_eq!(rejection_code(&other_opcode), NOTIMP);
    }

    #[test]
    fn does_not_respond_to_responses() {
        let query = query_for("web.solder.internal", Rtype::A, None);
        let response = udp_response(&query, &boards(1));

        assert_eq!(parse_query(&response).err(), Some(Vec::new()));
    }

    #[test]
    fn truncated_queries_do_not_panic() {
        let query = query_for("web.solder.internal", Rtype::A, Some(1232));

        for length in 0..query.len() {
            if let Ok(query) = parse_query(&query[..length]) {
                query.response(&boards(1), Transport::Udp);
            }
        }
    }
}
