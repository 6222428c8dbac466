//! Protects the cluster from a member whose storage was *rolled back*, which means that it has lost
//! synced data. The cause may be a restored SD card image, a card that acknowledges writes it never
//! made, or a RAM overlay.
//!
//! Raft assumes that this never happens. Suppose that voters A and B commit entry 10 while C is
//! offline, and B's card is then restored from an image that ends at entry 7. B and C could elect a
//! leader that lacks entry 10.
//!
//! B cannot see the loss on its own disk, but A remembers B's acknowledgement. Every connection
//! begins with a *handshake*, in which each side says what it remembers about the other (a
//! [`PeerMemory`]). B thus learns of the loss, and does not vote until it has the entries again.
//!
//! This file defines the three states of a member's storage, and routes handshakes, ticks and
//! messages by state. Each transition is explained in the module that implements it:
//!
//! | transition | when | module |
//! |---|---|---|
//! | `Unchecked` to `Trusted` | the handshakes have arrived, or time is up | `unchecked` |
//! | any to `RolledBack` | a peer remembers something that the disk lacks | `detection` |
//! | `RolledBack` to `Trusted` | the leader has resent the lost entries | `recovery` |
//!
//! A member whose WAL is damaged sees the loss itself, and starts as `RolledBack`. `two_voters` has
//! the exceptions for a cluster that has no quorum without the member.
//!
//! Some rollbacks go undetected, so `restart` and `forgotten_votes` restrict voting after every
//! restart.

mod detection;
mod forgotten_votes;
mod memory;
mod recovery;
mod reports;
mod restart;
mod two_voters;
mod unchecked;

use solder_base::types::{Bug, EntryId, HardState, Membership, NodeId, StartHistory, Term};

use self::detection::DiskBaseline;
pub use self::memory::PeerMemory;
pub(super) use self::recovery::RepeatedProbe;
use self::recovery::RollbackRecovery;
use self::reports::PeerReports;
use self::unchecked::{Unchecked, awaited_peers};
use super::requests::is_term_independent;
use super::{Envelope, Message, Node, Options, WalLoss};

/// Marks rolled-back storage on disk: the member records a vote for this ID in each of its terms.
/// That needs no extra WAL record, and survives a restart.
///
/// No member has the ID: a random or hashed 64-bit ID has this value about once in 10^19.
const ROLLED_BACK: NodeId = NodeId(u64::MAX);

/// Whether this member's storage can be trusted.
#[derive(Debug)]
pub(super) enum StorageState {
    /// The member has restarted, and takes no part in Raft while it waits for handshakes.
    Unchecked(Unchecked),
    /// Normal operation.
    Trusted,
    /// The member has lost synced data. It neither votes nor campaigns.
    RolledBack(RollbackRecovery),
}

impl StorageState {
    /// Returns the initial state. The check is skipped on the first start, when nothing can have
    /// been lost, and if there are no peers to wait for.
    pub(super) fn new(
        hard_state: HardState,
        loss: Option<WalLoss>,
        starts: &StartHistory,
        members: &Membership,
        options: &Options,
    ) -> Self {
        let was_recovering = hard_state.vote == Some(ROLLED_BACK);
        if was_recovering || loss.is_some() {
            let mut loss =
                loss.unwrap_or_else(|| WalLoss { members: members.clone(), ..WalLoss::default() });
            // The disk does not record the extent of an earlier loss.
            loss.includes_end |= was_recovering;
            return StorageState::RolledBack(RollbackRecovery::after(loss));
        }
        if !is_restart(starts) || awaited_peers(members, options.id).next().is_none() {
            return StorageState::Trusted;
        }

        StorageState::Unchecked(Unchecked::new(options.election_ticks))
    }

    /// The initial vote of a new term: `ROLLED_BACK` if the storage is rolled back, otherwise none.
    pub(super) fn initial_vote(&self) -> Option<NodeId> {
        match self {
            StorageState::RolledBack(_) => Some(ROLLED_BACK),
            StorageState::Unchecked(_) | StorageState::Trusted => None,
        }
    }
}

/// The two sources from which a member judges its storage: its own disk, and its peers.
#[derive(Debug)]
pub(super) struct RollbackEvidence {
    disk: DiskBaseline,
    peers: PeerReports,
}

impl RollbackEvidence {
    /// `term` and `last` are the term and the end of the log with which the node starts.
    pub(super) fn new(starts: StartHistory, term: Term, last: EntryId) -> RollbackEvidence {
        RollbackEvidence {
            disk: DiskBaseline::new(starts, term, last),
            peers: PeerReports::default(),
        }
    }
}

impl Node {
    /// Handles the handshake of peer `peer_id`, which says what the peer remembers about this
    /// member.
    pub fn on_handshake(&mut self, peer_id: NodeId, memory: PeerMemory) {
        // The peer may have restarted, so the leader no longer relies on what it knew of the peer.
        self.tree_on_handshake(peer_id);
        if let Some(peer) = self.state.peer_mut(peer_id) {
            peer.on_connected(&self.log);
        }

        // Tests turn on this deliberate fault to show that they detect it.
        let memory =
            if self.options.bugs.has(Bug::RollbackIgnored) { PeerMemory::NONE } else { memory };
        let is_member = self.members.latest().contains(peer_id);
        // A log that has lost entries may not know all members.
        if is_member || (self.is_rolled_back() && self.evidence.peers.has_capacity()) {
            self.evidence.peers.record(peer_id, &memory);
        }

        // A candidate gives up if the handshake has revealed a longer log (see `restart`).
        if self.state.is_candidate() && !self.is_log_up_to_date(self.log.last()) {
            self.become_follower(self.hard_state.term, None);
        }

        self.check_for_rollback(peer_id, &memory);
        self.maybe_finish_recovery();
        self.count_handshake(peer_id);
    }

    pub(super) fn tick_storage(&mut self) {
        self.tick_restart_wait();

        match &mut self.storage {
            StorageState::Unchecked(unchecked) => {
                unchecked.tick();
                self.maybe_finish_check();
            }
            StorageState::RolledBack(recovery) => recovery.tick(),
            StorageState::Trusted => {}
        }
    }

    pub(super) fn is_unchecked(&self) -> bool {
        matches!(self.storage, StorageState::Unchecked(_))
    }

    pub(super) fn is_storage_trusted(&self) -> bool {
        matches!(self.storage, StorageState::Trusted)
    }

    /// Returns whether this member's storage is rolled back. After a recovery, this stays true
    /// until the `ROLLED_BACK` vote is replaced on disk, because a crash would bring it back.
    pub fn is_rolled_back(&self) -> bool {
        matches!(self.storage, StorageState::RolledBack(_))
            || self.writes.possible_votes().any(|vote| vote == Some(ROLLED_BACK))
    }

    /// Returns whether the storage state allows this message to be processed now. Forwarded client
    /// requests and their responses always are.
    ///
    /// An unchecked member also holds back vote requests here, and responds to heartbeats.
    pub(super) fn admit_message(&mut self, envelope: &Envelope) -> bool {
        match &mut self.storage {
            StorageState::Trusted => true,
            StorageState::RolledBack(_) => {
                if let Message::VoteRequest { pre, last, .. } = envelope.message {
                    self.vote_if_partner(envelope.from, envelope.term, pre, last);
                }
                !is_election_message(&envelope.message)
            }
            StorageState::Unchecked(unchecked) => {
                match envelope.message {
                    Message::VoteRequest { .. } => unchecked.hold_vote_request(envelope),
                    Message::Heartbeat { .. } => self.reply_while_unchecked(envelope),
                    _ => {}
                }
                is_term_independent(&envelope.message)
            }
        }
    }
}

fn is_election_message(message: &Message) -> bool {
    matches!(
        message,
        Message::VoteRequest { .. } | Message::VoteResponse { .. } | Message::TimeoutNow
    )
}

pub(super) fn is_sole_voter(membership: &Membership, id: NodeId) -> bool {
    membership.voters.len() == 1 && membership.voters.contains(&id)
}

/// Returns whether the process has run before the current start.
fn is_restart(starts: &StartHistory) -> bool {
    starts.iter().count() > 1
}
