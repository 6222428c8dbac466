//! The protobuf form of messages, which gRPC carries. The numbers of the fields stand beside their names.
//!
//! Written as protoc's own writers do: fields in the order of their numbers, and none that is zero, except in a list or a oneof. Read in
//! any order; unknown fields are skipped.

use super::Message;

/// The value of one field. Every field of etcd's messages is one of the two.
#[derive(Clone, Copy, Debug)]
pub enum Wire<'a> {
    Number(u64),
    /// Bytes, text, a message, or a list of numbers.
    Bytes(Nested<'a>),
}

/// A part of a message, with the number of messages around it.
#[derive(Clone, Copy, Debug)]
pub struct Nested<'a> {
    pub bytes: &'a [u8],
    depth: u8,
}

impl<'a> From<&'a [u8]> for Wire<'a> {
    fn from(bytes: &'a [u8]) -> Wire<'a> {
        Wire::Bytes(Nested { bytes, depth: 0 })
    }
}

/// Messages nest no deeper, as in JSON: each level takes a part of the stack.
const DEPTH_MAX: u8 = 128;

/// Stands for the number of a field where there is none. No field has the number 0.
pub(super) const ITEM: u32 = 0;

/// Why bytes are not a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Malformed {
    /// They end within a field.
    #[error("unexpected EOF")]
    Cut,
    /// A field has a type that is not its own.
    #[error("proto: wrong wireType")]
    WrongType,
    /// A number has more than 64 bits.
    #[error("proto: integer overflow")]
    Overflow,
    /// A text is not UTF-8.
    #[error("proto: a string field contains invalid UTF-8")]
    Text,
    #[error("proto: the messages are nested too deeply")]
    TooDeep,
}

pub fn decode<M: Message>(bytes: &[u8]) -> Result<M, Malformed> {
    let mut message = M::default();
    merge(&mut message, Nested { bytes, depth: 0 })?;
    Ok(message)
}

/// Reads the fields of a message into one that may have some already.
pub(super) fn merge<M: Message>(message: &mut M, from: Nested<'_>) -> Result<(), Malformed> {
    if from.depth == DEPTH_MAX {
        return Err(Malformed::TooDeep);
    }
    let mut rest = from.bytes;
    while !rest.is_empty() {
        let tag = take_number(&mut rest)?;
        let (number, kind) = (u32::try_from(tag >> 3).map_err(|_| Malformed::Overflow)?, tag & 7);
        let wire = match kind {
            0 => Wire::Number(take_number(&mut rest)?),
            2 => {
                let bytes = usize::try_from(take_number(&mut rest)?).map_err(|_| Malformed::Cut)?;
                Wire::Bytes(Nested { bytes: take(&mut rest, bytes)?, depth: from.depth + 1 })
            }
            // Numbers of a fixed size, which only unknown fields have.
            1 => {
                take(&mut rest, 8)?;
                continue;
            }
            5 => {
                take(&mut rest, 4)?;
                continue;
            }
            _ => return Err(Malformed::WrongType),
        };
        message.merge_field(number, wire)?;
    }
    Ok(())
}

fn take<'a>(rest: &mut &'a [u8], bytes: usize) -> Result<&'a [u8], Malformed> {
    let (taken, left) = rest.split_at_checked(bytes).ok_or(Malformed::Cut)?;
    *rest = left;
    Ok(taken)
}

/// Seven bits a byte, the lowest first.
pub(super) fn take_number(rest: &mut &[u8]) -> Result<u64, Malformed> {
    let mut number = 0;
    for (index, byte) in rest.iter().enumerate().take(10) {
        number |= u64::from(byte & 0x7f) << (7 * index);
        if byte & 0x80 == 0 {
            *rest = &rest[index + 1..];
            return Ok(number);
        }
    }
    Err(if rest.len() < 10 { Malformed::Cut } else { Malformed::Overflow })
}

/// Collects fields, or only counts their bytes: the length of a message stands before it.
#[derive(Default)]
pub struct Writer {
    pub out: Vec<u8>,
    counted: Option<usize>,
}

impl Writer {
    /// Appends to what is there.
    pub fn after(out: Vec<u8>) -> Writer {
        Writer { out, counted: None }
    }

    /// The number of bytes that `write` writes.
    pub fn count(write: impl FnOnce(&mut Writer)) -> usize {
        let mut counting = Writer { out: Vec::new(), counted: Some(0) };
        write(&mut counting);
        counting.counted.unwrap_or_default()
    }

    fn put(&mut self, bytes: &[u8]) {
        match &mut self.counted {
            Some(counted) => *counted += bytes.len(),
            None => self.out.extend_from_slice(bytes),
        }
    }

    pub(super) fn number(&mut self, mut number: u64) {
        let (mut bytes, mut len) = ([0; 10], 0);
        while number >= 0x80 {
            bytes[len] = number as u8 | 0x80;
            number >>= 7;
            len += 1;
        }
        bytes[len] = number as u8;
        self.put(&bytes[..=len]);
    }

    /// One field, also if it is zero. `ITEM`: a number of a list that is one field.
    pub fn field(&mut self, field: u32, wire: Wire<'_>) {
        match wire {
            Wire::Number(number) => {
                if field != ITEM {
                    self.number(u64::from(field) << 3);
                }
                self.number(number);
            }
            Wire::Bytes(value) => {
                self.begin(field, value.bytes.len());
                self.put(value.bytes);
            }
        }
    }

    /// One field that is not zero.
    pub fn given(&mut self, field: u32, number: u64) {
        if number != 0 {
            self.field(field, Wire::Number(number));
        }
    }

    /// The same for bytes.
    pub fn given_bytes(&mut self, field: u32, bytes: &[u8]) {
        if !bytes.is_empty() {
            self.field(field, bytes.into());
        }
    }

    /// The beginning of a field whose bytes are written next.
    pub fn begin(&mut self, field: u32, bytes: usize) {
        self.number(u64::from(field) << 3 | 2);
        self.number(bytes as u64);
    }

    /// A field that `write` writes: a message, or a list of numbers.
    pub fn nested(&mut self, field: u32, write: &dyn Fn(&mut Writer)) {
        let bytes = Writer::count(write);
        self.begin(field, bytes);
        match &mut self.counted {
            Some(counted) => *counted += bytes,
            None => write(self),
        }
    }
}

pub fn encode(message: &impl Message) -> Vec<u8> {
    let mut writer = Writer::default();
    message.put_fields(&mut writer);
    writer.out
}
