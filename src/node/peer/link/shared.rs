//! The state that all connections to all peers share.

use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, BTreeSet},
    io,
    net::TcpStream,
    path::PathBuf,
    rc::Rc,
    sync::Arc,
    time::Instant,
};

use async_io::Async;
use smol::{LocalExecutor, Task, lock::Semaphore};
use solder_base::{
    input::Url,
    types::{ClusterId, EntryId, NodeId, Start, Term},
};
use solder_core::raft::Memory;

use super::{
    Greetings, Peer, PeerEvent, Reception, Totals, connection::Connection, inbox::Inbox, strangers::Strangers,
};
use crate::peer::{
    protocol::{
        Greeting, JOINERS_MAX, LOOKUPS_MAX, Limits, ListedMember, MemberList, Purpose, Refusal, WARN_EVERY,
        greeting_check::{self, Known},
    },
    tls::{Handshaker, Shown, Stream, handshake, verifier},
};

/// This board's identity, peers, inbox and limits, shared by the accept, dial and session tasks.
pub(crate) struct Shared {
    pub(crate) cluster: ClusterId,
    pub(crate) me: NodeId,
    incarnation: u64,
    /// Identifies the current run of this process.
    pub(crate) start: Start,
    /// The last entry of this board's Raft log.
    pub(crate) last: Cell<EntryId>,
    pub(crate) last_candidacy: Cell<Term>,
    /// The first entry of the latest term in which this board has led.
    pub(crate) term_start: Cell<Option<EntryId>>,
    /// The voters, if there are exactly two.
    pub(crate) two_voters: Cell<Option<[NodeId; 2]>>,
    /// This board's storage was rolled back, so it does not vote.
    pub(crate) is_old: Cell<bool>,
    pub(crate) limits: Limits,
    pub(crate) executor: Rc<LocalExecutor<'static>>,
    tls: RefCell<Option<Rc<Handshaker>>>,
    pub(crate) reception: RefCell<Option<Rc<dyn Reception>>>,
    /// Permits for joining boards that are authenticated and waiting for admission.
    pub(crate) joiners: Semaphore,
    pub(crate) inbox: Inbox,
    pub(crate) peers: RefCell<BTreeMap<NodeId, Rc<Peer>>>,
    pub(crate) removed: RefCell<BTreeSet<NodeId>>,
    pub(crate) member_list: RefCell<Vec<ListedMember>>,
    pub(crate) takes_guests: Cell<bool>,
    pub(crate) is_led: Cell<bool>,
    pub(crate) strangers: RefCell<Strangers<Task<()>>>,
    pub(crate) is_stopping: Cell<bool>,
    /// Permits for DNS lookups.
    pub(crate) lookups: Arc<Semaphore>,
    pub(crate) rng: RefCell<fastrand::Rng>,
    pub(crate) totals: RefCell<Totals>,
    next_connection: Cell<u64>,
    warned_at: Cell<Option<Instant>>,
    /// The refusals that were reported, one for each refusing member.
    told: RefCell<BTreeMap<NodeId, Refusal>>,
    /// The last caller that knew this board with a different incarnation, and whether it knew a leader. Prevents
    /// duplicate events.
    disowned: Cell<Option<(NodeId, bool)>>,
}

impl Shared {
    pub(crate) fn new(
        (cluster, me, incarnation, start): (ClusterId, NodeId, u64, Start),
        limits: Limits,
        tls: Option<Handshaker>,
        executor: Rc<LocalExecutor<'static>>,
        rng: fastrand::Rng,
    ) -> Shared {
        Shared {
            cluster,
            me,
            incarnation,
            start,
            last: Cell::default(),
            last_candidacy: Cell::default(),
            term_start: Cell::default(),
            two_voters: Cell::default(),
            is_old: Cell::default(),
            executor,
            tls: RefCell::new(tls.map(Rc::new)),
            reception: RefCell::default(),
            joiners: Semaphore::new(JOINERS_MAX),
            inbox: Inbox::new(limits.inbox_bytes_max),
            peers: RefCell::default(),
            removed: RefCell::default(),
            member_list: RefCell::default(),
            takes_guests: Cell::new(true),
            is_led: Cell::new(false),
            strangers: RefCell::new(Strangers::new(limits.strangers_max)),
            is_stopping: Cell::new(false),
            lookups: Arc::new(Semaphore::new(LOOKUPS_MAX)),
            rng: RefCell::new(rng),
            totals: RefCell::default(),
            next_connection: Cell::new(1),
            warned_at: Cell::new(None),
            told: RefCell::default(),
            disowned: Cell::new(None),
            limits,
        }
    }

    pub(crate) fn greeting(&self, to: NodeId, purpose: Purpose, verdict: Option<Refusal>) -> Greeting {
        let peer = self.peer(to);
        Greeting {
            verdict,
            cluster: self.cluster,
            from: self.me,
            to,
            incarnation: self.incarnation,
            known_as: peer.as_ref().map_or(0, |peer| peer.incarnation.get()),
            is_led: self.is_led.get(),
            start: self.start,
            memory: self.memory_of(to),
            ..Greeting::anonymous(purpose, self.limits.frame_bytes_max)
        }
    }

    /// Returns what this board remembers about member `id`, together with its own Raft state.
    pub(super) fn memory_of(&self, id: NodeId) -> Memory {
        Memory {
            last: self.last.get(),
            last_candidacy: self.last_candidacy.get(),
            is_of_two: self.two_voters.get().is_some_and(|voters| voters.contains(&id)),
            is_old: self.is_old.get(),
            relays: true,
            ..self.peer(id).map_or(Memory::NONE, |peer| peer.memory.get())
        }
    }

    /// Decides whether to accept a caller. Returns the reason for rejecting it, or `None` to accept it.
    pub(crate) fn judge(&self, theirs: &Greeting, stream: &Stream) -> Option<Refusal> {
        let peers = self.peers.borrow();
        let peer = peers.get(&theirs.from);
        let known = Known {
            is_member: peer.is_some(),
            incarnation: peer.map_or(0, |peer| peer.incarnation.get()),
            is_key: self.is_key_of(theirs.from, stream),
            is_certified: self.is_certified(stream),
            removed: &self.removed.borrow(),
            takes_guests: self.takes_guests.get(),
            has_room_for_guests: peers.values().filter(|peer| peer.is_guest.get()).count()
                < self.limits.guests_max,
        };
        greeting_check::of_caller(&self.greeting(theirs.from, theirs.purpose, None), theirs, &known)
    }

    /// Authorizes a request for a certificate or for the CA key. The member must have presented the key that the member
    /// table lists for it. Only voters get the CA key.
    pub(crate) fn judge_member(&self, theirs: &Greeting, stream: &Stream, has_ca: bool) -> Option<Refusal> {
        let listed = self.peer(theirs.from).filter(|peer| !peer.is_guest.get());
        match (self.judge(theirs, stream), listed) {
            (Some(refusal), _) => Some(refusal),
            (None, None) => Some(Refusal::NotMember),
            (None, Some(peer)) if !peer.has_key() => Some(Refusal::WrongKey),
            (None, Some(peer)) if theirs.purpose == Purpose::CaKey && !peer.votes.get() => {
                Some(Refusal::NotVoter)
            }
            (None, Some(_)) => (!has_ca).then_some(Refusal::NoCa),
        }
    }

    /// Whether the stream presented the key that the member table lists for `id`. If no key is listed and boards are
    /// identified by keys, the certificate must have been issued for `id`.
    pub(super) fn is_key_of(&self, id: NodeId, stream: &Stream) -> bool {
        match self.peer(id).filter(|peer| !peer.is_guest.get() && peer.has_key()) {
            Some(member) => member.is_key(stream.shown()),
            None => self.board().is_none() || stream.is_of(id),
        }
    }

    /// Whether the stream is authenticated as member `id`, as far as this board can check.
    pub(crate) fn is_word_of(&self, id: NodeId, stream: &Stream) -> bool {
        self.is_certified(stream) && self.is_key_of(id, stream)
    }

    /// Whether the stream presented a certificate or needs none. If boards are identified by keys, a connection without
    /// a certificate may only join.
    pub(crate) fn is_certified(&self, stream: &Stream) -> bool {
        stream.shown().is_some() || self.board().is_none()
    }

    /// Returns the directory of this board's keys, if it uses `Tls::Board`.
    pub(crate) fn board(&self) -> Option<PathBuf> {
        self.tls.borrow().as_ref().and_then(|tls| tls.board.clone())
    }

    /// Replaces the TLS configuration for new connections. Existing connections are not affected.
    pub(crate) fn set_tls(&self, tls: Option<Handshaker>) {
        *self.tls.borrow_mut() = tls.map(Rc::new);
    }

    /// The members as this board knows them.
    pub(crate) fn member_list(&self) -> MemberList {
        let (members, removed) = (self.member_list.borrow().clone(), self.removed.borrow().clone());
        MemberList { cluster: self.cluster, member: self.me, members, removed }
    }

    pub(crate) fn peer(&self, id: NodeId) -> Option<Rc<Peer>> {
        self.peers.borrow().get(&id).cloned()
    }

    /// The member that has this key in the member table.
    pub(super) fn member_with(&self, shown: Option<&Shown>) -> Option<NodeId> {
        self.peers.borrow().values().find(|peer| peer.has_key() && peer.is_key(shown)).map(|peer| peer.id)
    }

    /// Returns the peer with this ID. Call it only after accepting the peer's greeting. An unknown ID is added as a
    /// guest, which exists only while it is connected.
    pub(crate) fn welcome(&self, id: NodeId) -> Rc<Peer> {
        let mut peers = self.peers.borrow_mut();
        let guest = || {
            let peer = Peer::new(id, self.me, self.limits.queue_bytes_max);
            peer.is_guest.set(true);
            Rc::new(peer)
        };
        peers.entry(id).or_insert_with(guest).clone()
    }

    /// Whether `peer` is still the entry for its ID. It may have been removed or replaced while a session was running.
    pub(super) fn is_current(&self, peer: &Rc<Peer>) -> bool {
        self.peer(peer.id).is_some_and(|current| Rc::ptr_eq(&current, peer))
    }

    /// Removes a guest that has disconnected.
    pub(crate) fn forget(&self, peer: &Rc<Peer>) {
        if self.is_current(peer) && peer.is_guest.get() && peer.connections().is_empty() {
            self.peers.borrow_mut().remove(&peer.id);
        }
    }

    pub(crate) fn connection(
        &self,
        is_dialled: bool,
        greetings: &Greetings,
        shown: Option<Shown>,
    ) -> Rc<Connection> {
        let number = self.next_connection.replace(self.next_connection.get() + 1);
        Rc::new(Connection::new(number, is_dialled, greetings, shown))
    }

    /// Handles a member's rejection of this board. Each non-transient reason is reported to the engine once.
    pub(super) fn refused_by(&self, by: NodeId, reason: Refusal) {
        let lasts = !matches!(reason, Refusal::Busy | Refusal::WrongMember | Refusal::Unknown(_));
        if lasts && self.told.borrow_mut().insert(by, reason) != Some(reason) {
            self.inbox.push(PeerEvent::Refused { by, reason }, 0);
        }
    }

    /// Reports that a caller knows this board's ID with a different incarnation. The caller need not be a member and
    /// may repeat this on every connection, so it is reported only once.
    pub(crate) fn disowned_by(&self, theirs: &Greeting) {
        let said = Some((theirs.from, theirs.is_led));
        if self.disowned.replace(said) != said {
            self.inbox.push(PeerEvent::Disowned { by: theirs.from, is_led: theirs.is_led }, 0);
        }
    }

    /// Called when a member accepts a connection, so that its next rejection is reported again.
    pub(super) fn welcomed_by(&self, by: NodeId) {
        self.told.borrow_mut().remove(&by);
    }

    /// Logs a rate-limited warning, for events that any host can trigger repeatedly.
    pub(crate) fn warn(&self, text: &str) {
        if self.warned_at.get().is_some_and(|at| at.elapsed() < WARN_EVERY) {
            log::debug!("{text}");
        } else {
            self.warned_at.set(Some(Instant::now()));
            log::warn!("{text}");
        }
    }

    pub(crate) async fn accept_tls(&self, socket: Async<TcpStream>) -> io::Result<Stream> {
        let tls = self.tls.borrow().clone().ok_or_else(handshake::no_tls)?;
        tls.accept(socket).await
    }

    /// Connects without a certificate, and accepts any CA. The caller must check the key.
    pub(super) async fn connect_unverified(&self, socket: Async<TcpStream>) -> io::Result<Stream> {
        let tls = self.tls.borrow().clone().ok_or_else(handshake::no_tls)?;
        tls.thread.connect(socket, verifier::of_newcomer(None).into()).await
    }

    pub(crate) async fn connect(&self, socket: Async<TcpStream>, url: &Url) -> io::Result<Stream> {
        let tls = self.tls.borrow().clone();
        handshake::secure(tls.as_deref(), socket, url).await
    }
}
