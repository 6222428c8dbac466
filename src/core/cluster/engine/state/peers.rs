//! Connects the engine's state to the `peer` crate, which owns the connections to other members.
//!
//! - Inbound, `handle_peer_event` passes each `PeerEvent` to its consumer. `step` feeds the Raft
//!   state machine, and `outbox.events` reaches the health reports.
//! - Outbound, `take_peer_table` tells the `peer` crate which members to connect to.
//!
//! Peers connect to a new member as soon as its entry is appended, because the commit may need its
//! vote. They stay connected to a removed member until the removal is applied, so that it learns of
//! its removal.

use std::collections::BTreeSet;
use std::mem;
use std::time::Instant;

use solder_base::types::{Membership, NodeId};
use solder_peer::{MemberList, PeerEvent, PeerRejection, PeerTable, PeerUrl};
use solder_replica::{Event, PeerMessage};

use super::EngineState;
use super::connectivity::{ConnectionTest, ReportSchedule};
use super::eviction::Removal;
use super::link_reports::LinkReports;
use super::publish::PublishState;
use crate::engine::{Departure, EngineEvent, FatalError};

/// What this member knows about the other members and its connections to them.
pub(super) struct PeerState {
    /// The membership that was last sent to the WAL thread.
    pub(super) members: Membership,
    pub(super) known_leader: Option<NodeId>,
    /// Members whose process has exited and that have not reconnected since.
    pub(super) exited: BTreeSet<NodeId>,
    /// The `peer` crate's member table needs an update.
    pub(super) table_dirty: bool,
    /// Tracks the proposals that update this member's record and the cluster settings.
    pub(super) published: PublishState,
    pub(super) connection_test: ConnectionTest,
    pub(super) report_schedule: ReportSchedule,
    /// On the leader: the other members' reports of peers that they cannot reach.
    pub(super) link_reports: LinkReports,
    /// Set if this member was removed from the cluster.
    pub(super) removal: Option<Removal>,
    /// Time zero for the clock of autopilot, which chooses the voters.
    pub(super) started_at: Instant,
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
            report_schedule: ReportSchedule::default(),
            link_reports: LinkReports::default(),
            removal: None,
            started_at: now,
        }
    }
}

impl EngineState {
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
            // In its handshake, the peer has said what it remembers of this member, such as the
            // entries that it acknowledged. Raft compares that with its log to detect lost writes.
            PeerEvent::MemoryReport { by, memory } => self.step(Event::Handshake { by, memory }),
            PeerEvent::History { by, report } => self.step(Event::History { by, report }),
            PeerEvent::Connected(id) => {
                self.peers.exited.remove(&id);
                self.storage.quota.peers.on_connected(id);
                self.outbox.events.push_back(EngineEvent::PeerConnected(id));
                self.step(Event::PeerConnected(id));
            }
            // The peer itself has closed the connection, so its process has exited. A network
            // failure causes no event, and Raft detects it by a timeout.
            PeerEvent::Disconnected(id) => {
                self.peers.exited.insert(id);
                self.step(Event::PeerLost(id));
            }
            PeerEvent::Rejected { by, reason: PeerRejection::Removed } => self.on_removed(by),
            PeerEvent::Rejected { by, reason: PeerRejection::WipedDisk } => {
                return Err(self.lost_data_error(by));
            }
            // The other rejections do not require this member to exit.
            PeerEvent::Rejected { .. } => {}
            // The peer knows this member's ID with another data directory.
            PeerEvent::IncarnationMismatch { by, has_leader } => {
                self.on_incarnation_mismatch(by, has_leader)?
            }
            // The last three events show that the cluster may have split. A peer has left for a new
            // cluster through `solder recover` or a restore. Or this board has left, and a peer
            // from its old cluster is still calling.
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

    /// Handles the messages that are meant for the engine, and passes all others to Raft.
    fn handle_peer_message(&mut self, message: PeerMessage) {
        match message {
            PeerMessage::Digest { .. } => {}
            PeerMessage::LinkReport { from, broken, .. } => self.receive_link_report(from, broken),
            PeerMessage::LinkTest { from, peers, .. } => self.receive_link_test(from, peers),
            // A request to add a member must first pass checks that Raft cannot make, such as
            // whether the name is taken.
            message => match self.reject_forwarded_change(&message) {
                Some(rejection) => self.outbox.to_peers.push(rejection),
                None => self.step(Event::Received(message)),
            },
        }
    }

    /// Records that a member was found at a URL other than the one in the member table. Returns
    /// false if nothing changed.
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
            // Voters admit new boards, so they need the key of the cluster's certificate authority.
            // The `peer` crate gives that key only to members with `is_voter`. A learner must get
            // the key before its promotion, so it is listed as a voter early.
            if self.awaiting_key().contains(&member.id) {
                member.is_voter = true;
            }
            // Testing whether a peer is reachable needs a connection, even with nothing to send.
            if self.is_under_test(member.id) {
                member.keep_alive = true;
            }
        }
        Some(table)
    }
}
