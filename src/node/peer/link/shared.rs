//! The state that all connections to all peers share.

use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, BTreeSet},
    fmt, io,
    net::TcpStream,
    path::PathBuf,
    rc::Rc,
    sync::Arc,
    time::Instant,
};

use async_io::Async;
use futures_lite::io::AsyncReadExt;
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
        BadGreeting, FRAME_HEADER_BYTES, Frame, GREETING_BYTES_MAX, GREETING_HEAD_BYTES, Greeting,
        JOINERS_MAX, LOOKUPS_MAX, Limits, ListedMember, MEMBER_LIST_BYTES_MAX, MemberList, Purpose, Refusal,
        VERSIONS, WARN_EVERY,
        greeting_check::{self, Known},
    },
    tls::{Handshaker, Shown, Stream, handshake, stream::send, verifier},
};

/// This board's identity, peers, inbox and limits, shared by the accept, dial and session tasks.
pub(crate) struct Shared {
    pub(crate) cluster: ClusterId,
    pub(crate) me: NodeId,
    incarnation: u64,
    pub(crate) start: Start,
    /// The last entry of this board's Raft log.
    pub(crate) last: Cell<EntryId>,
    pub(crate) last_candidacy: Cell<Term>,
    /// The first entry of the latest term in which this board has led.
    pub(crate) term_start: Cell<Option<EntryId>>,
    pub(crate) two_voters: Cell<Option<[NodeId; 2]>>,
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
            ..nobody(purpose, self.limits.frame_bytes_max)
        }
    }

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
        let listed = self.peer(id).filter(|peer| !peer.is_guest.get() && peer.has_key());
        match listed {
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
        let peers = self.peers.borrow();
        peers.values().find(|peer| peer.has_key() && peer.is_key(shown)).map(|peer| peer.id)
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

    /// Removes a guest that has disconnected.
    pub(crate) fn forget(&self, peer: &Rc<Peer>) {
        let is_known = self.peer(peer.id).is_some_and(|known| Rc::ptr_eq(&known, peer));
        if is_known && peer.is_guest.get() && peer.connections().is_empty() {
            self.peers.borrow_mut().remove(&peer.id);
        }
    }

    pub(crate) fn connection(
        &self,
        is_dialled: bool,
        greetings: &Greetings,
        shown: Option<Shown>,
    ) -> Rc<Connection> {
        let number = self.next_connection.get();
        self.next_connection.set(number + 1);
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

    pub(super) fn welcomed_by(&self, by: NodeId) {
        self.told.borrow_mut().remove(&by);
    }

    /// Logs a rate-limited warning, for events that any host can trigger repeatedly.
    pub(crate) fn warn(&self, text: &str) {
        let is_quiet = self.warned_at.get().is_some_and(|at| at.elapsed() < WARN_EVERY);
        if is_quiet {
            log::debug!("{text}");
        } else {
            self.warned_at.set(Some(Instant::now()));
            log::warn!("{text}");
        }
    }

    pub(crate) async fn accept_tls(&self, socket: Async<TcpStream>) -> io::Result<Stream> {
        let tls = self.tls.borrow().clone().ok_or_else(handshake::no_tls)?;
        Ok(Stream::Tls(Box::new(tls.accept(socket).await?)))
    }

    /// Connects without a certificate, and accepts any CA. The caller must check the key.
    pub(super) async fn connect_unverified(&self, socket: Async<TcpStream>) -> io::Result<Stream> {
        let tls = self.tls.borrow().clone().ok_or_else(handshake::no_tls)?;
        Ok(Stream::Tls(Box::new(tls.thread.connect(socket, verifier::of_newcomer(None).into()).await?)))
    }

    pub(crate) async fn connect(&self, socket: Async<TcpStream>, url: &Url) -> io::Result<Stream> {
        let tls = self.tls.borrow().clone();
        handshake::secure(tls.as_deref(), socket, url).await
    }
}

pub(crate) async fn read_greeting(stream: &mut Stream) -> io::Result<Greeting> {
    let bad = |error: BadGreeting| io::Error::new(io::ErrorKind::InvalidData, error.to_string());
    let mut bytes = [0; GREETING_BYTES_MAX];
    stream.read_exact(&mut bytes[..GREETING_HEAD_BYTES]).await?;
    let length = Greeting::length(&bytes).map_err(bad)?;
    stream.read_exact(&mut bytes[GREETING_HEAD_BYTES..length]).await?;
    Greeting::decode(&bytes[..length]).map_err(bad)
}

pub(crate) async fn write_greeting(stream: &mut Stream, greeting: &Greeting) -> io::Result<()> {
    send(stream, &greeting.encode()).await
}

/// Reads exactly one frame, without reading ahead.
pub(crate) async fn read_frame(stream: &mut Stream, bytes_max: u32) -> io::Result<Frame> {
    let bad = |what: &dyn fmt::Display| io::Error::other(format!("its answer cannot be read: {what}"));
    let mut bytes = vec![0; FRAME_HEADER_BYTES];
    stream.read_exact(&mut bytes).await?;
    let length = Frame::length(&bytes, bytes_max).map_err(|error| bad(&error))?;
    bytes.resize(length.unwrap_or(FRAME_HEADER_BYTES), 0);
    stream.read_exact(&mut bytes[FRAME_HEADER_BYTES..]).await?;
    match Frame::decode(&bytes, bytes_max) {
        Ok(Some((frame, _))) => Ok(frame),
        Ok(None) => Err(bad(&"it is shorter than it says")),
        Err(error) => Err(bad(&error)),
    }
}

pub(crate) async fn write_frame(stream: &mut Stream, frame: &Frame, bytes_max: u32) -> io::Result<()> {
    let mut bytes = Vec::new();
    frame.encode(&mut bytes, bytes_max).map_err(|error| io::Error::other(error.to_string()))?;
    send(stream, &bytes).await
}

/// Exchanges greetings as a non-member. Returns the other side's greeting, or its reason for rejecting.
pub(crate) async fn greet_as_nobody(
    stream: &mut Stream,
    purpose: Purpose,
) -> io::Result<Result<Greeting, String>> {
    let mine = nobody(purpose, MEMBER_LIST_BYTES_MAX);
    write_greeting(stream, &mine).await?;
    let theirs = read_greeting(stream).await.map_err(|error| match error.kind() {
        io::ErrorKind::UnexpectedEof => {
            io::Error::other("the connection was closed without an answer: is its build older than this?")
        }
        _ => error,
    })?;
    let refusal = greeting_check::of_asking(&mine, &theirs);
    Ok(refusal.map_or(Ok(theirs), |reason| Err(reason.explain(&mine, &theirs))))
}

/// Returns the greeting of a non-member, with all IDs set to 0.
pub(crate) fn nobody(purpose: Purpose, frame_bytes_max: u32) -> Greeting {
    Greeting {
        lowest: *VERSIONS.start(),
        highest: *VERSIONS.end(),
        purpose,
        verdict: None,
        cluster: ClusterId(0),
        from: NodeId(0),
        to: NodeId(0),
        frame_bytes_max,
        incarnation: 0,
        known_as: 0,
        is_led: false,
        reports_conditions: true,
        start: Start::NONE,
        memory: Memory::NONE,
    }
}
