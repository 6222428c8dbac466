//! Generates valid inputs (*seeds*) from which the fuzz targets `peer_greeting` and `peer_frames`
//! start their mutations. A greeting is the first message on a connection between peers, and frames
//! follow it. IDs and other sample values are arbitrary.

use solder_base::types::{
    Bytes, ClusterId, Command, EntryId, Index, KeyRev, MemberRow, NodeId, ProcessStart, ProposalId,
    Term,
};
use solder_peer::{
    CaKey, CloseReason, FRAME_HEADER_BYTES, Frame, Greeting, JoinFrame, JoinRequest, JoinResponse,
    ListedMember, MemberList, PeerRejection, ProofRejection, Purpose,
};
use solder_raft::{Envelope, Message, PeerMemory};
use solder_replica::{PeerMessage, TransferMessage, TransferSession};

use super::{Seed, store};

const SENDER: NodeId = NodeId(1);
const RECEIVER: NodeId = NodeId(2);
const NO_SIZE_LIMIT: u32 = u32::MAX;

pub(super) fn seeds() -> Vec<Seed> {
    let mut seeds = Vec::new();
    for (name, greeting) in greetings() {
        seeds.push(Seed::new("peer_greeting", name, &greeting.encode()));
    }

    for (name, frame) in frames() {
        let mut bytes = Vec::new();
        frame.encode(&mut bytes, NO_SIZE_LIMIT).unwrap();
        seeds.push(Seed::new("peer_frames", name, &bytes));

        // The target also adds a valid header to each input, so a mutated payload gets past the
        // checksum.
        let payload = &bytes[FRAME_HEADER_BYTES..];
        seeds.push(Seed::new("peer_frames", &format!("{name}_payload"), payload));
    }
    seeds
}

fn greetings() -> Vec<(&'static str, Greeting)> {
    let member = member_greeting();
    // A board that has not joined yet has no IDs.
    let non_member = Greeting { cluster: ClusterId(0), from: NodeId(0), to: NodeId(0), ..member };
    let bulk = Greeting { purpose: Purpose::Bulk, ..member };
    let join = Greeting { purpose: Purpose::Join, ..non_member };
    let ca_key = Greeting { purpose: Purpose::CaKey, ..member };
    let rejected = |reason, greeting| Greeting { refusal: Some(reason), from: SENDER, ..greeting };

    vec![
        ("member", member),
        ("member_removed", rejected(PeerRejection::Removed, bulk)),
        ("member_list", Greeting { purpose: Purpose::MemberList, ..non_member }),
        ("join", join),
        ("join_without_tls", rejected(PeerRejection::TlsRequired, join)),
        ("ca_key", ca_key),
        ("ca_key_not_voter", rejected(PeerRejection::NotVoter, ca_key)),
        ("certificate", Greeting { purpose: Purpose::Certificate, ..member }),
        ("wrong_key", rejected(PeerRejection::WrongKey, member)),
    ]
}

fn member_greeting() -> Greeting {
    Greeting {
        min_version: 1,
        max_version: 1,
        // An urgent connection carries votes, heartbeats and ordinary appends. A bulk connection
        // carries large entries, and the data for a member that is catching up.
        purpose: Purpose::Urgent,
        refusal: None,
        cluster: ClusterId(5),
        from: SENDER,
        to: RECEIVER,
        frame_bytes_max: 4 << 20,
        // An incarnation is the random ID of a member's data directory.
        incarnation: 9,
        your_incarnation: 7,
        has_leader: true,
        start: ProcessStart::NONE,
        memory: PeerMemory::NONE,
    }
}

fn frames() -> Vec<(&'static str, Frame)> {
    // With `Want`, the receiver of a snapshot requests the next chunk.
    let committed = EntryId { term: Term(3), index: Index(4) };
    let want = PeerMessage::Transfer {
        from: SENDER,
        to: RECEIVER,
        session: TransferSession(8),
        message: TransferMessage::Want { after: KeyRev::new(7, 1), committed },
    };
    let mut frames = vec![
        ("want", Frame::Message(want)),
        ("ping", Frame::Ping { number: 7 }),
        ("pong", Frame::Pong { number: u64::MAX }),
        ("bye", Frame::Bye(CloseReason::Removed)),
        ("member_list", Frame::MemberList(member_list())),
        ("certify", Frame::Certify(placeholder_der_of_length(91))),
        ("certificate", Frame::Certificate(placeholder_der_of_length(480))),
        ("ca_key", Frame::CaKey(CaKey(placeholder_der_of_length(138)))),
    ];

    for (name, message) in raft_messages() {
        let envelope = Envelope { from: SENDER, to: RECEIVER, term: Term(3), message };
        frames.push((name, Frame::Message(PeerMessage::Raft(envelope))));
    }
    for (name, frame) in join_frames() {
        frames.push((name, Frame::Join(Box::new(frame))));
    }
    frames
}

fn raft_messages() -> Vec<(&'static str, Message)> {
    let last = EntryId { term: Term(2), index: Index(4) };
    let entries = store::log_entries(EntryId { term: Term(3), index: Index(5) });
    let id = ProposalId { origin: SENDER, number: 1 };
    vec![
        ("append", Message::Append { prev: last, entries, commit: Index(4) }),
        ("heartbeat", Message::Heartbeat { commit: Index(4), round: 9 }),
        ("vote", Message::VoteRequest { pre: true, last, transfer: false }),
        ("propose", Message::Propose { id, data: Command::Put(store::put("a", "1")).encode() }),
    ]
}

fn join_frames() -> Vec<(&'static str, JoinFrame)> {
    let request = JoinRequest {
        name: "pi".into(),
        is_default_name: true,
        suffix: "1234".into(),
        public_key: placeholder_der_of_length(91),
        peer_urls: vec!["https://10.0.0.2:2380".into()],
        client_urls: vec!["http://10.0.0.2:2379".into()],
        board: b"serial".into(),
        // The highest feature level that the new board's version supports.
        level: 2,
    };
    let welcome = JoinResponse::Welcome {
        cluster: ClusterId(5),
        member: NodeId(3),
        name: "pi-1234".into(),
        ca: placeholder_der_of_length(40),
        certificate: placeholder_der_of_length(60),
        member_list: member_list(),
    };
    let elsewhere = JoinResponse::Elsewhere { urls: vec!["https://b:2380".into()] };
    let bad_token = JoinFrame::Refused { reason: ProofRejection::Token, why: "unknown".into() };

    vec![
        ("join_proof", JoinFrame::Proof { token: "c0ffee".into(), mac: Bytes::from(&[7; 32]) }),
        ("join_bad_token", bad_token),
        ("join_request", JoinFrame::Request(request)),
        ("join_welcome", JoinFrame::Answer(welcome)),
        ("join_elsewhere", JoinFrame::Answer(elsewhere)),
        ("join_later", JoinFrame::Answer(JoinResponse::Later { why: "no leader".into() })),
        ("join_rejected", JoinFrame::Answer(JoinResponse::Refused { why: "full".into() })),
    ]
}

/// A placeholder for a key or a certificate, which a frame carries without parsing it.
fn placeholder_der_of_length(length: usize) -> Bytes {
    Bytes::from(vec![0x30; length])
}

fn member_list() -> MemberList {
    let row = MemberRow {
        name: "a".into(),
        peer_urls: vec!["http://h:1".into()],
        ..MemberRow::default()
    };
    let members = vec![
        ListedMember { id: NodeId(1), is_learner: false, row: row.encode() },
        ListedMember { id: NodeId(2), is_learner: true, row: MemberRow::default().encode() },
    ];
    MemberList { cluster: ClusterId(5), member: NodeId(1), members, removed: [NodeId(9)].into() }
}
