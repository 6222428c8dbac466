//! Authenticates the board at the other end of a connection, and decides what it may do.
//!
//! These methods compare the board's certificate and its [`Greeting`] with the member table, which
//! may also accept [guests](crate::PeerTable::accepts_guests).
//!
//! Boards are *identified by keys* if they create their own keys (`key_dir` is set) and use no
//! configured certificate files. The member table then lists the hash of each member's key.

use std::rc::Rc;

use solder_base::types::NodeId;

use super::{Peer, Shared};
use crate::protocol::greeting_check::{self, CallerInfo};
use crate::protocol::{Greeting, PeerRejection, Purpose};
use crate::tls::PeerStream;

impl Shared {
    /// Decides whether to accept a caller. Returns the reason for rejecting it, or `None` to accept
    /// it.
    pub(crate) fn check_caller(
        &self,
        theirs: &Greeting,
        stream: &PeerStream,
    ) -> Option<PeerRejection> {
        let peers = self.peers.borrow();
        let peer = peers.get(&theirs.from);
        let guests = peers.values().filter(|peer| peer.is_guest.get()).count();
        let caller = CallerInfo {
            is_known: peer.is_some(),
            incarnation: peer.map_or(0, |peer| peer.incarnation.get()),
            key_matches: self.key_matches(theirs.from, stream),
            has_certificate: self.has_certificate(stream),
            removed: &self.table.removed.borrow(),
            accepts_guests: self.table.accepts_guests.get(),
            has_guest_slot: guests < self.limits.guests_max,
        };

        let ours = self.greeting(theirs.from, theirs.purpose, None);
        greeting_check::check_incoming(&ours, theirs, &caller)
    }

    /// Authorizes a request for a certificate or for the CA key. The member must have presented the
    /// key that the member table lists for it. Only voters get the CA key. Returns the reason for a
    /// rejection, or `None` to allow the request. `has_ca_key` says whether this board holds the CA
    /// key.
    pub(crate) fn authorize_ca_request(
        &self,
        theirs: &Greeting,
        stream: &PeerStream,
        has_ca_key: bool,
    ) -> Option<PeerRejection> {
        if let Some(refusal) = self.check_caller(theirs, stream) {
            return Some(refusal);
        }
        let Some(member) = self.listed_member(theirs.from) else {
            return Some(PeerRejection::NotMember);
        };

        if !member.has_key() {
            Some(PeerRejection::WrongKey)
        } else if theirs.purpose == Purpose::CaKey && !member.is_voter.get() {
            Some(PeerRejection::NotVoter)
        } else if !has_ca_key {
            Some(PeerRejection::NoCaKey)
        } else {
            None
        }
    }

    /// Returns the member whose lost certificate a caller without a certificate is asking for. The
    /// caller is not authenticated.
    pub(crate) fn member_to_recertify(
        &self,
        theirs: &Greeting,
        stream: &PeerStream,
    ) -> Option<Rc<Peer>> {
        let is_anonymous = stream.is_tls() && !self.has_certificate(stream);
        let is_for_this_board = theirs.cluster == self.local.cluster && theirs.to == self.local.id;
        let is_removed = self.table.removed.borrow().contains(&theirs.from);
        if !is_anonymous || !is_for_this_board || is_removed {
            return None;
        }
        self.listed_member(theirs.from).filter(|member| member.has_key())
    }

    /// Whether the stream presented the key that the member table lists for `id`. If no key is
    /// listed and boards are identified by keys, the certificate must have been issued for `id`.
    /// After a theft, that is not enough for a listed member.
    pub(super) fn key_matches(&self, id: NodeId, stream: &PeerStream) -> bool {
        match self.listed_member(id) {
            Some(member) if member.has_key() => member.key_matches(stream.peer_keys()),
            Some(_) if self.is_ca_key_stolen() => false,
            _ => self.key_dir().is_none() || stream.has_certificate_for(id),
        }
    }

    /// Whether the stream is authenticated as member `id`, as far as this board can check.
    pub(crate) fn is_authenticated_as(&self, id: NodeId, stream: &PeerStream) -> bool {
        self.has_certificate(stream) && self.key_matches(id, stream) && !self.needs_guest_proof(id)
    }

    /// Whether a thief may have the CA key, and so a certificate for any ID.
    pub(crate) fn is_ca_key_stolen(&self) -> bool {
        !self.table.guest_secrets.borrow().is_empty()
    }

    /// Whether a caller with this ID is authenticated only by a `guest_proof`.
    pub(crate) fn needs_guest_proof(&self, id: NodeId) -> bool {
        self.is_ca_key_stolen() && self.listed_member(id).is_none()
    }

    /// Whether the stream presented a certificate or needs none. If boards are identified by keys,
    /// a connection without a certificate may only join, or replace a lost certificate.
    pub(crate) fn has_certificate(&self, stream: &PeerStream) -> bool {
        stream.peer_keys().is_some() || self.key_dir().is_none()
    }

    pub(crate) fn has_removed(&self, id: NodeId) -> bool {
        self.table.removed.borrow().contains(&id)
    }

    /// Returns the peer with this ID, unless it is a guest.
    fn listed_member(&self, id: NodeId) -> Option<Rc<Peer>> {
        self.peer(id).filter(|peer| !peer.is_guest.get())
    }
}
