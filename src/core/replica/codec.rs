//! The wire format of `PeerMessage`, which is `postcard(WireMessage)`.
//!
//! Most variants are sent unchanged. The exceptions are the two *link messages*: the leader's
//! request to try some peers (`LinkTest`), and a member's list of the peers that it cannot reach
//! (`LinkReport`). Both are sent as a response to request number 0, which no request has.
//!
//! ```text
//! LinkReport   Response number 0: MemberTexts, with the reason for each broken link
//! LinkTest     Response number 0: MemberTexts, not empty, with an empty text for each peer
//! ```
//!
//! Similarly, `TransferMessage::Verifying` is sent as a `Want` with a negative cursor, and
//! `LastSlice` adds the store's lineage to the last chunk of a transfer.

use std::borrow::Cow;

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use solder_base::types::{EntryId, KeyRev, Lineage, NodeId};
use solder_raft::Envelope;

use super::{
    PeerMessage, PeerRequest, PeerResponse, Retired, TransferChunk, TransferMessage,
    TransferSession,
};

/// No request has this number.
const UNSOLICITED: u64 = 0;

/// No store has this cursor.
const VERIFYING: KeyRev = KeyRev::new(-1, 0);

/// The order of variants and fields is part of the wire format, here and in the types of the
/// fields. Add new ones at the end, and never reorder or reuse them.
#[derive(Serialize, Deserialize)]
enum WireMessage<'a> {
    Raft(Cow<'a, Envelope>),
    Transfer {
        from: NodeId,
        to: NodeId,
        session: TransferSession,
        message: Cow<'a, TransferMessage>,
    },
    Request {
        from: NodeId,
        to: NodeId,
        number: u64,
        request: Cow<'a, PeerRequest>,
    },
    Response {
        from: NodeId,
        to: NodeId,
        number: u64,
        response: Cow<'a, PeerResponse>,
    },
    Retired(Retired),
    LastSlice {
        from: NodeId,
        to: NodeId,
        session: TransferSession,
        chunk: Box<Cow<'a, TransferChunk>>,
        lineage: Lineage,
    },
}

impl<'a> WireMessage<'a> {
    fn new(message: &'a PeerMessage) -> Self {
        match *message {
            PeerMessage::Raft(ref envelope) => Self::Raft(Cow::Borrowed(envelope)),
            PeerMessage::Transfer { from, to, session, ref message } => {
                if let TransferMessage::Slice(chunk) = message
                    && let Some(tail) = &chunk.tail
                    && !tail.lineage.is_unknown()
                {
                    let chunk = Box::new(Cow::Borrowed(&**chunk));
                    return Self::LastSlice {
                        from,
                        to,
                        session,
                        chunk,
                        lineage: tail.lineage.clone(),
                    };
                }
                Self::Transfer { from, to, session, message: encode_transfer(message) }
            }
            PeerMessage::Request { from, to, number, ref request } => {
                Self::Request { from, to, number, request: Cow::Borrowed(request) }
            }
            PeerMessage::Response { from, to, number, ref response } => {
                Self::Response { from, to, number, response: Cow::Borrowed(response) }
            }
            PeerMessage::LinkReport { from, to, ref broken } => {
                encode_links(from, to, broken.iter().cloned())
            }
            PeerMessage::LinkTest { from, to, ref peers } => {
                encode_links(from, to, peers.iter().map(|&id| (id, String::new())))
            }
        }
    }

    fn into_message(self) -> PeerMessage {
        match self {
            Self::Raft(envelope) => PeerMessage::Raft(envelope.into_owned()),
            Self::Transfer { from, to, session, message } => PeerMessage::Transfer {
                from,
                to,
                session,
                message: decode_transfer(message.into_owned()),
            },
            Self::Request { from, to, number, request } => {
                PeerMessage::Request { from, to, number, request: request.into_owned() }
            }
            Self::Response { from, to, number, response } => match response.into_owned() {
                PeerResponse::MemberTexts(rows) if number == UNSOLICITED => {
                    decode_links(from, to, rows)
                }
                response => PeerMessage::Response { from, to, number, response },
            },
            Self::LastSlice { from, to, session, chunk, lineage } => {
                let mut chunk = Box::new(chunk.into_owned());
                if let Some(tail) = &mut chunk.tail {
                    tail.lineage = lineage;
                }
                PeerMessage::Transfer { from, to, session, message: TransferMessage::Slice(chunk) }
            }
        }
    }
}

fn encode_transfer(message: &TransferMessage) -> Cow<'_, TransferMessage> {
    match message {
        TransferMessage::Verifying => {
            Cow::Owned(TransferMessage::Want { after: VERIFYING, committed: EntryId::default() })
        }
        message => Cow::Borrowed(message),
    }
}

fn decode_transfer(message: TransferMessage) -> TransferMessage {
    match message {
        TransferMessage::Want { after: VERIFYING, .. } => TransferMessage::Verifying,
        message => message,
    }
}

fn encode_links<'a>(
    from: NodeId,
    to: NodeId,
    links: impl Iterator<Item = (NodeId, String)>,
) -> WireMessage<'a> {
    let response = Cow::Owned(PeerResponse::MemberTexts(links.collect()));
    WireMessage::Response { from, to, number: UNSOLICITED, response }
}

fn decode_links(from: NodeId, to: NodeId, rows: Vec<(NodeId, String)>) -> PeerMessage {
    let is_test = !rows.is_empty() && rows.iter().all(|(_, text)| text.is_empty());
    if is_test {
        let peers = rows.iter().map(|(id, _)| *id).collect();
        PeerMessage::LinkTest { from, to, peers }
    } else {
        PeerMessage::LinkReport { from, to, broken: rows }
    }
}

impl Serialize for PeerMessage {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        WireMessage::new(self).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for PeerMessage {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        WireMessage::deserialize(deserializer).map(WireMessage::into_message)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::autopilot::{Contact, RoleReason};

    const FROM: NodeId = NodeId(1);
    const TO: NodeId = NodeId(2);

    #[track_caller]
    fn assert_encoding(message: PeerMessage, bytes: &[u8]) {
        assert_eq!(postcard::to_vec(&message).expect("writing to a Vec cannot fail"), bytes);

        let decoded: PeerMessage = postcard::from_bytes(bytes).expect("a valid message");
        assert_eq!(format!("{decoded:?}"), format!("{message:?}"));
    }

    #[test]
    fn link_messages_are_sent_as_unsolicited_responses() {
        // Response, from, to, number, MemberTexts, the number of rows, then each ID and text.
        let report = |broken| PeerMessage::LinkReport { from: FROM, to: TO, broken };
        assert_encoding(report(vec![]), &[3, 1, 2, 0, 4, 0]);
        assert_encoding(report(vec![(NodeId(7), "x".into())]), &[3, 1, 2, 0, 4, 1, 7, 1, b'x']);

        let test = PeerMessage::LinkTest { from: FROM, to: TO, peers: vec![NodeId(7), NodeId(8)] };
        assert_encoding(test, &[3, 1, 2, 0, 4, 2, 7, 0, 8, 0]);
    }

    #[test]
    fn a_role_does_not_depend_on_its_text() {
        let role = RoleReason {
            id: NodeId(7),
            is_voter: true,
            contact: Contact::Unreachable,
            text: "x".into(),
        };
        let response = PeerResponse::Roles(vec![role]);
        let message = PeerMessage::Response { from: FROM, to: TO, number: 9, response };
        assert_encoding(message, &[3, 1, 2, 9, 11, 1, 7, 1, 2, 1, b'x']);
    }

    #[test]
    fn other_messages_keep_their_encoding() {
        let session = TransferSession(9);
        let message = TransferMessage::Done;
        assert_encoding(
            PeerMessage::Transfer { from: FROM, to: TO, session, message },
            &[1, 1, 2, 9, 3],
        );

        let request = PeerRequest::Roles;
        assert_encoding(
            PeerMessage::Request { from: FROM, to: TO, number: 9, request },
            &[2, 1, 2, 9, 3],
        );
    }
}
