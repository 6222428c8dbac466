//! Events from peers, and the table of members that peers are given.

use std::{
    mem,
    time::{Duration, Instant},
};

use crate::{
    peer::{MemberList, PeerEvent, PeerTable, PeerUrl, Refusal},
    replica::{Event, PeerMessage, Reply},
    types::{NodeId, Revision},
};

use super::Core;
use crate::member::engine::event_loop::Failure;

/// As long as etcd waits: ten times its heartbeat of 100 ms.
const LAST_WORDS: Duration = Duration::from_secs(1);

impl Core {
    pub(super) fn hear_peers(&mut self) -> Result<(), Failure> {
        let mut events = mem::take(&mut self.inbox.peer_events);
        for event in events.drain(..) {
            match event {
                PeerEvent::Received(PeerMessage::Digest { from, of, hash, .. }) => {
                    self.hear_digest(of, from, hash);
                }
                // All other replies have gone to the tasks that wait for them.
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
                    self.gone.remove(&id);
                    self.health.left.take_if(|left| *left == id);
                    self.feed(Event::PeerMet(id));
                }
                PeerEvent::Lost(id) => {
                    self.gone.insert(id);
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
    pub(in crate::member) fn is_removed_by(&mut self, by: NodeId) {
        let me = self.me();
        let why = format!(
            "member {me} was removed from the cluster, as member {by} says: to bring this board back, clear its whole data \
             directory, tls/ in it too, and {}",
            self.way_back()
        );
        self.leaving.get_or_insert_with(|| (Instant::now(), Failure::lasting(why)));
    }

    /// Handles a member that does not accept this board as one of its cluster. It happens when a board founded its cluster
    /// alone, others joined, it lost its disk, and it is started as at first: it founds a cluster with the same ids anew, and
    /// does not know the others. Since it asks no other board, they have to tell it, and it must end before it accepts writes
    /// in the name of their cluster.
    ///
    /// But such a message is no proof. Boards founded with the same settings have the same ids, so the sender may have
    /// connected to the wrong address, or belong to a cluster that was given up for this one, which was made from its snapshot.
    /// So only a board that is alone believes it, and only if
    /// - no client has ever written here: nothing is lost by ending;
    /// - or the sender knows a leader: then a majority goes on without this board, and what this board accepts would be lost to
    ///   it.
    ///
    /// A member of a cluster of several believes only its own members, which refuse it when it connects. (Without TLS an
    /// attacker can do worse, such as pose as a leader. With TLS the sender has a certificate of the cluster's CA.)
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

    /// How a board without data can join.
    pub(super) fn way_back(&self) -> &'static str {
        // A board that was admitted and never had contact with the others does not know how they trust each other.
        let is_new = !self.member_table.knows_others(self.me()) && self.options.goes_by_keys;
        if is_new || self.member_table.goes_by_keys() {
            "start it with a URL that `solder invite` prints (where it is a service, `sudo solder join --fresh` does both)"
        } else {
            "add it with `solder member add` and start it with --initial-cluster-state existing"
        }
    }

    /// Ends a removed member, but only after the client that asked for the removal has its answer.
    pub(super) fn leave_in_time(&self) -> Result<(), Failure> {
        match &self.leaving {
            Some((since, why)) if since.elapsed() >= LAST_WORDS => Err(why.clone()),
            _ => Ok(()),
        }
    }

    /// Records that a member was found at another URL than its row has. False: that was known.
    pub(in crate::member) fn heard_of(&mut self, id: NodeId, url: PeerUrl) -> bool {
        let is_news = self.member_table.heard_of(id, url);
        self.peer_table_is_old |= is_news;
        is_news
    }

    /// Records all members, for a board that knows none yet. False: they were known.
    pub(in crate::member) fn heard_of_all(&mut self, told: MemberList, url: PeerUrl) -> bool {
        let is_news = self.member_table.heard_of_all(told, url);
        self.peer_table_is_old |= is_news;
        is_news
    }

    /// The table of members for peers, if it has changed since the last call.
    pub(in crate::member) fn peer_table(&mut self) -> Option<PeerTable> {
        mem::take(&mut self.peer_table_is_old).then(|| {
            let mut peer_table = self.member_table.peer_table(self.membership(), self.me(), self.leader());
            for member in &mut peer_table.members {
                member.votes |= self.keyless().contains(&member.id);
                member.is_kept |= self.is_tried(member.id);
            }
            peer_table
        })
    }
}
