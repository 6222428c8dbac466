//! Encodes and decodes the few MQTT 3.1.1 packets that the tests need.
//!
//! ```text
//! packet   kind: 4 bits | flags: 4 bits | body length: varint | body
//! string   length: u16, big-endian | UTF-8
//! ```

use std::io::{self, Read};

pub(crate) const CONNECT: u8 = 1;
pub(crate) const CONNACK: u8 = 2;
pub(crate) const PUBLISH: u8 = 3;
pub(crate) const SUBSCRIBE: u8 = 8;
const SUBACK: u8 = 9;
pub(crate) const UNSUBSCRIBE: u8 = 10;
const UNSUBACK: u8 = 11;
pub(crate) const PINGREQ: u8 = 12;
pub(crate) const PINGRESP: u8 = 13;
pub(crate) const DISCONNECT: u8 = 14;

/// The flag of a PUBLISH packet whose message the broker keeps for later subscribers.
const RETAIN_FLAG: u8 = 1;

// Each byte of a packet's length has seven bits of the number, starting with the lowest.
const LENGTH_BITS: u8 = 0x7f;
const LENGTH_CONTINUES: u8 = 0x80;

/// The body of a SUBSCRIBE or UNSUBSCRIBE packet starts with an ID, which the response repeats.
const PACKET_ID_BYTES: usize = 2;

#[derive(Debug)]
pub(crate) struct Packet {
    /// One of the packet types above, such as `CONNECT`.
    pub(crate) kind: u8,
    flags: u8,
    pub(crate) body: Vec<u8>,
}

/// The content of a PUBLISH packet.
#[derive(Clone)]
pub(crate) struct Message {
    pub(crate) topic: String,
    pub(crate) payload: String,
    pub(crate) is_retained: bool,
}

impl Packet {
    pub(crate) fn new(kind: u8, body: &[u8]) -> Packet {
        Packet { kind, flags: 0, body: body.to_vec() }
    }

    pub(crate) fn read(stream: &mut impl Read) -> io::Result<Packet> {
        let first_byte = read_byte(stream)?;
        let mut body = vec![0; read_length(stream)?];
        stream.read_exact(&mut body)?;
        Ok(Packet { kind: first_byte >> 4, flags: first_byte & 0xf, body })
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut bytes = vec![self.kind << 4 | self.flags];
        bytes.extend(encode_length(self.body.len()));
        bytes.extend(&self.body);
        bytes
    }

    /// Returns the response of a broker that accepts this packet, if it needs a response.
    pub(crate) fn acknowledgement(&self) -> Option<Packet> {
        match self.kind {
            // No earlier session exists (0), and the connection is accepted (0).
            CONNECT => Some(Packet::new(CONNACK, &[0, 0])),
            SUBSCRIBE => {
                // The packet ID, and a 0 (success) for each filter.
                let mut body = self.body[..PACKET_ID_BYTES].to_vec();
                body.resize(PACKET_ID_BYTES + self.filters().len(), 0);
                Some(Packet::new(SUBACK, &body))
            }
            UNSUBSCRIBE => Some(Packet::new(UNSUBACK, &self.body[..PACKET_ID_BYTES])),
            PINGREQ => Some(Packet::new(PINGRESP, &[])),
            _ => None,
        }
    }

    /// Returns the topic filters of a SUBSCRIBE or UNSUBSCRIBE packet.
    pub(crate) fn filters(&self) -> Vec<String> {
        let mut rest = &self.body[PACKET_ID_BYTES..];
        let mut filters = Vec::new();
        while !rest.is_empty() {
            filters.push(take_string(&mut rest));
            if self.kind == SUBSCRIBE {
                rest = &rest[1..]; // Skip the quality of service.
            }
        }
        filters
    }

    /// Returns the content of a PUBLISH packet. This assumes quality of service 0 (no
    /// acknowledgement), because higher levels put a packet ID between the topic and the payload.
    pub(crate) fn message(&self) -> Message {
        let mut rest = &self.body[..];
        let topic = take_string(&mut rest);
        let payload = String::from_utf8_lossy(rest).into_owned();
        Message { topic, payload, is_retained: self.flags & RETAIN_FLAG != 0 }
    }
}

impl Message {
    pub(crate) fn new(topic: &str, payload: &str) -> Message {
        Message { topic: topic.to_owned(), payload: payload.to_owned(), is_retained: false }
    }

    pub(crate) fn retained(topic: &str, payload: &str) -> Message {
        Message { is_retained: true, ..Message::new(topic, payload) }
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let topic_length = (self.topic.len() as u16).to_be_bytes();
        let body = [&topic_length, self.topic.as_bytes(), self.payload.as_bytes()].concat();
        let flags = if self.is_retained { RETAIN_FLAG } else { 0 };
        Packet { kind: PUBLISH, flags, body }.encode()
    }
}

/// The content of a CONNECT packet.
pub(crate) struct Login {
    pub(crate) client_id: String,
    /// The broker publishes this message if the connection is lost.
    pub(crate) last_will: Option<Message>,
    pub(crate) user: Option<String>,
    pub(crate) password: Option<String>,
}

impl Login {
    pub(crate) fn parse(connect: &Packet) -> Login {
        const WILL_FLAG: u8 = 0x04;
        const PASSWORD_FLAG: u8 = 0x40;
        const USER_FLAG: u8 = 0x80;

        // The strings follow the protocol's name (bytes 0 to 5), its version (6), the flags (7),
        // and the keep-alive (8 and 9). Every last will is treated as retained.
        let flags = connect.body[7];
        let mut rest = &connect.body[10..];

        let client_id = take_string(&mut rest);
        let mut login = Login { client_id, last_will: None, user: None, password: None };
        if flags & WILL_FLAG != 0 {
            let topic = take_string(&mut rest);
            let payload = take_string(&mut rest);
            login.last_will = Some(Message::retained(&topic, &payload));
        }
        if flags & USER_FLAG != 0 {
            login.user = Some(take_string(&mut rest));
        }
        if flags & PASSWORD_FLAG != 0 {
            login.password = Some(take_string(&mut rest));
        }
        login
    }
}

fn read_length(stream: &mut impl Read) -> io::Result<usize> {
    let mut length = 0;
    for shift in [0, 7, 14, 21] {
        let byte = read_byte(stream)?;
        length |= usize::from(byte & LENGTH_BITS) << shift;
        if byte & LENGTH_CONTINUES == 0 {
            break;
        }
    }
    Ok(length)
}

fn encode_length(mut length: usize) -> Vec<u8> {
    let mut bytes = Vec::new();
    while length > LENGTH_BITS.into() {
        bytes.push(length as u8 | LENGTH_CONTINUES);
        length >>= 7;
    }
    bytes.push(length as u8);
    bytes
}

fn read_byte(stream: &mut impl Read) -> io::Result<u8> {
    let mut byte = [0];
    stream.read_exact(&mut byte)?;
    Ok(byte[0])
}

/// Removes a string from the front of `bytes`.
fn take_string(bytes: &mut &[u8]) -> String {
    let length = u16::from_be_bytes([bytes[0], bytes[1]]);
    let (text, rest) = bytes[2..].split_at(length.into());
    *bytes = rest;
    String::from_utf8_lossy(text).into_owned()
}
