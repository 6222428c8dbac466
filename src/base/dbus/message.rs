//! Encodes and decodes D-Bus messages.
//!
//! ```text
//!    0  'l' or 'B'      byte order
//!    1  u8              1 call, 2 reply, 3 error, 4 signal
//!    2  u8              flags
//!    3  u8              1: the version of the protocol
//!    4  u32             length of the body
//!    8  u32             serial; a reply refers to the serial of its call
//!   12  u32             length of the fields
//!   16  fields          each at a multiple of 8: u8 code, a variant
//!       body            at a multiple of 8
//! ```
//!
//! Each number is aligned to its size.
//!
//! The field codes are 1 path, 2 interface, 3 method or signal name, 4 error name, 5 reply serial,
//! 6 destination and 8 the body's signature. A *signature* lists types as letters: `s` string, `o`
//! object path, `g` signature, `u` u32, `i` i32, `q` u16, `b` boolean, `y` byte, `a` array of the
//! next type. A *variant* is a signature followed by a value.

use std::io;

/// Avahi's messages have a few hundred bytes, so a longer one is invalid.
pub(super) const MESSAGE_BYTES_MAX: usize = 64 * 1024;

const CALL: u8 = 1;
pub(super) const REPLY: u8 = 2;
pub(super) const ERROR: u8 = 3;
pub(super) const SIGNAL: u8 = 4;

/// A message flag that keeps the bus from starting the called service, so a stopped daemon stays
/// stopped.
const NO_AUTO_START: u8 = 2;

const HEADER_BYTES: usize = 16;

/// The method of a call.
#[derive(Clone, Copy)]
pub struct Method<'a> {
    pub service: &'a str,
    pub path: &'a str,
    pub interface: &'a str,
    pub name: &'a str,
}

impl<'a> Method<'a> {
    /// The standard method that reads a property of the object at `path`.
    pub fn get_property(service: &'a str, path: &'a str) -> Method<'a> {
        Method { service, path, interface: "org.freedesktop.DBus.Properties", name: "Get" }
    }
}

/// A message from the bus.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Message {
    pub(super) kind: u8,
    /// In a reply, the serial of its call.
    pub(super) reply_serial: u32,
    pub path: String,
    pub interface: String,
    pub name: String,
    pub(super) error_name: String,
    body: Vec<u8>,
    is_big_endian: bool,
}

impl Message {
    pub fn body(&self) -> Reader<'_> {
        Reader { bytes: &self.body, offset: 0, is_big_endian: self.is_big_endian }
    }
}

pub(super) fn invalid(problem: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("D-Bus: {problem}"))
}

/// The arguments of a call.
#[derive(Default)]
pub struct Body {
    signature: String,
    bytes: Vec<u8>,
}

impl Body {
    pub fn i32(self, number: i32) -> Body {
        self.append("i", 4, &number.to_le_bytes())
    }

    pub fn u32(self, number: u32) -> Body {
        self.append("u", 4, &number.to_le_bytes())
    }

    pub fn u16(self, number: u16) -> Body {
        self.append("q", 2, &number.to_le_bytes())
    }

    pub fn text(mut self, text: &str) -> Body {
        self.signature.push('s');
        put_text(&mut self.bytes, text);
        self
    }

    /// Appends an empty array of byte arrays.
    pub fn empty_byte_arrays(self) -> Body {
        self.append("aay", 4, &[0; 4])
    }

    /// Appends a byte array.
    pub fn bytes(self, bytes: &[u8]) -> Body {
        let mut body = self.append("ay", 4, &length_prefix(bytes.len()));
        body.bytes.extend_from_slice(bytes);
        body
    }

    fn append(mut self, signature: &str, size: usize, bytes: &[u8]) -> Body {
        self.signature.push_str(signature);
        align(&mut self.bytes, size);
        self.bytes.extend_from_slice(bytes);
        self
    }
}

fn align(bytes: &mut Vec<u8>, size: usize) {
    bytes.resize(bytes.len().next_multiple_of(size), 0);
}

fn put_text(bytes: &mut Vec<u8>, text: &str) {
    align(bytes, 4);
    bytes.extend_from_slice(&length_prefix(text.len()));
    bytes.extend_from_slice(text.as_bytes());
    bytes.push(0);
}

fn length_prefix(bytes: usize) -> [u8; 4] {
    u32::try_from(bytes).expect("messages are short").to_le_bytes()
}

pub(super) fn encode_call(serial: u32, method: Method<'_>, body: &Body) -> Vec<u8> {
    let mut message = vec![b'l', CALL, NO_AUTO_START, 1];
    message.extend_from_slice(&length_prefix(body.bytes.len()));
    message.extend_from_slice(&serial.to_le_bytes());
    // The length of the fields, which is filled in below.
    message.extend_from_slice(&[0; 4]);
    let fields = [
        (1, b'o', method.path),
        (2, b's', method.interface),
        (3, b's', method.name),
        (6, b's', method.service),
    ];
    for (code, kind, text) in fields {
        align(&mut message, 8);
        // The code, then the variant's signature: its length, one type letter and a terminating
        // zero.
        message.extend_from_slice(&[code, 1, kind, 0]);
        put_text(&mut message, text);
    }
    if !body.signature.is_empty() {
        align(&mut message, 8);
        let count = u8::try_from(body.signature.len()).expect("calls have few arguments");
        message.extend_from_slice(&[8, 1, b'g', 0, count]);
        message.extend_from_slice(body.signature.as_bytes());
        message.push(0);
    }
    let fields = length_prefix(message.len() - HEADER_BYTES);
    message[12..HEADER_BYTES].copy_from_slice(&fields);
    align(&mut message, 8);
    message.extend_from_slice(&body.bytes);
    message
}

/// Decodes the first message, and returns it with its length. Returns `None` if it is incomplete.
pub(super) fn decode(received: &[u8]) -> io::Result<Option<(Message, usize)>> {
    if received.len() < HEADER_BYTES {
        return Ok(None);
    }
    let mut message =
        Message { kind: received[1], is_big_endian: received[0] == b'B', ..Message::default() };
    let number =
        |offset| Reader { bytes: received, offset, is_big_endian: message.is_big_endian }.size();
    let (body, fields) = (number(4)?, number(12)?);
    let body_start = (HEADER_BYTES + fields).next_multiple_of(8);
    if body_start + body > MESSAGE_BYTES_MAX {
        return Err(invalid("a message is too long"));
    }
    let Some(frame) = received.get(..body_start + body) else { return Ok(None) };
    let header = &frame[..HEADER_BYTES + fields];
    let mut reader =
        Reader { bytes: header, offset: HEADER_BYTES, is_big_endian: message.is_big_endian };
    while reader.offset < reader.bytes.len() {
        reader.align(8);
        let code = reader.u8()?;
        match (code, reader.signature()?.as_str()) {
            (1, "o") => message.path = reader.text()?,
            (2, "s") => message.interface = reader.text()?,
            (3, "s") => message.name = reader.text()?,
            (4, "s") => message.error_name = reader.text()?,
            (5, "u") => message.reply_serial = reader.u32()?,
            (_, "s" | "o") => drop(reader.text()?),
            (_, "u") => drop(reader.u32()?),
            (_, "g") => drop(reader.signature()?),
            (code, kind) => {
                return Err(invalid(&format!(
                    "header field {code} has the unexpected type {kind:?}"
                )));
            }
        }
    }
    message.body = frame[body_start..].to_vec();
    Ok(Some((message, frame.len())))
}

/// Reads the values of a message in order.
pub struct Reader<'a> {
    bytes: &'a [u8],
    offset: usize,
    is_big_endian: bool,
}

impl Reader<'_> {
    fn align(&mut self, size: usize) {
        self.offset = self.offset.next_multiple_of(size);
    }

    fn take(&mut self, count: usize) -> io::Result<&[u8]> {
        let taken = self.offset.checked_add(count).and_then(|end| self.bytes.get(self.offset..end));
        self.offset = self.offset.saturating_add(count);
        taken.ok_or_else(|| invalid("a message is truncated"))
    }

    fn u8(&mut self) -> io::Result<u8> {
        Ok(self.take(1)?[0])
    }

    pub fn u32(&mut self) -> io::Result<u32> {
        self.align(4);
        let is_big_endian = self.is_big_endian;
        let bytes = self.take(4)?.try_into().expect("four bytes");
        Ok(if is_big_endian { u32::from_be_bytes(bytes) } else { u32::from_le_bytes(bytes) })
    }

    fn size(&mut self) -> io::Result<usize> {
        let size = self.u32()? as usize;
        if size > MESSAGE_BYTES_MAX { Err(invalid("a message is too long")) } else { Ok(size) }
    }

    /// Reads a string or an object path.
    pub fn text(&mut self) -> io::Result<String> {
        let size = self.size()?;
        self.string(size)
    }

    /// Reads a variant that holds a string or an object path. Property values are variants.
    pub fn variant_text(&mut self) -> io::Result<String> {
        match self.signature()?.as_str() {
            "s" | "o" => self.text(),
            other => Err(invalid(&format!("expected a string, got {other:?}"))),
        }
    }

    /// Reads a variant that holds a boolean. Any other type reads as false.
    pub fn variant_bool(&mut self) -> io::Result<bool> {
        Ok(self.signature()? == "b" && self.u32()? != 0)
    }

    fn signature(&mut self) -> io::Result<String> {
        let size = self.u8()?;
        self.string(size.into())
    }

    fn string(&mut self, size: usize) -> io::Result<String> {
        let text = String::from_utf8_lossy(self.take(size)?).into_owned();
        self.take(1)?;
        Ok(text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Encodes a signal as the bus sends it, in either byte order.
    fn signal(is_big_endian: bool) -> Vec<u8> {
        let u32 =
            |number: u32| if is_big_endian { number.to_be_bytes() } else { number.to_le_bytes() };
        let mut message = vec![if is_big_endian { b'B' } else { b'l' }, SIGNAL, 1, 1];
        [14, 7, 38].into_iter().for_each(|number| message.extend(u32(number)));
        message.extend([3, 1, b's', 0]);
        message.extend(u32(5));
        message.extend(b"State\0\0\0");
        message.extend([8, 1, b'g', 0, 2, b'i', b's', 0]);
        message.extend([5, 1, b'u', 0]);
        message.extend(u32(9));
        // The length of the fields excludes this padding, which aligns the body.
        message.extend([9, 1, b'g', 0, 0, 0, 0, 0]);
        message.extend(u32(2));
        message.extend(u32(5));
        message.extend(b"fine!\0");
        message
    }

    #[test]
    fn signals_in_both_byte_orders() {
        for is_big_endian in [false, true] {
            let bytes = signal(is_big_endian);
            for message_bytes in 0..bytes.len() {
                assert_eq!(
                    decode(&bytes[..message_bytes]).expect("no error"),
                    None,
                    "{message_bytes} bytes"
                );
            }
            let two = [&bytes[..], &bytes[..]].concat();
            let (message, message_bytes) = decode(&two).expect("a message").expect("all of it");
            assert_eq!(
                (message_bytes, message.name.as_str(), message.reply_serial),
                (bytes.len(), "State", 9)
            );
            let mut body = message.body();
            assert_eq!((body.u32().ok(), body.text().ok()), (Some(2), Some("fine!".into())));
            assert!(body.u32().is_err(), "there is no more");
        }
    }

    #[test]
    fn calls() {
        let method = Method { service: "a.B", path: "/", interface: "a.C", name: "Go" };
        let call = encode_call(
            1,
            method,
            &Body::default().i32(-1).u16(2380).text("hall").empty_byte_arrays(),
        );
        let (message, message_bytes) = decode(&call).expect("a message").expect("all of it");
        assert_eq!((message.kind, message_bytes), (CALL, call.len()));
        assert_eq!([message.path, message.interface, message.name], ["/", "a.C", "Go"]);
        let body = b"\xff\xff\xff\xff\x4c\x09\0\0\x04\0\0\0hall\0\0\0\0\0\0\0\0";
        assert_eq!(message.body, body);
        assert!(call.windows(10).any(|bytes| bytes == b"g\0\x06iqsaay\0"), "{call:?}");
    }

    #[test]
    fn bytes_and_properties() {
        let method = Method { service: "a.B", path: "/", interface: "a.C", name: "Go" };
        let call = encode_call(1, method, &Body::default().u16(7).bytes(&[10, 0, 0, 7]));
        let (message, _) = decode(&call).expect("a message").expect("all of it");
        assert_eq!(message.body, b"\x07\0\0\0\x04\0\0\0\x0a\0\0\x07");
        let property = |body: &[u8]| {
            Message { body: body.to_vec(), ..Message::default() }.body().variant_text()
        };
        assert_eq!(property(b"\x01s\0\0\x06\0\0\0active\0").ok().as_deref(), Some("active"));
        assert!(property(b"\x01u\0\0\x06\0\0\0").is_err());
    }

    #[test]
    fn damaged_messages() {
        let good = signal(false);
        for at in 0..good.len() {
            for byte in [0, 1, 0x7f, 0xff] {
                let mut bad = good.clone();
                bad[at] = byte;
                // Decoding may fail or succeed, but must not panic.
                if let Ok(Some((message, _))) = decode(&bad) {
                    let _ = (message.body().u32(), message.body().text());
                }
            }
        }
        let mut endless = good;
        endless[4..8].copy_from_slice(&[0xff; 4]);
        assert!(decode(&endless).is_err(), "it is not waited for");
    }
}
