//! The state that all connections to all peers share.
//!
//! It also builds this board's greetings, authorizes callers, and reports rejections to the engine
//! without duplicates.
//!
//! - The *greeting* is the first message that each side of a connection sends.
//! - An *incarnation* is the random ID of a board's data directory, so it changes if the disk is
//!   wiped.
//! - A *guest* is a caller from this cluster that this board's member table does not list, such as
//!   a new leader that it has not learned of yet.
//! - Boards are *identified by keys* if they create their own keys (`key_dir` is set) and use no
//!   configured certificate files. The member table then lists the hash of each member's key.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::TcpStream;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Instant;

use async_io::Async;
use smol::lock::Semaphore;
use smol::{LocalExecutor, Task};
use solder_base::input::Url;
use solder_base::logging::RateLimit;
use solder_base::types::{ClusterId, EntryId, NodeId, ProcessStart, Term};
use solder_core::raft::PeerMemory;

use super::inbox::PeerInbox;
use super::pending::PendingConnections;
use super::{AcceptMetrics, JoinHandler, Peer, PeerEvent};
use crate::peer::protocol::greeting_check::{self, CallerInfo};
use crate::peer::protocol::{
    Greeting, JOINERS_MAX, LOOKUPS_MAX, Limits, ListedMember, MemberList, PeerRejection, Purpose,
    WARN_INTERVAL,
};
use crate::peer::tls::{Handshaker, PeerStream, PresentedKeys, handshake, verifier};

/// This board's identity, peers, inbox and limits, shared by the accept, dial and session tasks.
pub(crate) struct Shared {
    pub(crate) local: LocalMember,
    pub(crate) raft: RaftStatus,
    pub(crate) limits: Limits,
    pub(crate) executor: Rc<LocalExecutor<'static>>,
    tls: RefCell<Option<Rc<Handshaker>>>,
    pub(crate) incoming: Incoming,
    pub(crate) inbox: PeerInbox,
    pub(crate) peers: RefCell<BTreeMap<NodeId, Rc<Peer>>>,
    pub(crate) table: TableState,
    pub(crate) is_stopping: Cell<bool>,
    /// Permits for DNS lookups.
    pub(crate) lookups: Arc<Semaphore>,
    pub(crate) rng: RefCell<fastrand::Rng>,
    pub(super) next_connection: Cell<u64>,
    warnings: RefCell<RateLimit>,
    reported: Reported,
}

/// This board's identity.
pub(crate) struct LocalMember {
    pub(crate) cluster: ClusterId,
    pub(crate) id: NodeId,
    pub(crate) incarnation: u64,
    /// See `Options::former_incarnations`.
    pub(crate) former_incarnations: BTreeSet<u64>,
    /// Identifies the current run of this process.
    pub(crate) start: ProcessStart,
}

/// The Raft state that this board reports to its peers.
#[derive(Default)]
pub(crate) struct RaftStatus {
    /// The last entry of this board's Raft log.
    pub(crate) last_entry: Cell<EntryId>,
    pub(crate) last_candidacy: Cell<Term>,
    /// The first entry of the latest term in which this board has led.
    pub(crate) term_start: Cell<Option<EntryId>>,
    /// The voters, if there are exactly two.
    pub(crate) two_voters: Cell<Option<[NodeId; 2]>>,
    /// This board's storage was rolled back, so it does not vote.
    pub(crate) is_rolled_back: Cell<bool>,
}

/// The state of incoming connections other than members' sessions.
pub(crate) struct Incoming {
    pub(crate) join_handler: RefCell<Option<Rc<dyn JoinHandler>>>,
    /// Permits for joining boards that are authenticated and waiting for admission.
    pub(crate) join_permits: Semaphore,
    /// The tasks of accepted connections that have not identified themselves yet.
    pub(crate) pending: RefCell<PendingConnections<Task<()>>>,
    pub(crate) metrics: RefCell<AcceptMetrics>,
}

/// The parts of the latest `PeerTable` that belong to no single peer.
#[derive(Default)]
pub(crate) struct TableState {
    pub(crate) removed: RefCell<BTreeSet<NodeId>>,
    pub(crate) member_list: RefCell<Vec<ListedMember>>,
    pub(crate) accepts_guests: Cell<bool>,
    pub(crate) has_leader: Cell<bool>,
}

/// What the engine has already been told.
#[derive(Default)]
struct Reported {
    /// The refusals that were reported, one for each refusing member.
    rejections: RefCell<BTreeMap<NodeId, PeerRejection>>,
    /// The last caller that knew this board with a different incarnation, and whether it knew a
    /// leader. Prevents duplicate events.
    mismatch: Cell<Option<(NodeId, bool)>>,
}

impl Shared {
    pub(crate) fn new(
        local: LocalMember,
        limits: Limits,
        tls: Option<Handshaker>,
        executor: Rc<LocalExecutor<'static>>,
        rng: fastrand::Rng,
    ) -> Shared {
        Shared {
            local,
            raft: RaftStatus::default(),
            executor,
            tls: RefCell::new(tls.map(Rc::new)),
            incoming: Incoming {
                join_handler: RefCell::default(),
                join_permits: Semaphore::new(JOINERS_MAX),
                pending: RefCell::new(PendingConnections::new(limits.pending_max)),
                metrics: RefCell::default(),
            },
            inbox: PeerInbox::new(limits.inbox_bytes_max),
            peers: RefCell::default(),
            table: TableState { accepts_guests: Cell::new(true), ..TableState::default() },
            is_stopping: Cell::new(false),
            lookups: Arc::new(Semaphore::new(LOOKUPS_MAX)),
            rng: RefCell::new(rng),
            next_connection: Cell::new(1),
            warnings: RefCell::new(RateLimit::every(WARN_INTERVAL)),
            reported: Reported::default(),
            limits,
        }
    }

    pub(crate) fn greeting(
        &self,
        to: NodeId,
        purpose: Purpose,
        refusal: Option<PeerRejection>,
    ) -> Greeting {
        let peer = self.peer(to);
        Greeting {
            refusal,
            cluster: self.local.cluster,
            from: self.local.id,
            to,
            incarnation: self.local.incarnation,
            your_incarnation: peer.as_ref().map_or(0, |peer| peer.incarnation.get()),
            has_leader: self.table.has_leader.get(),
            start: self.local.start,
            memory: self.memory_of(to),
            ..Greeting::anonymous(purpose, self.limits.frame_bytes_max)
        }
    }

    /// Returns what this board remembers about member `id`, together with its own Raft state.
    pub(super) fn memory_of(&self, id: NodeId) -> PeerMemory {
        PeerMemory {
            last: self.raft.last_entry.get(),
            last_candidacy: self.raft.last_candidacy.get(),
            is_one_of_two: self.raft.two_voters.get().is_some_and(|voters| voters.contains(&id)),
            is_rolled_back: self.raft.is_rolled_back.get(),
            relays: true,
            ..self.peer(id).map_or(PeerMemory::NONE, |peer| peer.memory.get())
        }
    }

    /// Decides whether to accept a caller. Returns the reason for rejecting it, or `None` to accept
    /// it.
    pub(crate) fn check_caller(
        &self,
        theirs: &Greeting,
        stream: &PeerStream,
    ) -> Option<PeerRejection> {
        let peers = self.peers.borrow();
        let peer = peers.get(&theirs.from);
        let caller = CallerInfo {
            is_member: peer.is_some(),
            incarnation: peer.map_or(0, |peer| peer.incarnation.get()),
            key_matches: self.key_matches(theirs.from, stream),
            has_certificate: self.has_certificate(stream),
            removed: &self.table.removed.borrow(),
            accepts_guests: self.table.accepts_guests.get(),
            has_guest_slot: peers.values().filter(|peer| peer.is_guest.get()).count()
                < self.limits.guests_max,
        };
        greeting_check::check_incoming(
            &self.greeting(theirs.from, theirs.purpose, None),
            theirs,
            &caller,
        )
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
        let listed = self.peer(theirs.from).filter(|peer| !peer.is_guest.get());
        match (self.check_caller(theirs, stream), listed) {
            (Some(refusal), _) => Some(refusal),
            (None, None) => Some(PeerRejection::NotMember),
            (None, Some(peer)) if !peer.has_key() => Some(PeerRejection::WrongKey),
            (None, Some(peer)) if theirs.purpose == Purpose::CaKey && !peer.is_voter.get() => {
                Some(PeerRejection::NotVoter)
            }
            (None, Some(_)) => (!has_ca_key).then_some(PeerRejection::NoCaKey),
        }
    }

    /// Whether the stream presented the key that the member table lists for `id`. If no key is
    /// listed and boards are identified by keys, the certificate must have been issued for `id`.
    pub(super) fn key_matches(&self, id: NodeId, stream: &PeerStream) -> bool {
        match self.peer(id).filter(|peer| !peer.is_guest.get() && peer.has_key()) {
            Some(member) => member.key_matches(stream.peer_keys()),
            None => self.key_dir().is_none() || stream.has_certificate_for(id),
        }
    }

    /// Whether the stream is authenticated as member `id`, as far as this board can check.
    pub(crate) fn is_authenticated_as(&self, id: NodeId, stream: &PeerStream) -> bool {
        self.has_certificate(stream) && self.key_matches(id, stream)
    }

    /// Whether the stream presented a certificate or needs none. If boards are identified by keys,
    /// a connection without a certificate may only join.
    pub(crate) fn has_certificate(&self, stream: &PeerStream) -> bool {
        stream.peer_keys().is_some() || self.key_dir().is_none()
    }

    /// Returns the directory of this board's keys, if it uses `Tls::Board`.
    pub(crate) fn key_dir(&self) -> Option<PathBuf> {
        self.tls.borrow().as_ref().and_then(|tls| tls.key_dir.clone())
    }

    /// Replaces the TLS configuration for new connections. Existing connections are not affected.
    pub(crate) fn set_tls(&self, tls: Option<Handshaker>) {
        *self.tls.borrow_mut() = tls.map(Rc::new);
    }

    /// The members as this board knows them.
    pub(crate) fn member_list(&self) -> MemberList {
        let (members, removed) =
            (self.table.member_list.borrow().clone(), self.table.removed.borrow().clone());
        MemberList { cluster: self.local.cluster, member: self.local.id, members, removed }
    }

    pub(crate) fn peer(&self, id: NodeId) -> Option<Rc<Peer>> {
        self.peers.borrow().get(&id).cloned()
    }

    /// The member that has this key in the member table.
    pub(super) fn member_with_key(&self, presented: Option<&PresentedKeys>) -> Option<NodeId> {
        let peers = self.peers.borrow();
        peers
            .values()
            .find(|peer| peer.has_key() && peer.key_matches(presented))
            .map(|peer| peer.id)
    }

    /// Returns the peer with this ID. Call it only after accepting the peer's greeting. An unknown
    /// ID is added as a guest, which exists only while it is connected.
    pub(crate) fn get_or_add_peer(&self, id: NodeId) -> Rc<Peer> {
        let mut peers = self.peers.borrow_mut();
        let guest = || {
            let peer = Peer::new(id, self.local.id, self.limits.queue_bytes_max);
            peer.is_guest.set(true);
            Rc::new(peer)
        };
        peers.entry(id).or_insert_with(guest).clone()
    }

    /// Whether `peer` is still the entry for its ID. It may have been removed or replaced while a
    /// session was running.
    pub(super) fn is_current(&self, peer: &Rc<Peer>) -> bool {
        self.peer(peer.id).is_some_and(|current| Rc::ptr_eq(&current, peer))
    }

    /// Removes a guest that has disconnected.
    pub(crate) fn remove_idle_guest(&self, peer: &Rc<Peer>) {
        if self.is_current(peer) && peer.is_guest.get() && peer.connections().is_empty() {
            self.peers.borrow_mut().remove(&peer.id);
        }
    }

    /// Handles a member's rejection of this board. Each non-transient reason is reported to the
    /// engine once.
    pub(super) fn on_rejected(&self, by: NodeId, reason: PeerRejection) {
        let is_permanent = !matches!(
            reason,
            PeerRejection::Busy | PeerRejection::WrongMember | PeerRejection::Unknown(_)
        );
        if is_permanent && self.reported.rejections.borrow_mut().insert(by, reason) != Some(reason)
        {
            self.inbox.push(PeerEvent::Rejected { by, reason }, 0);
        }
    }

    /// Reports that a caller knows this board's ID with a different incarnation. The caller need
    /// not be a member and may repeat this on every connection, so it is reported only once.
    pub(crate) fn on_incarnation_mismatch(&self, theirs: &Greeting) {
        let (by, has_leader) = (theirs.from, theirs.has_leader);
        let report = Some((by, has_leader));
        if self.reported.mismatch.replace(report) != report {
            self.inbox.push(PeerEvent::IncarnationMismatch { by, has_leader }, 0);
        }
    }

    /// Called when a member accepts a connection, so that its next rejection is reported again.
    pub(super) fn on_accepted(&self, by: NodeId) {
        self.reported.rejections.borrow_mut().remove(&by);
    }

    /// Logs a rate-limited warning, for events that any host can trigger repeatedly.
    pub(crate) fn warn_throttled(&self, text: &str) {
        if self.warnings.borrow_mut().try_acquire(Instant::now()).is_some() {
            log::warn!("{text}");
        } else {
            log::debug!("{text}");
        }
    }

    pub(crate) async fn accept_tls(&self, socket: Async<TcpStream>) -> io::Result<PeerStream> {
        let tls = self.tls.borrow().clone().ok_or_else(handshake::missing_tls_error)?;
        tls.accept(socket).await
    }

    /// Connects without a certificate, and accepts any CA. The caller must check the key.
    pub(super) async fn connect_unverified(
        &self,
        socket: Async<TcpStream>,
    ) -> io::Result<PeerStream> {
        let tls = self.tls.borrow().clone().ok_or_else(handshake::missing_tls_error)?;
        tls.thread.connect(socket, verifier::anonymous_client_config(None).into()).await
    }

    pub(crate) async fn connect(
        &self,
        socket: Async<TcpStream>,
        url: &Url,
    ) -> io::Result<PeerStream> {
        let tls = self.tls.borrow().clone();
        handshake::upgrade(tls.as_deref(), socket, url).await
    }
}
