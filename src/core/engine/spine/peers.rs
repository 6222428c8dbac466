//! Connects the engine's state to the `peer` crate, which owns the connections to other members.
//!
//! - Inbound, `handle_peer_event` passes each `PeerEvent` to its consumer. `step` feeds the Raft
//!   state machine, and `outputs.events` reaches the health reports.
//! - Outbound, `update_peer_table` tells the `peer` crate which members to connect to.
//!
//! Peers connect to a new member as soon as its entry is appended, because the commit may need its
//! vote. They stay connected to a removed member until the removal is applied, so that it learns of
//! its removal.

use std::mem;

use solder_base::types::{EntryId, NodeId};
use solder_peer::{PeerEvent, PeerRejection};
use solder_replica::{Event, PeerMessage};

use super::Engine;
use crate::policy::{Policies, admission, eviction};
use crate::{Departure, EngineEvent, FatalError};

/// What the `peer` crate was last told about the cluster.
pub(super) struct PeerState {
    /// The end of the log from which the membership was taken.
    pub(super) log_end: EntryId,
    pub(super) known_leader: Option<NodeId>,
    /// The `peer` crate's member table needs an update.
    pub(super) table_dirty: bool,
}

impl Engine {
    pub(super) fn handle_peer_event(&mut self, event: PeerEvent) -> Result<(), FatalError> {
        match event {
            PeerEvent::Received(message) => self.handle_peer_message(message),
            // In its handshake, the peer has said what it remembers of this member, such as the
            // entries that it acknowledged. Raft compares that with its log to detect lost writes.
            PeerEvent::MemoryReport { by, memory } => self.step(Event::Handshake { by, memory }),
            PeerEvent::History { by, report } => self.step(Event::History { by, report }),
            PeerEvent::Connected(id) => {
                self.view.exited.remove(&id);
                self.view.peer_limits.on_connected(id);
                self.outputs.events.push(EngineEvent::PeerConnected(id));
                self.step(Event::PeerConnected(id));
            }
            // The peer itself has closed the connection, so its process has exited. A network
            // failure causes no event, and Raft detects it by a timeout.
            PeerEvent::Disconnected(id) => {
                self.view.exited.insert(id);
                self.step(Event::PeerLost(id));
            }
            PeerEvent::Rejected { by, reason: PeerRejection::Removed } => {
                self.policies.eviction.on_removed(&self.view, by)
            }
            PeerEvent::Rejected { by, reason: PeerRejection::WipedDisk } => {
                return Err(eviction::lost_data_error(&self.view, by));
            }
            // The other rejections do not require this member to exit.
            PeerEvent::Rejected { .. } => {}
            // The peer knows this member's ID with another data directory.
            PeerEvent::IncarnationMismatch { by, has_leader } => {
                eviction::check_incarnation_mismatch(&self.view, by, has_leader)?
            }
            // The last three events show that the cluster may have split. A peer has left for a new
            // cluster through `solder recover` or a restore. Or this board has left, and a peer
            // from its old cluster is still calling.
            PeerEvent::LeftCluster(id) => {
                self.outputs.events.push(EngineEvent::PeerDeparted(id, Departure::Recovered));
            }
            PeerEvent::Restored(id) => {
                let departure = Departure::Restored { seen_at: self.view.now };
                self.outputs.events.push(EngineEvent::PeerDeparted(id, departure));
            }
            PeerEvent::FormerPeer { address, has_leader } => {
                self.outputs.events.push(EngineEvent::FormerPeer { address, has_leader });
            }
        }
        Ok(())
    }

    /// Handles the messages that are meant for the engine, and passes all others to Raft.
    fn handle_peer_message(&mut self, message: PeerMessage) {
        let Policies { autopilot, link_reports, link_tester, .. } = &mut self.policies;
        match message {
            PeerMessage::LinkReport { from, broken, .. } => {
                let is_test_result = link_reports.on_report(&self.view, from, broken);
                if is_test_result {
                    autopilot.schedule_member_check();
                }
            }
            PeerMessage::LinkTest { from, peers, .. } => {
                link_tester.on_test_request(&self.view, from, peers)
            }
            // A request to add a member must first pass checks that Raft cannot make, such as
            // whether the name is taken.
            message => match admission::reject_forwarded_change(&self.view, &message) {
                Some(rejection) => self.outputs.to_peers.push(rejection),
                None => self.step(Event::Received(message)),
            },
        }
    }

    /// Outputs the table of members, if it has changed.
    pub(super) fn update_peer_table(&mut self) {
        let Policies { autopilot, link_tester, .. } = &mut self.policies;
        self.peers.table_dirty |= autopilot.take_peers_changed();
        self.peers.table_dirty |= link_tester.take_peers_changed();
        if !mem::take(&mut self.peers.table_dirty) {
            return;
        }

        let view = &self.view;
        let mut table = view.member_table.peer_table(&view.membership, view.id(), view.leader());
        // A member also lacks a row if its addition is not applied yet. It would exit for good,
        // although its removal can still be undone.
        table.removed.retain(|id| view.node().committed_membership().removed.contains(id));
        for member in &mut table.members {
            // Voters admit new boards, so they need the key of the cluster's certificate authority.
            // The `peer` crate gives that key only to members with `is_voter`. A learner must get
            // the key before its promotion, so it is listed as a voter early.
            if autopilot.awaiting_key(view).contains(&member.id) {
                member.is_voter = true;
            }
            // Testing whether a peer is reachable needs a connection, even with nothing to send.
            if link_tester.is_under_test(member.id) {
                member.keep_alive = true;
            }
        }
        self.outputs.peer_table = Some(table);
    }
}
