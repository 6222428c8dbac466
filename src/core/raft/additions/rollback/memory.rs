//! What a member remembers about a peer, so that the peer can detect that its storage was rolled
//! back.
//!
//! The *sender* of a `PeerMemory` keeps it in RAM, and updates it with each *promise* of the *other
//! member*. A promise is a message that is sent only after a sync: a vote, a vote request or an
//! Append acknowledgement. The memory is sent in the *handshake* that begins each connection, and
//! the other member compares it with its disk.
//!
//! For example, A remembers that B acknowledged entry 80 in term 5. If B returns in term 5 with a
//! log that ends at entry 70, it has lost data.
//!
//! A *start* is one run of a member's process. The fields marked `serde(skip)` are left out of
//! later updates. The handshake has its own encoding, which includes them.

use serde::{Deserialize, Serialize};
use solder_base::types::{Bug, Bugs, EntryId, Index, ProcessStart, Term};

use crate::{Envelope, Message};

/// What a member remembers about a peer, plus some local state. It is sent when the two connect,
/// and again when `is_one_of_two` or `is_rolled_back` changes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerMemory {
    /// The newest start of the other member that was known before this connection.
    pub start: ProcessStart,
    /// The highest term in which the other member promised something.
    pub term: Term,
    /// How far the other member accepted Appends in that term.
    pub index: Index,
    /// The end of the log of the member that sends this.
    pub last: EntryId,
    /// The sender believes that the other member is one of just two voters.
    pub is_one_of_two: bool,
    /// The sender's own storage was rolled back, so it does not vote.
    pub is_rolled_back: bool,
    /// The entry at `index` is from `term`, not from an earlier term. Only handshakes carry it.
    #[serde(skip)]
    pub is_entry_of_term: bool,
    /// The highest term in which the sender may have been a candidate. Only handshakes carry it.
    #[serde(skip)]
    pub last_candidacy: Term,
    /// The sender has not lost power since it last had a leader. If this is false, the sender may
    /// have lost power. Only handshakes carry this field.
    #[serde(skip)]
    pub has_kept_power: bool,
}

impl PeerMemory {
    /// The memory of a member that knows nothing about its peer.
    pub const NONE: PeerMemory = PeerMemory {
        start: ProcessStart::NONE,
        term: Term(0),
        index: Index(0),
        last: EntryId::new(0, 0),
        is_one_of_two: false,
        is_rolled_back: false,
        is_entry_of_term: false,
        last_candidacy: Term(0),
        has_kept_power: false,
    };

    /// On the sender: records a message from the other member, if it is a promise. `term_start` is
    /// the first entry of the sender's term, if the sender is the leader.
    pub fn observe(&mut self, envelope: &Envelope, term_start: Option<EntryId>) {
        let index = match envelope.message {
            Message::VoteRequest { pre: false, .. }
            | Message::VoteResponse { pre: false, granted: true } => Index(0),
            Message::AppendAccepted { matched } => matched,
            _ => return,
        };
        if envelope.term < self.term {
            return;
        }

        if envelope.term > self.term {
            self.term = envelope.term;
            self.index = Index(0);
            self.is_entry_of_term = false;
        }

        self.index = self.index.max(index);
        if term_start.is_some_and(|start| start.term == self.term && start.index <= self.index) {
            self.is_entry_of_term = true;
        }
    }

    /// On the other member: returns whether its log, which ends at `own_last`, lacks the
    /// acknowledged entry.
    ///
    /// A log can be long enough and still lack the entry, because it ends with uncommitted entries
    /// of an earlier term. That is certain if the acknowledged entry is from `self.term`. If the
    /// entry is older, such a log may result from an ordinary restart. Nothing is at risk then,
    /// because a leader commits only by counting entries of its own term (Raft thesis 3.6.2).
    pub(super) fn is_entry_missing_from(&self, own_last: EntryId, bugs: Bugs) -> bool {
        if self.index > own_last.index {
            return true;
        }

        // Updates after the handshake do not carry `is_entry_of_term`. The end of the sender's log
        // shows the entry's term if the member had accepted all of that log.
        let has_accepted_all = self.last.term == self.term && self.last.index <= self.index;
        let is_of_term =
            (self.is_entry_of_term || has_accepted_all) && !bugs.has(Bug::CommitUnmatched);
        is_of_term && own_last.term < self.term
    }
}
