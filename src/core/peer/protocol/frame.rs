//! Encodes and decodes *frames*, which carry everything on a peer connection after the
//! [`Greeting`](crate::Greeting).
//!
//! ```text
//! | 0      | 4     | 8 ..    |
//! | length | crc32 | payload |     little endian; both are of the payload
//!
//! payload = postcard(Frame): one byte for the variant, then its fields
//!
//! Ping 7:  02 00 00 00  1d b6 a6 c6  01 07
//!          length       crc32        |  number
//!                                    variant 1: Ping
//! ```
//!
//! The order of variants and fields is part of the wire format, so add new ones at the end. Then
//! either raise the protocol version, or send them only to peers whose greeting shows that they
//! support them. A new call between members needs no frame: it is a topic (`board_calls` in
//! `solder_member`).
//!
//! The checksum is for plain TCP, whose own checksum misses one error in 65 536. TLS already
//! detects errors and tampering.

use std::convert::Infallible;

use serde::{Deserialize, Serialize};
use solder_base::types::Bytes;
use solder_raft::{HistoryReport, PeerMemory};
use solder_replica::PeerMessage;

use super::credentials::StoredCredentials;
use super::join::JoinFrame;
use super::member_list::MemberList;

/// The size of the length and the checksum that precede each payload.
pub const FRAME_HEADER_BYTES: usize = 8;

/// The unit of data on a connection after the greetings.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Frame {
    Message(PeerMessage),
    /// The receiver must immediately send a `Pong` with the same number.
    Ping {
        number: u64,
    },
    Pong {
        number: u64,
    },
    /// The sender is closing the connection, and sends nothing more.
    Bye(CloseReason),
    /// The response to a request for the member list. It is the last frame.
    MemberList(MemberList),
    /// A frame of a joining connection. Boxed, because it is large and rare.
    Join(Box<JoinFrame>),
    /// The response to a request for the CA key. A second one follows if HTTPS has a separate CA.
    CaKey(CaKey),
    /// A public key (SubjectPublicKeyInfo, DER) for which a member wants a certificate.
    Certify(Bytes),
    /// The certificate (DER) that a member asked for; the last frame.
    Certificate(Bytes),
    /// Updates the `PeerMemory` from the sender's greeting: what the sender remembers about the
    /// receiver, which reveals lost data.
    Reminder(PeerMemory),
    /// Requests a certificate for a member's HTTPS listener. The response is a `Certificate`.
    CertifyListener(HttpsCertRequest),
    /// A signature of the TLS session by the CA key, if the sender has that key.
    CaSignature(Option<Bytes>),
    /// The response to a request for credentials; the last frame.
    Credentials(Box<StoredCredentials>),
    /// The sender's history, before its first message and after each change. Needs protocol 2.
    History(HistoryReport),
    /// The response to the refusal `Unproven`. See `link::guest_proof`.
    GuestProof(Vec<Bytes>),
}

/// A request for an HTTPS certificate.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HttpsCertRequest {
    /// SubjectPublicKeyInfo, DER.
    pub public_key: Bytes,
    /// The board's names and addresses, the best one first.
    pub names: Vec<String>,
    /// The current time on the requesting board, in seconds since 1970.
    pub now_s: u64,
}

impl HttpsCertRequest {
    /// The most names that a voter of any version signs.
    pub const NAMES_MAX: usize = 32;
}

/// The CA key: PKCS #8, DER. `Debug` does not show it.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, derive_more::Debug)]
#[debug("CaKey({} bytes)", _0.len())]
pub struct CaKey(pub Bytes);

/// Why one side ends a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CloseReason {
    /// The sender is shutting down.
    Stopping,
    /// There was no message for a while.
    Idle,
    /// A newer connection takes its place.
    Replaced,
    /// The receiver was removed from the cluster.
    Removed,
    /// The receiver is not, or no longer, a member that the sender knows.
    NotMember,
    /// The sender could not read what it received.
    Malformed,
    /// The receiver's key has changed since this connection was made.
    WrongKey,
}

/// A framing error. The connection is unusable afterwards, because the start of the next frame is
/// unknown.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FrameError {
    #[error("a frame of {bytes} bytes (the limit is {bytes_max})")]
    TooLong { bytes: u32, bytes_max: u32 },
    #[error("a frame with a wrong checksum")]
    Checksum,
    #[error("a malformed frame: {0:?}")]
    Malformed(postcard::DeserializerError<postcard::UnexpectedEnd, Infallible>),
    /// There are extra bytes after the payload's last field.
    #[error("a frame with trailing bytes")]
    Trailing,
}

impl Frame {
    /// Appends the frame to `out`. Fails if its payload has more than `bytes_max` bytes.
    pub fn encode(&self, out: &mut Vec<u8>, bytes_max: u32) -> Result<(), FrameError> {
        // The header depends on the payload, so it is filled in last.
        let start = out.len();
        out.extend([0; FRAME_HEADER_BYTES]);
        postcard::serialize_with_flavor(self, &mut *out).expect("writing to a Vec cannot fail");

        let payload = &out[start + FRAME_HEADER_BYTES..];
        let bytes = u32::try_from(payload.len()).unwrap_or(u32::MAX);
        if bytes > bytes_max {
            out.truncate(start);
            return Err(FrameError::TooLong { bytes, bytes_max });
        }

        let checksum = crc32fast::hash(payload);
        out[start..start + 4].copy_from_slice(&bytes.to_le_bytes());
        out[start + 4..start + 8].copy_from_slice(&checksum.to_le_bytes());
        Ok(())
    }

    /// Returns the frame at the beginning of `bytes` and its length, or `None` if the frame is not
    /// complete yet.
    pub fn decode(bytes: &[u8], bytes_max: u32) -> Result<Option<(Frame, usize)>, FrameError> {
        let Some(length) = Frame::length(bytes, bytes_max)? else { return Ok(None) };
        let Some(payload) = bytes.get(FRAME_HEADER_BYTES..length) else { return Ok(None) };

        let checksum = u32::from_le_bytes([bytes[4], bytes[5], bytes[6], bytes[7]]);
        if crc32fast::hash(payload) != checksum {
            return Err(FrameError::Checksum);
        }

        match postcard::take_from_bytes(payload) {
            Ok((frame, [])) => Ok(Some((frame, length))),
            Ok(_) => Err(FrameError::Trailing),
            Err(error) => Err(FrameError::Malformed(error)),
        }
    }

    /// Returns the length, including the header, of the frame that begins with `bytes`. Returns
    /// `None` if there are too few bytes to tell.
    pub fn length(bytes: &[u8], bytes_max: u32) -> Result<Option<usize>, FrameError> {
        let Some(length_field) = bytes.first_chunk() else { return Ok(None) };
        let payload_bytes = u32::from_le_bytes(*length_field);
        if payload_bytes > bytes_max {
            return Err(FrameError::TooLong { bytes: payload_bytes, bytes_max });
        }

        Ok(Some(FRAME_HEADER_BYTES + payload_bytes as usize))
    }
}

/// The size of a message on the wire.
pub(crate) fn wire_bytes(message: &PeerMessage) -> u64 {
    /// The tag of `Frame::Message`.
    const VARIANT_BYTES: usize = 1;

    let message_bytes = postcard::serialized_size(message).expect("counting bytes cannot fail");
    (FRAME_HEADER_BYTES + VARIANT_BYTES + message_bytes) as u64
}

#[cfg(test)]
mod tests {
    use solder_base::types::{Index, NodeId, Term};
    use solder_raft::{Envelope, Message};

    use super::*;

    const MAX: u32 = 1 << 20;

    fn heartbeat() -> Frame {
        let message = Message::Heartbeat { commit: Index(300), round: 1 };
        Frame::Message(PeerMessage::Raft(Envelope {
            from: NodeId(1),
            to: NodeId(2),
            term: Term(3),
            message,
        }))
    }

    fn bytes_of(frame: &Frame) -> Vec<u8> {
        let mut out = Vec::new();
        frame.encode(&mut out, MAX).expect("it is small");
        out
    }

    #[test]
    fn encodes_the_documented_bytes() {
        let ping = bytes_of(&Frame::Ping { number: 7 });
        assert_eq!(ping, [2, 0, 0, 0, 0x1d, 0xb6, 0xa6, 0xc6, 1, 7], "{ping:02x?}");

        let beat = bytes_of(&heartbeat());
        assert_eq!(beat[..4], [9, 0, 0, 0]);
        // Message, Raft, from, to, term, Heartbeat, commit as a varint, round.
        assert_eq!(beat[8..], [0, 0, 1, 2, 3, 5, 0xac, 2, 1], "{beat:02x?}");

        assert_eq!(bytes_of(&Frame::Bye(CloseReason::Malformed))[8..], [3, 5]);
    }

    #[test]
    fn decodes_a_frame_only_when_it_is_complete() {
        let bytes = [bytes_of(&heartbeat()), bytes_of(&Frame::Pong { number: u64::MAX })].concat();

        let (frame, length) = Frame::decode(&bytes, MAX).expect("good").expect("whole");
        assert!(matches!(frame, Frame::Message(PeerMessage::Raft(_))));

        let rest = &bytes[length..];
        for end in 0..rest.len() {
            assert!(matches!(Frame::decode(&rest[..end], MAX), Ok(None)), "{end} bytes");
        }

        let (frame, length) = Frame::decode(rest, MAX).expect("good").expect("whole");
        assert!(matches!(frame, Frame::Pong { number: u64::MAX }));
        assert_eq!(length, rest.len());
    }

    #[test]
    fn rejects_a_frame_with_any_corrupt_byte() {
        let good = bytes_of(&heartbeat());
        for offset in 0..good.len() {
            let mut bad = good.clone();
            bad[offset] ^= 0x01;
            let decoded = Frame::decode(&bad, MAX);
            assert!(!matches!(decoded, Ok(Some(_))), "byte {offset} is wrong: {decoded:?}");
        }
    }

    #[test]
    fn rejects_an_oversized_frame_from_its_header_alone() {
        let too_long = FrameError::TooLong { bytes: u32::MAX, bytes_max: MAX };

        assert_eq!(Frame::decode(&[0xff; 4], MAX).err(), Some(too_long));
    }

    #[test]
    fn rejects_an_invalid_payload_with_a_valid_checksum() {
        let decode = |payload: &[u8]| {
            let length = u32::try_from(payload.len()).expect("small").to_le_bytes();
            let checksum = crc32fast::hash(payload).to_le_bytes();
            Frame::decode(&[&length[..], &checksum, payload].concat(), MAX)
        };

        assert!(matches!(decode(&[9]), Err(FrameError::Malformed(_))));
        assert!(matches!(decode(&[]), Err(FrameError::Malformed(_))));
        assert_eq!(decode(&[1, 7, 0]).err(), Some(FrameError::Trailing));
    }

    #[test]
    fn a_frame_that_is_too_long_is_not_encoded() {
        let mut out = vec![1];

        let refused = heartbeat().encode(&mut out, 8);

        assert_eq!(refused, Err(FrameError::TooLong { bytes: 9, bytes_max: 8 }));
        assert_eq!(out, [1]);
    }

    #[test]
    fn the_wire_size_is_known_before_encoding() {
        let Frame::Message(message) = heartbeat() else { unreachable!("it is a message") };

        assert_eq!(wire_bytes(&message), bytes_of(&heartbeat()).len() as u64);
    }
}
