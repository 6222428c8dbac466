//! Handles events from peer connections, and builds the member table for the `peer` module.

use std::{
    mem,
    time::{Duration, Instant},
};

use solder_base::types::{NodeId, Revision};
use solder_core::replica::{Event, PeerMessage, Reply};

use super::Core;
use crate::{
    member::engine::event_loop::Failure,
    peer::{MemberList, PeerEvent, PeerTable, PeerUrl, Refusal},
};

/// How long a removed member waits before it exits. etcd waits equally long: ten heartbeats of 100 ms.
const LAST_WORDS: Duration = Duration::from_secs(1);

impl Core {
    pub(super) fn hear_peers(&mut self) -> Result<(), Failure> {
        let mut events = mem::take(&mut self.inbox.peer_events);
        for event in events.drain(..) {
            match event {
                PeerEvent::Received(PeerMessage::Digest { from, of, hash, .. }) => {
                    self.hear_digest(of, from, hash);
                }
                // Responses to requests have already gone to their tasks. Only `UNASKED` replies arrive here.
                PeerEvent::Received(PeerMessage::Reply { from, reply, .. }) => {
                    if let Reply::Roles(cuts) = reply {
                        self.hear_unasked(from, cuts);
                    }
                }
                PeerEvent::Received(message) => match self.turned_away(&message) {
                    Some(answer) => self.outbox.to_peers.push(answer),
                    None => self.feed(Event::Received(message)),
                },
                PeerEvent::Greeted { by, memory } => self.feed(Event::Greeted { by, memory }),
                PeerEvent::Met(id) => {
                    self.peers.gone.remove(&id);
                    self.health.left.take_if(|left| *left == id);
                    self.feed(Event::PeerMet(id));
                }
                PeerEvent::Lost(id) => {
                    self.peers.gone.insert(id);
                    self.feed(Event::PeerLost(id));
                }
                PeerEvent::Refused { by, reason: Refusal::Removed } => self.is_removed_by(by),
                PeerEvent::Refused { by, reason: Refusal::WipedDisk } => return Err(self.is_another(by)),
                // The other refusals are temporary.
                PeerEvent::Refused { .. } => {}
                PeerEvent::Disowned { by, is_led } => self.disowned_by(by, is_led)?,
                PeerEvent::Left(id) => self.record_left(id),
                PeerEvent::FormerPeer { address, has_leader } => self.record_former_peer(address, has_leader),
            }
        }
        self.inbox.peer_events = events;
        Ok(())
    }

    /// Called when a member's table lists this one as removed.
    pub(crate) fn is_removed_by(&mut self, by: NodeId) {
        let me = self.me();
        let why = format!(
            "member {me} was removed from the cluster, as member {by} says: to bring this board back, clear its whole data \
             directory, tls/ in it too, and {}",
            self.way_back()
        );
        self.peers.leaving.get_or_insert_with(|| (Instant::now(), Failure::lasting(why)));
    }

    /// Handles a peer's claim that this board is not the member that it knows under this id.
    ///
    /// This happens when a board founds a cluster alone, others join, and the board then loses its disk and starts with
    /// its original settings. It founds a new cluster with the same ids and does not know the other members. It never
    /// contacts them, so they have to tell it. It must exit before it accepts writes in their cluster's name.
    ///
    /// The claim is not proof, because boards founded with the same settings have the same ids. The sender may have
    /// connected to the wrong address, or may belong to an abandoned cluster from whose snapshot this one was restored.
    /// So a board exits only if it is the sole member and one of these holds:
    ///
    /// - No client has ever written here, so exiting loses nothing.
    /// - The sender has a leader. A majority is then running without this board, and would never see the writes that
    ///   this board accepts.
    ///
    /// A member of a larger cluster trusts only its own peers, which reject it when it connects. The claim gives an
    /// attacker nothing new: without TLS, an attacker can already pose as the leader, and with TLS, the sender needs a
    /// certificate from the cluster's CA.
    fn disowned_by(&mut self, by: NodeId, is_led: bool) -> Result<(), Failure> {
        let is_blank = self.figures.revision <= Revision(1);
        if !self.has_others() && (is_led || is_blank) {
            return Err(self.is_another(by));
        }
        log::warn!(
            "ignoring member {by}: it knows this board's id with other data than this board has. Check that its peer URL for \
             member {} is right, and whether this board was meant to replace that member",
            self.me()
        );
        Ok(())
    }

    fn is_another(&self, by: NodeId) -> Failure {
        let me = self.me();
        Failure::lasting(format!(
            "member {me} has already been bootstrapped, with other data than this board has, as member {by} says: what it voted \
             for is lost with its disk, so it must not come back under its old id; remove it with `solder member remove {me}`, \
             clear its whole data directory, tls/ in it too, and {}",
            self.way_back()
        ))
    }

    /// Advice on how a board without data can rejoin, for error messages.
    pub(super) fn way_back(&self) -> &'static str {
        // A board that was admitted but never reached the others does not know how they authenticate each other.
        let is_new = !self.member_table.knows_others(self.me()) && self.options.goes_by_keys;
        if is_new || self.member_table.goes_by_keys() {
            "start it with a URL that `solder invite` prints (where it is a service, `sudo solder join --fresh` does both)"
        } else {
            "add it with `solder member add` and start it with --initial-cluster-state existing"
        }
    }

    /// Stops a removed member after a delay, so that the client that requested the removal receives its response.
    pub(super) fn leave_in_time(&self) -> Result<(), Failure> {
        match &self.peers.leaving {
            Some((since, why)) if since.elapsed() >= LAST_WORDS => Err(why.clone()),
            _ => Ok(()),
        }
    }

    /// Records that a member was found at a URL other than the one in its row. Returns false if nothing changed.
    pub(crate) fn heard_of(&mut self, id: NodeId, url: PeerUrl) -> bool {
        let is_news = self.member_table.heard_of(id, url);
        self.peers.peer_table_is_old |= is_news;
        is_news
    }

    /// Records the member list on a board that knows no members yet. Returns false if nothing changed.
    pub(crate) fn heard_of_all(&mut self, told: MemberList, url: PeerUrl) -> bool {
        let is_news = self.member_table.heard_of_all(told, url);
        self.peers.peer_table_is_old |= is_news;
        is_news
    }

    /// The table of members for peers, if it has changed since the last call.
    pub(crate) fn peer_table(&mut self) -> Option<PeerTable> {
        mem::take(&mut self.peers.peer_table_is_old).then(|| {
            let mut peer_table = self.member_table.peer_table(self.membership(), self.me(), self.leader());
            for member in &mut peer_table.members {
                member.votes |= self.keyless().contains(&member.id);
                member.is_kept |= self.is_tried(member.id);
            }
            peer_table
        })
    }
}
