//! Encodes and decodes mDNS packets. They are DNS messages, in which the top bit of each class has
//! a meaning of its own (RFC 6762, 18).
//!
//! ```text
//!   packet     header | questions | answers | authorities | additionals
//!   question   name | type | unicast bit, class
//!   record     name | type | cache-flush bit, class | TTL | length | data
//! ```
//!
//! The *unicast bit* asks for a response to the sender alone (`wants_unicast`). The *cache-flush
//! bit* says that only one machine has records of this name, so they replace cached records
//! (`is_unique`). `responder` defines probes.

use std::net::IpAddr;

use domain::base::iana::{Class, Opcode, Rcode};
use domain::base::message::RecordSection;
use domain::base::message_builder::RecordSectionBuilder;
use domain::base::{
    Message, MessageBuilder, ParseRecordData, ParsedRecord, Rtype, StaticCompressor, ToName as _,
    Ttl, UnknownRecordData,
};
use domain::rdata::{A, Aaaa, Ptr, Srv};

use super::PACKET_BYTES_MAX;
use super::records::{DnsName, Record, RecordData};

/// The unicast bit of a question, and the cache-flush bit of a record.
const CLASS_FLAG: u16 = 0x8000;

/// The space for records in an Ethernet frame, after the IPv6, UDP and DNS headers. Wi-Fi often
/// loses fragments.
const FRAME_RECORD_BYTES: usize = 1440;

/// The size of a record's type, class, TTL and length.
const RECORD_HEADER_BYTES: usize = 10;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Packet {
    pub(super) id: u16,
    pub(super) is_response: bool,
    pub(super) questions: Vec<Question>,
    /// In a query, these are the answers that the sender already knows.
    pub(super) answers: Vec<Record>,
    /// In a probe, these are the records that the sender wants to publish.
    pub(super) authorities: Vec<Record>,
    pub(super) additionals: Vec<Record>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Question {
    pub(super) name: DnsName,
    pub(super) rtype: Rtype,
    /// `IN` or `ANY`.
    pub(super) class: Class,
    pub(super) wants_unicast: bool,
}

impl Question {
    pub(super) fn new(name: DnsName, rtype: Rtype) -> Question {
        Question { name, rtype, class: Class::IN, wants_unicast: false }
    }
}

impl Packet {
    pub(super) fn query(questions: Vec<Question>) -> Packet {
        Packet { questions, ..Packet::default() }
    }

    pub(super) fn response(answers: Vec<Record>) -> Packet {
        Packet { is_response: true, answers, ..Packet::default() }
    }

    /// Spreads the answers over responses that need no fragmentation. The additional records are
    /// included if they fit in the last response.
    pub(super) fn responses(answers: Vec<Record>, additionals: Vec<Record>) -> Vec<Packet> {
        let mut packets: Vec<Packet> = Vec::new();
        let mut used_bytes = 0;
        for answer in answers {
            let answer_bytes = answer.encoded_bytes();
            if let Some(packet) = packets.last_mut()
                && used_bytes + answer_bytes <= FRAME_RECORD_BYTES
            {
                packet.answers.push(answer);
                used_bytes += answer_bytes;
            } else {
                packets.push(Packet::response(vec![answer]));
                used_bytes = answer_bytes;
            }
        }

        used_bytes += additionals.iter().map(Record::encoded_bytes).sum::<usize>();
        if used_bytes <= FRAME_RECORD_BYTES
            && let Some(last) = packets.last_mut()
        {
            last.additionals = additionals;
        }
        packets
    }

    /// The answers and the additional records.
    pub(super) fn records(&self) -> impl Iterator<Item = &Record> {
        self.answers.iter().chain(&self.additionals)
    }

    /// Omits whatever exceeds the largest packet size.
    pub fn encode(&self) -> Vec<u8> {
        let Ok(mut message) = MessageBuilder::from_target(StaticCompressor::new(Vec::new()));
        message.set_push_limit(PACKET_BYTES_MAX);
        message.header_mut().set_id(self.id);
        message.header_mut().set_qr(self.is_response);
        message.header_mut().set_aa(self.is_response);

        let mut section = message.question();
        for question in &self.questions {
            let class = join_class(question.class, question.wants_unicast);
            let _ = section.push((&question.name, question.rtype, class));
        }

        let section = encode_records(section.answer(), &self.answers);
        let section = encode_records(section.authority(), &self.authorities);
        let section = encode_records(section.additional(), &self.additionals);
        section.finish().into_target()
    }

    /// Returns `None` for a packet that must be ignored. Skips records with invalid data, and
    /// questions and records of other classes.
    pub fn decode(bytes: &[u8]) -> Option<Packet> {
        let message = Message::from_slice(bytes).ok()?;
        let header = message.header();
        if header.opcode() != Opcode::QUERY || header.rcode() != Rcode::NOERROR {
            return None;
        }

        let mut questions = Vec::new();
        for question in message.question() {
            let question = question.ok()?;
            let (class, wants_unicast) = split_class(question.qclass());
            if matches!(class, Class::IN | Class::ANY) {
                let name = question.qname().to_name();
                questions.push(Question { name, rtype: question.qtype(), class, wants_unicast });
            }
        }

        Some(Packet {
            id: header.id(),
            is_response: header.qr(),
            questions,
            answers: decode_records(message.answer().ok()?)?,
            authorities: decode_records(message.authority().ok()?)?,
            additionals: decode_records(message.additional().ok()?)?,
        })
    }
}

impl Record {
    /// The size in a packet, without name compression.
    fn encoded_bytes(&self) -> usize {
        self.name.len() + RECORD_HEADER_BYTES + self.data.encode().len()
    }
}

impl RecordData {
    /// Names are not compressed.
    pub(super) fn encode(&self) -> Vec<u8> {
        match self {
            RecordData::Address(IpAddr::V4(address)) => address.octets().to_vec(),
            RecordData::Address(IpAddr::V6(address)) => address.octets().to_vec(),
            RecordData::Pointer(name) => name.as_slice().to_vec(),
            RecordData::Service { priority, weight, port, host } => {
                let mut bytes = Vec::new();
                bytes.extend(priority.to_be_bytes());
                bytes.extend(weight.to_be_bytes());
                bytes.extend(port.to_be_bytes());
                bytes.extend(host.as_slice());
                bytes
            }
            RecordData::Opaque { bytes, .. } => bytes.clone(),
        }
    }

    fn decode(record: &ParsedRecord<'_, [u8]>) -> Option<RecordData> {
        let data = match record.rtype() {
            Rtype::A => {
                let ipv4 = parse_data::<A>(record)?;
                RecordData::Address(ipv4.addr().into())
            }
            Rtype::AAAA => {
                let ipv6 = parse_data::<Aaaa>(record)?;
                RecordData::Address(ipv6.addr().into())
            }
            Rtype::PTR => {
                let pointer = parse_data::<Ptr<_>>(record)?;
                RecordData::Pointer(pointer.ptrdname().to_name())
            }
            Rtype::SRV => {
                let srv = parse_data::<Srv<_>>(record)?;
                RecordData::Service {
                    priority: srv.priority(),
                    weight: srv.weight(),
                    port: srv.port(),
                    host: srv.target().to_name(),
                }
            }
            rtype => {
                let unknown = parse_data::<UnknownRecordData<_>>(record)?;
                RecordData::Opaque { rtype, bytes: unknown.data().to_vec() }
            }
        };
        Some(data)
    }
}

/// Parses a record's data as `D`. Returns `None` if it is malformed or has another type.
fn parse_data<'a, D: ParseRecordData<'a, [u8]>>(record: &ParsedRecord<'a, [u8]>) -> Option<D> {
    match record.to_record::<D>() {
        Ok(Some(parsed)) => Some(parsed.into_data()),
        Ok(None) | Err(_) => None,
    }
}

fn encode_records<S>(mut section: S, records: &[Record]) -> S
where
    S: RecordSectionBuilder<StaticCompressor<Vec<u8>>>,
{
    for record in records {
        let class = join_class(Class::IN, record.is_unique);
        if let Ok(data) = UnknownRecordData::from_octets(record.rtype(), record.data.encode()) {
            let _ = section.push((&record.name, class, Ttl::from_secs(record.ttl_s), data));
        }
    }
    section
}

fn decode_records(section: RecordSection<'_, [u8]>) -> Option<Vec<Record>> {
    let mut records = Vec::new();
    for record in section {
        let record = record.ok()?;
        let (class, is_unique) = split_class(record.class());
        if class == Class::IN
            && let Some(data) = RecordData::decode(&record)
        {
            let name = record.owner().to_name();
            records.push(Record { name, data, ttl_s: record.ttl().as_secs(), is_unique });
        }
    }
    Some(records)
}

fn join_class(class: Class, has_flag: bool) -> Class {
    if has_flag { Class::from_int(class.to_int() | CLASS_FLAG) } else { class }
}

fn split_class(class: Class) -> (Class, bool) {
    let bits = class.to_int();
    let has_flag = bits & CLASS_FLAG != 0;
    (Class::from_int(bits & !CLASS_FLAG), has_flag)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::MdnsService;
    use crate::records::{host_records, local_name, service_records};

    fn announcement() -> Packet {
        let instance = local_name(["K\u{fc}che 1.OG", "_solder", "_tcp"]);
        let addresses = [[10, 0, 0, 7].into(), [0xfd77, 0, 0, 0, 0, 0, 0, 7].into()];
        let host = local_name(["hall"]);

        let mut records =
            service_records(&MdnsService::member("hall", "1", 2380), &instance, &host);
        records.extend(host_records(&host, &addresses));
        Packet::response(records)
    }

    #[test]
    fn decodes_what_it_encodes() {
        assert_eq!(Packet::decode(&announcement().encode()), Some(announcement()));
    }

    #[test]
    fn a_shared_address_does_not_flush_caches() {
        let record = Record::shared_address(local_name(["web"]), [10, 0, 0, 7].into());
        let bytes = Packet::response(vec![record]).encode();

        assert_eq!(&bytes[..12], b"\0\0\x84\0\0\0\0\x01\0\0\0\0");
        assert_eq!(&bytes[12..], b"\x03web\x05local\0\0\x01\0\x01\0\0\0\x0a\0\x04\x0a\0\0\x07");
    }

    #[test]
    fn rejects_damaged_packets() {
        let bytes = announcement().encode();
        for length in 0..bytes.len() {
            assert_eq!(Packet::decode(&bytes[..length]), None, "{length} bytes");
        }
        assert_eq!(Packet::decode(&[0xc0; 64]), None);
    }

    #[test]
    fn splits_large_responses() {
        let answers: Vec<Record> = (0..40).flat_map(|_| announcement().answers).collect();
        let packets = Packet::responses(answers.clone(), Vec::new());

        assert!(packets.iter().all(|packet| packet.encode().len() <= 1452));
        assert!(packets.iter().flat_map(Packet::records).eq(&answers));
    }
}
