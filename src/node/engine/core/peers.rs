//! Handles events from peer connections, and builds the member table for the `peer` module.
//!
//! Some events are fatal: the member exits if a peer says that it was removed, or that it has lost
//! its data.

use std::collections::BTreeSet;
use std::mem;
use std::time::{Duration, Instant};

use solder_base::types::{Membership, NodeId, Revision};
use solder_core::replica::{Event, PeerMessage};

use super::Core;
use super::connectivity::ConnectionTest;
use super::link_reports::LinkReports;
use super::publish::PublishState;
use crate::engine::{Departure, EngineEvent, FatalError};
use crate::peer::{MemberList, PeerEvent, PeerRejection, PeerTable, PeerUrl};

/// How long a removed member waits before it exits. etcd waits equally long: ten heartbeats of 100
/// ms.
const EXIT_DELAY: Duration = Duration::from_secs(1);

/// What this member knows about the other members and its connections to them.
pub(super) struct PeerState {
    /// The membership that was last sent to the WAL thread.
    pub(super) members: Membership,
    pub(super) known_leader: Option<NodeId>,
    /// Members whose process has exited and that have not reconnected since.
    pub(super) exited: BTreeSet<NodeId>,
    /// The `peer` module's member table needs an update.
    pub(super) table_dirty: bool,
    pub(super) published: PublishState,
    pub(super) connection_test: ConnectionTest,
    pub(super) link_reports: LinkReports,
    /// Set if this member was removed from the cluster.
    removal: Option<Removal>,
    /// The origin of the times at which autopilot observes the members.
    pub(super) started_at: Instant,
}

struct Removal {
    noticed_at: Instant,
    /// The error that this member will exit with.
    error: FatalError,
}

impl PeerState {
    pub(super) fn new(members: Membership, now: Instant) -> PeerState {
        PeerState {
            members,
            known_leader: None,
            exited: BTreeSet::new(),
            table_dirty: true,
            published: PublishState::default(),
            connection_test: ConnectionTest::default(),
            link_reports: LinkReports::default(),
            removal: None,
            started_at: now,
        }
    }
}

impl Core {
    pub(super) fn handle_peer_events(&mut self) -> Result<(), FatalError> {
        // The vector is put back so that its allocation is reused.
        let mut events = mem::take(&mut self.inbox.peer_events);
        for event in events.drain(..) {
            self.handle_peer_event(event)?;
        }
        self.inbox.peer_events = events;
        Ok(())
    }

    fn handle_peer_event(&mut self, event: PeerEvent) -> Result<(), FatalError> {
        match event {
            PeerEvent::Received(message) => self.handle_peer_message(message),
            // What the peer remembers of this member. Raft uses it to detect that this board's
            // storage has lost writes.
            PeerEvent::MemoryReport { by, memory } => self.step(Event::Handshake { by, memory }),
            PeerEvent::Connected(id) => {
                self.peers.exited.remove(&id);
                self.outbox.events.push_back(EngineEvent::PeerConnected(id));
                self.step(Event::PeerConnected(id));
            }
            PeerEvent::Disconnected(id) => {
                self.peers.exited.insert(id);
                self.step(Event::PeerLost(id));
            }
            PeerEvent::Rejected { by, reason: PeerRejection::Removed } => self.on_removed(by),
            PeerEvent::Rejected { by, reason: PeerRejection::WipedDisk } => {
                return Err(self.lost_data_error(by));
            }
            // The other rejections are temporary.
            PeerEvent::Rejected { .. } => {}
            PeerEvent::IncarnationMismatch { by, has_leader } => {
                self.on_identity_dispute(by, has_leader)?
            }
            PeerEvent::LeftCluster(id) => {
                self.outbox.events.push_back(EngineEvent::PeerDeparted(id, Departure::Recovered));
            }
            PeerEvent::Restored(id) => {
                let departure = Departure::Restored { seen_at: Instant::now() };
                self.outbox.events.push_back(EngineEvent::PeerDeparted(id, departure));
            }
            PeerEvent::FormerPeer { address, has_leader } => {
                self.outbox.events.push_back(EngineEvent::FormerPeer { address, has_leader });
            }
        }
        Ok(())
    }

    fn handle_peer_message(&mut self, message: PeerMessage) {
        match message {
            PeerMessage::Digest { from, of, hash, .. } => self.receive_checksum(of, from, hash),
            PeerMessage::LinkReport { from, broken, .. } => self.receive_link_report(from, broken),
            PeerMessage::LinkTest { from, peers, .. } => self.receive_link_test(from, peers),
            message => match self.reject_forwarded_change(&message) {
                Some(rejection) => self.outbox.to_peers.push(rejection),
                None => self.step(Event::Received(message)),
            },
        }
    }

    /// Called when a member's table lists this one as removed.
    pub(crate) fn on_removed(&mut self, peer: NodeId) {
        if self.peers.removal.is_some() {
            return;
        }

        // `solder join` (also in released versions) matches "was removed from the cluster".
        let me = self.id();
        let error = FatalError::permanent(format!(
            "member {me} was removed from the cluster, according to member {peer}. To bring this \
             board back, empty its data directory (including tls/), and {}",
            self.rejoin_advice()
        ));
        self.peers.removal = Some(Removal { noticed_at: Instant::now(), error });
    }

    /// Handles a peer's claim that this board is not the member that it knows under this id.
    ///
    /// This happens when a board founds a cluster alone, others join, and the board then loses its
    /// disk and starts with its original settings. It founds a new cluster with the same ids and
    /// does not know the other members. It never contacts them, so they have to tell it. It must
    /// exit before it accepts writes in their cluster's name.
    ///
    /// The claim is not proof, because boards founded with the same settings have the same ids. The
    /// sender may have connected to the wrong address, or may belong to an abandoned cluster from
    /// whose snapshot this one was restored. So a board exits only if it is the sole member and one
    /// of these holds:
    ///
    /// - No client has ever written here, so exiting loses nothing.
    /// - The sender has a leader. A majority is then running without this board, and would never
    ///   see the writes that this board accepts.
    ///
    /// A member of a larger cluster trusts only its own peers, which reject it when it connects.
    /// The claim gives an attacker nothing new: without TLS, an attacker can already pose as the
    /// leader, and with TLS, the sender needs a certificate from the cluster's CA.
    fn on_identity_dispute(&mut self, peer: NodeId, has_leader: bool) -> Result<(), FatalError> {
        let is_empty = self.metrics.revision <= Revision(1);
        if !self.has_others() && (has_leader || is_empty) {
            return Err(self.lost_data_error(peer));
        }

        log::warn!(
            "ignoring member {peer}, which knows this board's ID as a member with different data. \
             Check its peer URL for member {}, and whether this board was meant to replace that \
             member",
            self.id()
        );
        Ok(())
    }

    fn lost_data_error(&self, peer: NodeId) -> FatalError {
        let me = self.id();

        // `solder join` (also in released versions) matches "has already been bootstrapped" and
        // "--fresh".
        FatalError::permanent(format!(
            "member {me} has already been bootstrapped with different data, according to member \
             {peer}. This board has lost the record of its votes, so it must not rejoin under its \
             old ID. Run `solder member remove {me}`. Then empty this board's data directory \
             (including tls/), and {}",
            self.rejoin_advice()
        ))
    }

    /// Advice on how a board without data can rejoin, for error messages.
    pub(crate) fn rejoin_advice(&self) -> &'static str {
        // A board that was admitted but never reached the others does not know how they
        // authenticate each other.
        let is_new =
            !self.member_table.has_other_rows(self.id()) && self.options.membership.uses_board_keys;

        if is_new || self.member_table.uses_board_keys() {
            "start it with a URL from `solder invite` (if Solder runs as a service, \
             `sudo solder join --fresh` does both)"
        } else {
            "add it with `solder member add` and start it with --initial-cluster-state existing"
        }
    }

    /// Stops a removed member after a delay, so that the client that requested the removal receives
    /// its response.
    pub(super) fn exit_if_removed(&self) -> Result<(), FatalError> {
        match &self.peers.removal {
            Some(removal) if removal.noticed_at.elapsed() >= EXIT_DELAY => {
                Err(removal.error.clone())
            }
            _ => Ok(()),
        }
    }

    /// Records that a member was found at a URL other than the one in its row. Returns false if
    /// nothing changed.
    pub(crate) fn add_url_hint(&mut self, id: NodeId, url: PeerUrl) -> bool {
        let changed = self.member_table.add_url_hint(id, url);
        if changed {
            self.peers.table_dirty = true;
        }
        changed
    }

    /// Records the member list on a board that knows no members yet. Returns false if nothing
    /// changed.
    pub(crate) fn set_initial_members(&mut self, list: MemberList, url: PeerUrl) -> bool {
        let changed = self.member_table.set_initial_members(list, url);
        if changed {
            self.peers.table_dirty = true;
        }
        changed
    }

    /// The table of members for peers, if it has changed since the last call.
    pub(crate) fn take_peer_table(&mut self) -> Option<PeerTable> {
        if !self.peers.table_dirty {
            return None;
        }
        self.peers.table_dirty = false;

        let mut table = self.member_table.peer_table(self.membership(), self.id(), self.leader());
        for member in &mut table.members {
            // To the `peer` module, `is_voter` means that the member may fetch the CA key. A
            // learner that is about to be promoted may do so too.
            if self.awaiting_key().contains(&member.id) {
                member.is_voter = true;
            }
            if self.is_under_test(member.id) {
                member.keep_alive = true;
            }
        }
        Some(table)
    }
}
