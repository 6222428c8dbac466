//! The state that all connections to all peers share.
//!
//! It also builds this board's greetings, and reports rejections to the engine without duplicates.
//! The methods that authorize callers are in `authorization`.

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
use solder_base::tls::CertificateFilter;
use solder_base::types::{CallTimeouts, ClusterId, EntryId, NodeId, ProcessStart, Term};
use solder_raft::{HistoryReport, PeerMemory};

use super::inbox::PeerInbox;
use super::pending::PendingConnections;
use super::{AcceptMetrics, CredentialSource, GuestSecret, JoinHandler, Peer, PeerEvent, Resolver};
use crate::protocol::{
    Greeting, JOINERS_MAX, Limits, ListedMember, MemberList, PeerRejection, Purpose, WARN_INTERVAL,
};
use crate::tls::{Handshaker, PeerStream, PresentedKeys, handshake, verifier};

/// This board's identity, peers, inbox and limits, shared by the accept, dial and session tasks.
pub(crate) struct Shared {
    pub(crate) local: LocalMember,
    pub(crate) raft: RaftStatus,
    pub(crate) limits: Limits,
    pub(crate) timeouts: Cell<CallTimeouts>,
    pub(crate) executor: Rc<LocalExecutor<'static>>,
    tls: RefCell<Option<Rc<Handshaker>>>,
    pub(crate) incoming: Incoming,
    pub(crate) inbox: PeerInbox,
    pub(crate) peers: RefCell<BTreeMap<NodeId, Rc<Peer>>>,
    pub(crate) table: TableState,
    pub(crate) is_stopping: Cell<bool>,
    /// Permits for DNS lookups.
    pub(crate) resolver: Resolver,
    pub(crate) rng: RefCell<fastrand::Rng>,
    next_connection_id: Cell<u64>,
    warnings: RefCell<RateLimit>,
    reported: Reported,
}

/// This board's identity.
pub(crate) struct LocalMember {
    pub(crate) cluster: ClusterId,
    pub(crate) id: NodeId,
    pub(crate) incarnation: u64,
    /// If this board was restored from a backup, the incarnations of the old cluster's members.
    pub(crate) former_incarnations: BTreeSet<u64>,
    /// See `Options::ancestor_incarnations`.
    pub(crate) ancestor_incarnations: BTreeSet<u64>,
    /// Identifies the current run of this process.
    pub(crate) start: ProcessStart,
}

/// The Raft state that this board reports in its greetings. Peers use it to detect and handle
/// storage that was rolled back.
#[derive(Default)]
pub(crate) struct RaftStatus {
    /// The last entry of this board's Raft log.
    pub(crate) last_entry: Cell<EntryId>,
    /// The highest term in which this board may have been a candidate.
    pub(crate) last_candidacy: Cell<Term>,
    /// This board has not lost power since it last had a leader.
    pub(crate) has_kept_power: Cell<bool>,
    /// The first entry of the latest term in which this board has led.
    pub(crate) term_start: Cell<Option<EntryId>>,
    /// The voters, if there are exactly two.
    pub(crate) two_voters: Cell<Option<[NodeId; 2]>>,
    /// This board's storage was rolled back, so it does not vote.
    pub(crate) is_rolled_back: Cell<bool>,
    /// Follows the greeting, in a frame of its own.
    pub(crate) history: RefCell<HistoryReport>,
}

/// The state of incoming connections other than members' sessions.
pub(crate) struct Incoming {
    pub(crate) join_handler: RefCell<Option<Rc<dyn JoinHandler>>>,
    pub(crate) credential_source: RefCell<Option<Rc<dyn CredentialSource>>>,
    /// Permits for joining boards that are authenticated and waiting for admission.
    pub(crate) join_permits: Semaphore,
    /// The permit to sign for a caller without a certificate. Any host can request that work.
    pub(crate) reissue_permit: Arc<Semaphore>,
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
    pub(crate) guest_secrets: RefCell<Vec<GuestSecret>>,
    pub(crate) has_leader: Cell<bool>,
}

/// The events that the engine has already received, to prevent duplicates.
#[derive(Default)]
struct Reported {
    /// The refusals that were reported, one for each refusing member.
    rejections: RefCell<BTreeMap<NodeId, PeerRejection>>,
    last_mismatch: Cell<Option<Mismatch>>,
}

/// A caller that knew this board with a different incarnation.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Mismatch {
    by: NodeId,
    has_leader: bool,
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
                credential_source: RefCell::default(),
                join_permits: Semaphore::new(JOINERS_MAX),
                reissue_permit: Arc::new(Semaphore::new(1)),
                pending: RefCell::new(PendingConnections::new(limits.pending_max)),
                metrics: RefCell::default(),
            },
            inbox: PeerInbox::new(limits.inbox_bytes_max),
            peers: RefCell::default(),
            // Until the first member table arrives, every caller is a guest.
            table: TableState { accepts_guests: Cell::new(true), ..TableState::default() },
            is_stopping: Cell::new(false),
            resolver: Resolver::new(),
            rng: RefCell::new(rng),
            next_connection_id: Cell::new(1),
            warnings: RefCell::new(RateLimit::every(WARN_INTERVAL)),
            reported: Reported::default(),
            timeouts: Cell::new(limits.timeouts),
            limits,
        }
    }

    /// Allocates a connection ID. Newer connections have higher IDs.
    pub(super) fn next_connection_id(&self) -> u64 {
        let id = self.next_connection_id.get();
        self.next_connection_id.set(id + 1);
        id
    }

    /// Returns this board's greeting for member `to`.
    pub(crate) fn greeting(
        &self,
        to: NodeId,
        purpose: Purpose,
        refusal: Option<PeerRejection>,
    ) -> Greeting {
        let your_incarnation = self.peer(to).map_or(0, |peer| peer.incarnation.get());
        Greeting {
            refusal,
            cluster: self.local.cluster,
            from: self.local.id,
            to,
            incarnation: self.local.incarnation,
            your_incarnation,
            has_leader: self.table.has_leader.get(),
            start: self.local.start,
            memory: self.memory_of(to),
            ..Greeting::anonymous(purpose, self.limits.frame_bytes_max)
        }
    }

    /// Returns what this board remembers about member `id`, together with its own Raft state.
    pub(super) fn memory_of(&self, id: NodeId) -> PeerMemory {
        let remembered = self.peer(id).map_or(PeerMemory::NONE, |peer| peer.memory.get());
        PeerMemory {
            last: self.raft.last_entry.get(),
            last_candidacy: self.raft.last_candidacy.get(),
            has_kept_power: self.raft.has_kept_power.get(),
            is_one_of_two: self.raft.two_voters.get().is_some_and(|voters| voters.contains(&id)),
            is_rolled_back: self.raft.is_rolled_back.get(),
            ..remembered
        }
    }

    /// Returns the directory of the keys that this board has generated. `None` if it uses
    /// configured certificate files, or no TLS.
    pub(crate) fn key_dir(&self) -> Option<PathBuf> {
        self.tls.borrow().as_ref().and_then(|tls| tls.key_dir.clone())
    }

    pub(super) fn certificate_filter(&self) -> CertificateFilter {
        self.tls.borrow().as_ref().map(|tls| tls.filter.clone()).unwrap_or_default()
    }

    /// Replaces the TLS configuration for new connections. Existing connections are not affected.
    pub(crate) fn set_tls(&self, tls: Option<Handshaker>) {
        *self.tls.borrow_mut() = tls.map(Rc::new);
    }

    /// The members as this board knows them.
    pub(crate) fn member_list(&self) -> MemberList {
        MemberList {
            cluster: self.local.cluster,
            member: self.local.id,
            members: self.table.member_list.borrow().clone(),
            removed: self.table.removed.borrow().clone(),
        }
    }

    pub(crate) fn peer(&self, id: NodeId) -> Option<Rc<Peer>> {
        self.peers.borrow().get(&id).cloned()
    }

    /// The member that has this key in the member table.
    pub(crate) fn member_with_key(&self, presented: Option<&PresentedKeys>) -> Option<NodeId> {
        let peers = self.peers.borrow();
        let owner = peers.values().find(|peer| peer.has_key() && peer.key_matches(presented))?;
        Some(owner.id)
    }

    /// Returns the peer with this ID. Call it only after accepting the peer's greeting. An unknown
    /// ID is added as a guest, which exists only while it is connected.
    pub(crate) fn get_or_add_peer(&self, id: NodeId) -> Rc<Peer> {
        let mut peers = self.peers.borrow_mut();
        let peer = peers.entry(id).or_insert_with(|| {
            let guest = Peer::new(id, self.local.id, self.limits.queue_bytes_max);
            guest.is_guest.set(true);
            Rc::new(guest)
        });
        peer.clone()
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
        let is_transient = matches!(
            reason,
            PeerRejection::Busy | PeerRejection::WrongMember | PeerRejection::Unknown(_)
        );
        if is_transient {
            return;
        }

        let previous = self.reported.rejections.borrow_mut().insert(by, reason);
        if previous != Some(reason) {
            self.inbox.push(PeerEvent::Rejected { by, reason });
        }
    }

    /// Reports that a caller knows this board's ID with a different incarnation. The caller need
    /// not be a member and may repeat this on every connection, so it is reported only once.
    pub(crate) fn on_incarnation_mismatch(&self, theirs: &Greeting) {
        let Greeting { from: by, has_leader, .. } = *theirs;
        let mismatch = Some(Mismatch { by, has_leader });

        if self.reported.last_mismatch.get() != mismatch {
            self.reported.last_mismatch.set(mismatch);
            self.inbox.push(PeerEvent::IncarnationMismatch { by, has_leader });
        }
    }

    /// Called when a member accepts a connection, so that its next rejection is reported again.
    pub(super) fn on_accepted(&self, by: NodeId) {
        self.reported.rejections.borrow_mut().remove(&by);
    }

    /// Logs a rate-limited warning, for events that any host can trigger repeatedly.
    pub(crate) fn warn_throttled(&self, text: &str) {
        let may_warn = self.warnings.borrow_mut().try_acquire(Instant::now()).is_some();
        if may_warn {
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
    pub(crate) async fn connect_unverified(
        &self,
        socket: Async<TcpStream>,
    ) -> io::Result<PeerStream> {
        let tls = self.tls.borrow().clone().ok_or_else(handshake::missing_tls_error)?;
        let config = Arc::new(verifier::anonymous_client_config(None));
        tls.thread.connect(socket, config).await
    }

    /// Starts TLS on a socket that this board dialled, if `url` requires it.
    pub(crate) async fn connect(
        &self,
        socket: Async<TcpStream>,
        url: &Url,
    ) -> io::Result<PeerStream> {
        let tls = self.tls.borrow().clone();
        handshake::upgrade(tls.as_deref(), socket, url).await
    }
}
