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
//! A *signature* lists types as letters: `s` string, `o` object path, `g` signature, `u` u32, `i`
//! i32, `q` u16, `b` boolean, `y` byte, `a` array of the next type. A *variant* is a signature
//! followed by a value.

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

const LITTLE_ENDIAN: u8 = b'l';
const BIG_ENDIAN: u8 = b'B';
const PROTOCOL_VERSION: u8 = 1;

const BODY_LENGTH_OFFSET: usize = 4;
const FIELDS_LENGTH_OFFSET: usize = 12;
const HEADER_BYTES: usize = 16;

/// Each header field, each struct and the body start at a multiple of this many bytes.
const SECTION_ALIGNMENT: usize = 8;

/// The codes of the header fields.
mod field {
    pub(super) const PATH: u8 = 1;
    pub(super) const INTERFACE: u8 = 2;
    /// The name of the method or signal.
    pub(super) const NAME: u8 = 3;
    pub(super) const ERROR_NAME: u8 = 4;
    pub(super) const REPLY_SERIAL: u8 = 5;
    pub(super) const DESTINATION: u8 = 6;
    /// The signature of the body.
    pub(super) const SIGNATURE: u8 = 8;
}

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

    /// Reads one header field. Fields that this client does not need are skipped.
    fn read_field(&mut self, reader: &mut Reader<'_>) -> io::Result<()> {
        reader.align(SECTION_ALIGNMENT);
        let code = reader.u8()?;
        let signature = reader.signature()?;

        match (code, signature.as_str()) {
            (field::PATH, "o") => self.path = reader.text()?,
            (field::INTERFACE, "s") => self.interface = reader.text()?,
            (field::NAME, "s") => self.name = reader.text()?,
            (field::ERROR_NAME, "s") => self.error_name = reader.text()?,
            (field::REPLY_SERIAL, "u") => self.reply_serial = reader.u32()?,
            (_, "s" | "o") => {
                reader.text()?;
            }
            (_, "u") => {
                reader.u32()?;
            }
            (_, "g") => {
                reader.signature()?;
            }
            _ => {
                let problem = format!("header field {code} has the unexpected type {signature:?}");
                return Err(invalid(&problem));
            }
        }
        Ok(())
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

    /// Appends an array that holds one string.
    pub fn text_array(self, text: &str) -> Body {
        let mut element = Vec::new();
        put_text(&mut element, text);

        let mut body = self.append("as", 4, &length_prefix(element.len()));
        body.bytes.extend_from_slice(&element);
        body
    }

    /// Appends an array of byte arrays, one for each text.
    pub fn byte_arrays(self, texts: &[String]) -> Body {
        let mut elements = Body::default();
        for text in texts {
            elements = elements.bytes(text.as_bytes());
        }

        let mut body = self.append("aay", 4, &length_prefix(elements.bytes.len()));
        body.bytes.extend_from_slice(&elements.bytes);
        body
    }

    /// Appends a byte array.
    pub fn bytes(self, bytes: &[u8]) -> Body {
        let mut body = self.append("ay", 4, &length_prefix(bytes.len()));
        body.bytes.extend_from_slice(bytes);
        body
    }

    fn append(mut self, signature: &str, alignment: usize, bytes: &[u8]) -> Body {
        self.signature.push_str(signature);
        align(&mut self.bytes, alignment);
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

pub fn encode_call(serial: u32, method: Method<'_>, body: &Body) -> Vec<u8> {
    let mut message = vec![LITTLE_ENDIAN, CALL, NO_AUTO_START, PROTOCOL_VERSION];
    message.extend_from_slice(&length_prefix(body.bytes.len()));
    message.extend_from_slice(&serial.to_le_bytes());
    // The length of the fields, which is filled in below.
    message.extend_from_slice(&[0; 4]);

    put_fields(&mut message, method, &body.signature);
    let fields_length = length_prefix(message.len() - HEADER_BYTES);
    message[FIELDS_LENGTH_OFFSET..HEADER_BYTES].copy_from_slice(&fields_length);

    align(&mut message, SECTION_ALIGNMENT);
    message.extend_from_slice(&body.bytes);
    message
}

/// Appends the header fields of a call whose body has this signature.
fn put_fields(message: &mut Vec<u8>, method: Method<'_>, signature: &str) {
    let text_fields = [
        (field::PATH, b'o', method.path),
        (field::INTERFACE, b's', method.interface),
        (field::NAME, b's', method.name),
        (field::DESTINATION, b's', method.service),
    ];
    for (code, type_letter, text) in text_fields {
        start_field(message, code, type_letter);
        put_text(message, text);
    }

    if !signature.is_empty() {
        start_field(message, field::SIGNATURE, b'g');
        put_signature(message, signature.as_bytes());
    }
}

/// Appends a field's code and the signature of its variant. The caller appends the value.
fn start_field(message: &mut Vec<u8>, code: u8, type_letter: u8) {
    align(message, SECTION_ALIGNMENT);
    message.push(code);
    put_signature(message, &[type_letter]);
}

fn put_signature(message: &mut Vec<u8>, signature: &[u8]) {
    let length = u8::try_from(signature.len()).expect("calls have few arguments");
    message.push(length);
    message.extend_from_slice(signature);
    message.push(0);
}

/// Decodes the first message, and returns it with its length. Returns `None` if it is incomplete.
pub fn decode(received: &[u8]) -> io::Result<Option<(Message, usize)>> {
    if received.len() < HEADER_BYTES {
        return Ok(None);
    }

    let is_big_endian = received[0] == BIG_ENDIAN;
    let length_at = |offset| Reader { bytes: received, offset, is_big_endian }.size();
    let body_bytes = length_at(BODY_LENGTH_OFFSET)?;
    let fields_end = HEADER_BYTES + length_at(FIELDS_LENGTH_OFFSET)?;

    let body_start = fields_end.next_multiple_of(SECTION_ALIGNMENT);
    let message_bytes = body_start + body_bytes;
    if message_bytes > MESSAGE_BYTES_MAX {
        return Err(invalid("a message is too long"));
    }
    if received.len() < message_bytes {
        return Ok(None);
    }

    let mut message = Message { kind: received[1], is_big_endian, ..Message::default() };
    let mut reader = Reader { bytes: &received[..fields_end], offset: HEADER_BYTES, is_big_endian };
    while reader.offset < fields_end {
        message.read_field(&mut reader)?;
    }

    message.body = received[body_start..message_bytes].to_vec();
    Ok(Some((message, message_bytes)))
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
        let start = self.offset;
        self.offset = start.saturating_add(count);
        self.bytes.get(start..self.offset).ok_or_else(|| invalid("a message is truncated"))
    }

    fn u8(&mut self) -> io::Result<u8> {
        Ok(self.take(1)?[0])
    }

    pub fn u32(&mut self) -> io::Result<u32> {
        self.align(4);
        let bytes = self.take(4)?.try_into().expect("four bytes");
        Ok(if self.is_big_endian { u32::from_be_bytes(bytes) } else { u32::from_le_bytes(bytes) })
    }

    fn size(&mut self) -> io::Result<usize> {
        let size = self.u32()? as usize;
        if size > MESSAGE_BYTES_MAX {
            return Err(invalid("a message is too long"));
        }
        Ok(size)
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

    /// Reads a variant that holds a `u32`.
    pub fn variant_u32(&mut self) -> io::Result<u32> {
        match self.signature()?.as_str() {
            "u" => self.u32(),
            other => Err(invalid(&format!("expected a number, got {other:?}"))),
        }
    }

    /// Moves from the start of an array of structs to the first field of its first struct.
    pub fn enter_first_struct(&mut self) -> io::Result<()> {
        if self.size()? == 0 {
            return Err(invalid("an array is empty"));
        }
        self.align(SECTION_ALIGNMENT);
        Ok(())
    }

    /// Reads a variant that holds a boolean. Any other type reads as false.
    pub fn variant_bool(&mut self) -> io::Result<bool> {
        match self.signature()?.as_str() {
            "b" => Ok(self.u32()? != 0),
            _ => Ok(false),
        }
    }

    fn signature(&mut self) -> io::Result<String> {
        let size = self.u8()?;
        self.string(size.into())
    }

    /// Reads `size` bytes of text, and the zero byte that ends them.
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

        // The length of the body, the serial, and the length of the fields.
        for number in [14, 7, 38] {
            message.extend(u32(number));
        }

        // The fields: name, signature, reply serial, and a field that the decoder skips.
        message.extend([3, 1, b's', 0]);
        message.extend(u32(5));
        message.extend(b"State\0\0\0");
        message.extend([8, 1, b'g', 0, 2, b'i', b's', 0]);
        message.extend([5, 1, b'u', 0]);
        message.extend(u32(9));
        // The length of the fields excludes this padding, which aligns the body.
        message.extend([9, 1, b'g', 0, 0, 0, 0, 0]);

        // The body: a number and a string.
        message.extend(u32(2));
        message.extend(u32(5));
        message.extend(b"fine!\0");
        message
    }

    #[test]
    fn decodes_signals_in_both_byte_orders() {
        for is_big_endian in [false, true] {
            let bytes = signal(is_big_endian);
            for length in 0..bytes.len() {
                assert_eq!(decode(&bytes[..length]).expect("no error"), None, "{length} bytes");
            }

            let two = [&bytes[..], &bytes[..]].concat();
            let (message, message_bytes) = decode(&two).expect("a message").expect("all of it");
            assert_eq!(message_bytes, bytes.len());
            assert_eq!(message.name, "State");
            assert_eq!(message.reply_serial, 9);

            let mut body = message.body();
            assert_eq!(body.u32().expect("a number"), 2);
            assert_eq!(body.text().expect("a string"), "fine!");
            assert!(body.u32().is_err(), "there is no more");
        }
    }

    #[test]
    fn encodes_a_call_with_aligned_arguments() {
        let method = Method { service: "a.B", path: "/", interface: "a.C", name: "Go" };
        let arguments = Body::default().i32(-1).u16(2380).text("hall").byte_arrays(&[]);

        let call = encode_call(1, method, &arguments);

        let (message, message_bytes) = decode(&call).expect("a message").expect("all of it");
        assert_eq!(message.kind, CALL);
        assert_eq!(message_bytes, call.len());
        assert_eq!([message.path, message.interface, message.name], ["/", "a.C", "Go"]);

        let body = b"\xff\xff\xff\xff\x4c\x09\0\0\x04\0\0\0hall\0\0\0\0\0\0\0\0";
        assert_eq!(message.body, body);
        assert!(call.windows(10).any(|bytes| bytes == b"g\0\x06iqsaay\0"), "{call:?}");
    }

    #[test]
    fn encodes_byte_arrays_and_decodes_text_properties() {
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
    fn damaged_messages_never_panic() {
        let good = signal(false);
        for index in 0..good.len() {
            for byte in [0, 1, 0x7f, 0xff] {
                let mut bad = good.clone();
                bad[index] = byte;

                // Decoding may fail or succeed, but must not panic.
                if let Ok(Some((message, _))) = decode(&bad) {
                    let _ = message.body().u32();
                    let _ = message.body().text();
                }
            }
        }

        let mut endless = good;
        endless[4..8].copy_from_slice(&[0xff; 4]);
        assert!(decode(&endless).is_err(), "an oversized body is rejected before it arrives");
    }
}
