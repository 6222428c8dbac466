//! `Peers`, the public interface of the peer transport.
//!
//! The engine gives it the member table, Raft state to report to peers, and messages to send, and
//! takes events from it. It also runs the listeners and a timer that pings connections and closes
//! idle ones.
//!
//! The Raft state goes into the `PeerMemory` that this board sends on each new connection. With it,
//! boards detect and handle storage that was rolled back. The transport only passes that state on.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::future::Future;
use std::net::IpAddr;
use std::rc::Rc;
use std::task::Waker;
use std::time::{Duration, SystemTime};

use async_io::Timer;
use futures_lite::FutureExt as _;
use smol::{LocalExecutor, Task};
use solder_base::tls::Clock;
use solder_base::types::{Bytes, CallTimeouts, ClusterId, EntryId, NodeId, ProcessStart, Term};
use solder_raft::HistoryReport;
use solder_replica::PeerMessage;

use super::exchange::{ca_key, certificate, former_peer, lost_certificates};
use super::link::{
    AcceptMetrics, CredentialSource, JoinHandler, LocalMember, Peer, PeerEvent, PeerListener,
    PeerMetrics, PeerReachability, Shared, dial,
};
use super::protocol::{
    BYE_TIMEOUT, CloseReason, Frame, HttpsCertRequest, IDLE_TICKS, Limits, Purpose, with_timeout,
};
use super::tls::{Handshaker, ReplacementCertificates, Tls, TlsIdentity};
use super::{ExchangeError, GreetedBoard, MemberAddress, PeerTable, PeerTlsError, PeerUrl, accept};

/// How often `Peers::stop` checks whether all connections have closed.
const STOP_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// This board's identity and limits.
#[derive(Clone, Debug)]
pub struct Options {
    pub cluster: ClusterId,
    pub member: NodeId,
    /// The random ID of this board's data directory. It changes if the disk is wiped.
    pub incarnation: u64,
    /// If this board was restored from a backup, the incarnations of the old cluster's members.
    pub former_incarnations: BTreeSet<u64>,
    /// The incarnations of former members from which this cluster has its data. A command that
    /// looks for one of them learns that this cluster is the successor.
    pub ancestor_incarnations: BTreeSet<u64>,
    /// Identifies this run of the process, so that peers can detect that its storage was rolled
    /// back. The default value disables the detection.
    pub start: ProcessStart,
    /// Needed for `https` listeners and peers.
    pub tls: Option<Tls>,
    pub limits: Limits,
    /// Used only to check certificates.
    pub wall_clock: fn() -> SystemTime,
}

impl Options {
    pub fn new(cluster: ClusterId, member: NodeId, incarnation: u64) -> Options {
        Options {
            cluster,
            member,
            incarnation,
            former_incarnations: BTreeSet::new(),
            ancestor_incarnations: BTreeSet::new(),
            start: ProcessStart::NONE,
            tls: None,
            limits: Limits::default(),
            wall_clock: SystemTime::now,
        }
    }
}

/// A member's connections to all its peers. It stays on its executor's thread, and dropping it
/// stops its tasks.
pub struct Peers {
    shared: Rc<Shared>,
    accept_tasks: RefCell<Vec<Task<()>>>,
    wall_clock: fn() -> SystemTime,
    _ticker: Task<()>,
}

impl Peers {
    /// Starts accepting connections. `rng` adds jitter to retry delays.
    pub fn start(
        options: Options,
        listeners: Vec<PeerListener>,
        executor: Rc<LocalExecutor<'static>>,
        rng: fastrand::Rng,
    ) -> Result<Peers, PeerTlsError> {
        let tls = start_tls(options.tls, options.wall_clock, &listeners)?;
        let local = LocalMember {
            cluster: options.cluster,
            id: options.member,
            incarnation: options.incarnation,
            former_incarnations: options.former_incarnations,
            ancestor_incarnations: options.ancestor_incarnations,
            start: options.start,
        };
        let shared = Rc::new(Shared::new(local, options.limits, tls, executor.clone(), rng));

        let ticker = executor.spawn(tick_loop(shared.clone()).boxed_local());
        let wall_clock = options.wall_clock;
        let peers = Peers { shared, accept_tasks: RefCell::default(), wall_clock, _ticker: ticker };
        peers.spawn_acceptors(listeners);
        Ok(peers)
    }

    /// Sets the timeouts for new connections, and for the current members.
    pub fn set_timeouts(&self, timeouts: CallTimeouts) {
        self.shared.timeouts.set(timeouts);
        for peer in self.shared.peers.borrow().values() {
            peer.set_timeouts(timeouts);
        }
    }

    fn spawn_acceptors(&self, listeners: Vec<PeerListener>) {
        let mut tasks = Vec::with_capacity(listeners.len());
        for listener in listeners {
            let accept_loop = accept::accept_loop(self.shared.clone(), listener);
            tasks.push(self.shared.executor.spawn(accept_loop.boxed_local()));
        }

        // Dropping the previous tasks closes their listeners.
        *self.accept_tasks.borrow_mut() = tasks;
    }

    /// Replaces the listeners and the TLS identity, without affecting existing connections. Blocks
    /// on file I/O. Fails like `start`, and then changes nothing.
    pub fn listen(
        &self,
        listeners: Vec<PeerListener>,
        tls: Option<Tls>,
    ) -> Result<(), PeerTlsError> {
        let handshaker = start_tls(tls, self.wall_clock, &listeners)?;
        self.shared.set_tls(handshaker);
        self.spawn_acceptors(listeners);

        // Peers that could not be reached before may be reachable now.
        for peer in self.shared.peers.borrow().values() {
            for purpose in Purpose::LANES {
                peer.lane(purpose).redial_now.notify();
            }
        }
        Ok(())
    }

    /// Stops accepting connections until `listen` is called. When the future completes, the ports
    /// can be bound again, even with overlapping addresses.
    pub fn close_listeners(&self) -> impl Future<Output = ()> + use<> {
        let accept_tasks = self.accept_tasks.take();
        async {
            for task in accept_tasks {
                task.cancel().await;
            }
        }
    }

    /// Requests the CA key, and the HTTPS CA key if there is one, from each other voter in turn, or
    /// just from `only`. Pass the result to `TlsIdentity::install_ca_key`, which verifies and
    /// stores it. The error lists each voter's failure.
    pub fn request_ca_key(
        &self,
        only: Option<NodeId>,
    ) -> impl Future<Output = Result<(Bytes, Option<Bytes>), ExchangeError>> + use<> {
        ca_key::request(self.shared.clone(), only)
    }

    /// Requests a certificate for this public key from each voter in turn, for use with
    /// `TlsIdentity::finish_renewal`. The error lists each voter's failure.
    pub fn request_certificate(
        &self,
        key: Bytes,
    ) -> impl Future<Output = Result<Bytes, ExchangeError>> + use<> {
        certificate::request_certificate(self.shared.clone(), Frame::Certify(key))
    }

    /// Like `request_certificate`, but requests this board's HTTPS certificate.
    pub fn request_https_certificate(
        &self,
        request: HttpsCertRequest,
    ) -> impl Future<Output = Result<Bytes, ExchangeError>> + use<> {
        certificate::request_certificate(self.shared.clone(), Frame::CertifyListener(request))
    }

    /// Requests what `identity` lacks of the CA certificate and its own certificate, for use with
    /// `TlsIdentity::restore_certificates`. The error lists each member's failure.
    pub fn request_lost_certificates(
        &self,
        identity: TlsIdentity,
    ) -> impl Future<Output = Result<ReplacementCertificates, ExchangeError>> + use<> {
        lost_certificates::request(self.shared.clone(), identity)
    }

    /// Exchanges greetings with the board at a URL of the cluster in which this board was member
    /// `former_id`. Returns `None` if no board responds.
    pub fn greet_former_peer(
        &self,
        url: PeerUrl,
        former_id: NodeId,
    ) -> impl Future<Output = Option<GreetedBoard>> + use<> {
        former_peer::greet(self.shared.clone(), url, former_id)
    }

    /// Queues a message for its recipient without blocking. Any message may be lost. A message for
    /// an unknown member is dropped.
    pub fn send(&self, message: PeerMessage) {
        let (_, to) = message.endpoints();
        if let Some(peer) = self.shared.peer(to) {
            peer.send(message);
        }
    }

    /// Sets the highest term in which this board may have been a candidate. Peers learn it when
    /// they connect.
    pub fn set_last_candidacy(&self, term: Term) {
        self.shared.raft.last_candidacy.set(term);
    }

    /// Sets `PeerMemory::has_kept_power`. Peers learn it when they connect.
    pub fn set_has_kept_power(&self, has_kept_power: bool) {
        self.shared.raft.has_kept_power.set(has_kept_power);
    }

    /// Sets the state that this board reports to peers: its last log entry, the voters if there are
    /// exactly two, and `PeerMemory::is_rolled_back`. Peers learn the last entry when they connect.
    /// Changes to the other two are sent immediately.
    pub fn set_raft_status(
        &self,
        last: EntryId,
        two_voters: Option<[NodeId; 2]>,
        is_rolled_back: bool,
    ) {
        let raft = &self.shared.raft;
        let must_notify_peers =
            raft.two_voters.get() != two_voters || raft.is_rolled_back.get() != is_rolled_back;

        raft.last_entry.set(last);
        raft.two_voters.set(two_voters);
        raft.is_rolled_back.set(is_rolled_back);

        if must_notify_peers {
            self.wake_writers();
        }
    }

    /// Sets the history that precedes this board's next messages. A new conflict is sent
    /// immediately, because no further message may follow.
    pub fn set_history(&self, report: HistoryReport) {
        let history = &self.shared.raft.history;
        let previous = history.replace(report);
        if previous.conflicts != history.borrow().conflicts {
            self.wake_writers();
        }
    }

    /// Makes each writer compare the Raft state with what it last sent.
    fn wake_writers(&self) {
        for peer in self.shared.peers.borrow().values() {
            for connection in peer.connections() {
                connection.wake_writer.notify();
            }
        }
    }

    /// Sets the first entry of the term in which this board leads. Call it before sending that
    /// entry. `PeerMemory` uses it to record whether a peer has acknowledged an entry of this term.
    pub fn set_term_start(&self, start: EntryId) {
        self.shared.raft.term_start.set(Some(start));
    }

    /// Takes all new events. `waker` is woken when there are more.
    pub fn take_events(&self, events: &mut Vec<PeerEvent>, waker: &Waker) {
        self.shared.inbox.take(events, waker);
    }

    /// Sets the handler for join requests. Without a handler, joining boards are asked to retry
    /// later.
    pub fn set_join_handler(&self, handler: Rc<dyn JoinHandler>) {
        *self.shared.incoming.join_handler.borrow_mut() = Some(handler);
    }

    /// Starts serving requests for credentials.
    pub fn set_credential_source(&self, source: Rc<dyn CredentialSource>) {
        *self.shared.incoming.credential_source.borrow_mut() = Some(source);
    }

    /// Applies the current member table. Connects to new members, and notifies and disconnects
    /// removed members. Other members keep their connections, even if their address has changed.
    pub fn set_members(&self, peer_table: PeerTable) {
        let PeerTable { members, removed, member_list, accepts_guests, guest_secrets, has_leader } =
            peer_table;

        // The connected guests have not proven a new secret.
        let table = &self.shared.table;
        let is_known = |secret| table.guest_secrets.borrow().contains(secret);
        let keeps_guests = accepts_guests && guest_secrets.iter().all(is_known);

        *table.guest_secrets.borrow_mut() = guest_secrets;
        *table.removed.borrow_mut() = removed;
        *table.member_list.borrow_mut() = member_list;
        table.accepts_guests.set(accepts_guests);
        table.has_leader.set(has_leader);

        let listed: BTreeSet<NodeId> = members.iter().map(|member| member.id).collect();
        self.disconnect_unlisted(&listed, keeps_guests);

        for member in members {
            if member.id != self.shared.local.id {
                self.set_member(member);
            }
        }
    }

    /// Drops the peers that are not in `listed`. With `keeps_guests`, a guest stays unless it was
    /// removed.
    fn disconnect_unlisted(&self, listed: &BTreeSet<NodeId>, keeps_guests: bool) {
        let table = &self.shared.table;
        self.shared.peers.borrow_mut().retain(|id, peer| {
            let is_removed = table.removed.borrow().contains(id);
            let is_accepted_guest = peer.is_guest.get() && keeps_guests && !is_removed;
            if listed.contains(id) || is_accepted_guest {
                return true;
            }

            let reason = if is_removed { CloseReason::Removed } else { CloseReason::NotMember };
            peer.disconnect(reason);
            false
        });
    }

    /// Creates or updates the peer for a listed member. A peer that is listed for the first time
    /// gets a dial task for each lane.
    fn set_member(&self, member: MemberAddress) {
        let shared = &self.shared;
        let is_new = !shared.peers.borrow().contains_key(&member.id);
        let peer = shared.get_or_add_peer(member.id);
        let was_guest = peer.is_guest.replace(false);

        peer.set_keep_alive(member.keep_alive);
        peer.set_incarnation(member.incarnation);
        peer.set_key(member.key);
        peer.is_voter.set(member.is_voter);
        peer.keep_bulk_alive.set(member.keep_bulk_alive);

        let urls_changed = peer.set_urls(member.urls);
        if is_new || urls_changed {
            warn_if_plaintext(&peer);
        }

        for purpose in Purpose::LANES {
            let lane = peer.lane(purpose);
            lane.wake_dialer.notify();
            if urls_changed {
                lane.redial_now.notify();
            }
            if is_new || was_guest {
                let dial_task = dial::maintain(shared.clone(), peer.clone(), purpose);
                peer.dial_tasks.borrow_mut().push(shared.executor.spawn(dial_task.boxed_local()));
            }
        }
    }

    /// Returns the metrics of each peer, ordered by ID.
    pub fn metrics(&self) -> Vec<PeerMetrics> {
        self.shared.peers.borrow().values().map(|peer| peer.metrics()).collect()
    }

    /// Returns the reachability of each peer, ordered by ID.
    pub fn reachability(&self) -> Vec<PeerReachability> {
        self.shared.peers.borrow().values().map(|peer| peer.reachability()).collect()
    }

    /// The IP address at the other end of the latest connection with a peer.
    pub fn last_address(&self, id: NodeId) -> Option<IpAddr> {
        self.shared.peers.borrow().get(&id)?.last_address.get()
    }

    pub fn accept_metrics(&self) -> AcceptMetrics {
        self.shared.incoming.metrics.borrow().clone()
    }

    /// Sends `Bye` to all peers, and waits up to a second for the connections to close.
    pub async fn stop(self) {
        self.accept_tasks.borrow_mut().clear();
        self.disconnect_all();

        let closed = async {
            while self.has_connections() {
                Timer::after(STOP_POLL_INTERVAL).await;
            }
        };
        with_timeout(BYE_TIMEOUT, closed).await;
    }

    fn has_connections(&self) -> bool {
        self.shared.peers.borrow().values().any(|peer| !peer.connections().is_empty())
    }

    fn disconnect_all(&self) {
        self.shared.is_stopping.set(true);
        self.shared.incoming.pending.borrow_mut().clear();

        // The join handler may hold a reference to `Peers`, so drop it to break the cycle.
        self.shared.incoming.join_handler.borrow_mut().take();

        for peer in self.shared.peers.borrow().values() {
            peer.disconnect(CloseReason::Stopping);
        }
    }
}

impl Drop for Peers {
    /// Stops the tasks explicitly, because they hold references to the shared state.
    fn drop(&mut self) {
        self.disconnect_all();
    }
}

/// Starts the handshake thread if TLS is configured. Fails if a listener needs TLS and it is not.
fn start_tls(
    tls: Option<Tls>,
    wall_clock: fn() -> SystemTime,
    listeners: &[PeerListener],
) -> Result<Option<Handshaker>, PeerTlsError> {
    if tls.is_none() && listeners.iter().any(|listener| listener.is_tls) {
        return Err(PeerTlsError::NotConfigured);
    }

    tls.map(|tls| Handshaker::start(tls, Clock(wall_clock))).transpose()
}

fn warn_if_plaintext(peer: &Peer) {
    for url in peer.urls.borrow().iter().filter(|url| !url.is_tls && !url.is_loopback()) {
        log::warn!(
            "the peer URL of member {} is {url}, which does not use TLS. Any machine on the \
             network path can read and change all data",
            peer.id
        );
    }
}

/// Periodically pings connections and closes idle ones. One timer serves all connections.
async fn tick_loop(shared: Rc<Shared>) {
    loop {
        Timer::after(shared.limits.tick_interval).await;
        for peer in shared.peers.borrow().values() {
            tick_peer(peer);
        }
    }
}

/// Closes the connections that are no longer needed, and pings the remaining urgent connections.
fn tick_peer(peer: &Peer) {
    for purpose in Purpose::LANES {
        let lane = peer.lane(purpose);
        for connection in lane.connections() {
            let idle_ticks = connection.tick();
            let keep_alive = peer.keeps_alive(purpose) && lane.sends_on(connection.id);

            // The dialling side always pings. The other side's pong tests the link just as well, so
            // that side pings only if no ping came, or if it keeps the connection alive. Voters do,
            // and measure their own round trips.
            let was_pinged = connection.pings.was_pinged.take();
            let needs_ping = connection.is_outbound || keep_alive || !was_pinged;

            // Only the dialling side closes an idle connection, because only it knows whether it
            // would redial.
            if idle_ticks >= IDLE_TICKS && connection.is_outbound && !keep_alive {
                connection.close(CloseReason::Idle);
            } else if purpose == Purpose::Urgent && needs_ping {
                peer.ping(&connection);
            }
        }
    }
}
