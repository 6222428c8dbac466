//! The engine: the main thread's event loop around `Core`. It feeds events to the replica and
//! executes its effects.
//!
//! ```text
//!   API ------ queue ---+                      +--> to_wal    one batch, one wakeup
//!   threads -- inbox ---+--> Replica::handle --+--> to_store  one batch, one wakeup
//!   clock ----- tick ---+                      +--> responses
//! ```
//!
//! One iteration of the loop is called a turn. A turn handles all events that have arrived since
//! the previous turn, and dispatches the resulting jobs at its end. Many concurrent requests
//! therefore share one WAL sync and one store step.
//!
//! The loop does not wait for the disk. Its future is polled first whenever the main thread wakes.
//!
//! `Engine` is also how the other tasks on the main thread reach `Core`: they submit requests, wait
//! for a condition on its state, or ask about the peer connections. `start` and `stop` contain the
//! startup and shutdown sequences.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::mem;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

use async_io::Timer;
use solder_base::budget::Budget;
use solder_base::signal::within;
use solder_base::types::{Bytes, Command, MembershipChange, NodeId, Revision, scaled_timeout};
use solder_core::replica::{Event, PeerMessage};

use super::client_urls;
use super::clock::TickClock;
use super::core::trace::SharedTimeline;
use super::core::{Core, begin_first_election};
use super::handle::Applied;
use super::logins::Logins;
use super::opened::OpenedMember;
use super::peer_rpc::PeerRpcs;
use super::replica_options::TRANSFER_CHUNK_BYTES;
use crate::member::board::data_dir::{DataDir, Identity};
use crate::member::board::open_error::OpenError;
use crate::member::board::options::Options;
use crate::member::threads::liveness::ProgressClocks;
use crate::member::threads::oneshot::{Query, ResultSlot, Slot};
use crate::member::threads::reports::ReportInbox;
use crate::member::threads::store_thread::{self, StoreJob};
use crate::member::threads::{Threads, token_feed};
use crate::peer::{PeerEvent, PeerMetrics, PeerReachability, Peers, TlsIdentity};

/// The memory budget for responses: ten maximum-size values. A larger budget would not deliver them
/// any faster.
const RESPONSE_BYTES_MAX: usize = 16 << 20;

/// The memory budget for large events. Watchers consume events in the same order, so a few events
/// at a time suffice.
const EVENTS_BYTES_MAX: usize = 8 << 20;

/// A fatal error that stopped the member. The message describes the problem and the fix.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct FatalError {
    pub message: String,
    /// The error will recur at every start until an operator follows the advice in the message.
    pub is_permanent: bool,
}

impl FatalError {
    pub(crate) fn permanent(message: String) -> FatalError {
        FatalError { message, is_permanent: true }
    }
}

/// A request to the engine from another task on the main thread.
pub(crate) enum EngineRequest {
    Propose(Bytes, Proposer),
    /// A linearizable query. It runs after Raft has confirmed the read.
    Read(Box<dyn Query>),
    /// A serializable query. It runs immediately on the local store.
    ReadLocal(Box<dyn Query>),
    /// Completes once everything that was acknowledged before this request can be read here.
    Barrier(ResultSlot<()>),
    /// The bytes are stored with the change: a new member's row, or the time of a role change.
    ChangeMembers(MembershipChange, Bytes, Proposer),
    /// Transfers leadership. `None` means to any other voter.
    TransferLeader(Option<NodeId>, ResultSlot<()>),
    /// A command issued by the lessor.
    Lease(Command, ResultSlot<()>),
    Store(StoreJob),
    /// Sends a non-Raft message to another member.
    SendToPeer(PeerMessage),
    /// A request that belongs to a traced call.
    Traced(SharedTimeline, Box<EngineRequest>),
}

/// The task that is waiting for the result of a proposal.
pub(crate) struct Proposer {
    /// The name of the command, for log messages.
    pub(super) command: &'static str,
    pub(super) slot: ResultSlot<Applied>,
    pub(super) submitted_at: Instant,
}

impl Proposer {
    pub(crate) fn new(command: &'static str, slot: ResultSlot<Applied>) -> Proposer {
        Proposer { command, slot, submitted_at: Instant::now() }
    }
}

/// The state of the event loop. It is shared by all `Member` handles and the future that runs the
/// loop.
pub(crate) struct Engine {
    pub(crate) options: Options,
    /// The identity at startup. See `saved_identity` for fields that can change later.
    pub(crate) identity: Identity,
    /// The current contents of `member.toml`.
    saved_identity: RefCell<Identity>,
    core: RefCell<Core>,
    queue: RefCell<Vec<EngineRequest>>,
    /// Set while the handler of a traced call is being polled.
    pub(crate) polled_trace: RefCell<Option<SharedTimeline>>,
    /// Wakes the engine when a request arrives.
    waker: RefCell<Waker>,
    /// `Some` while `Member::block_on` times the thread's sleep. The engine then leaves its next
    /// deadline here.
    pub(super) park_until: Cell<Option<Instant>>,
    /// Tasks that wait for a change of the engine's state.
    state_waiters: RefCell<Vec<Waker>>,
    /// Like `state_waiters`, but these tasks are woken only on a tick.
    tick_waiters: RefCell<Vec<Waker>>,
    pub(crate) query_budget: Rc<Budget>,
    /// Limits concurrent queries from `WatchStream::measure_remaining`.
    #[cfg(feature = "grpc")]
    pub(crate) measure_budget: Rc<Budget>,
    /// The memory budget for values that are being read. A value counts until its response is sent.
    pub(crate) response_budget: Rc<Budget>,
    /// The memory budget for large events. An event counts until it has been sent to all its
    /// watchers.
    pub(crate) event_budget: Rc<Budget>,
    stage: Cell<Lifecycle>,
    threads: Threads,
    inbox: Arc<ReportInbox>,
    /// `None` if this member has no peer connections.
    peers: RefCell<Option<Peers>>,
    pub(crate) rpcs: RefCell<PeerRpcs>,
    /// The revision at which to hash the keys next. A newer request replaces an older one.
    pub(crate) checksum_revision: Rc<Slot<Revision>>,
    pub(crate) logins: RefCell<Logins>,
    /// This board's keys and certificates, with which boards authenticate each other. They are
    /// created when the first board is invited.
    pub(crate) board_tls: RefCell<Option<TlsIdentity>>,
    /// The hex-encoded SHA-256 of this board's HTTPS key. Empty if the board has no such key.
    pub(crate) https_key: RefCell<String>,
    /// Held by the task that creates or renews the keys.
    pub(crate) key_lock: Arc<smol::lock::Mutex<()>>,
    /// The thread that wrote renewed keys leaves them here, in case the task that requested them
    /// was dropped.
    pub(crate) renewed_tls: Arc<std::sync::Mutex<Option<TlsIdentity>>>,
    pub(crate) liveness: ProgressClocks,
    /// Keeps the directory locked as long as any part of the member exists.
    dir: DataDir,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Lifecycle {
    Running,
    /// The member accepts no new requests.
    Stopping,
    Stopped,
}

impl Engine {
    pub(crate) fn start(opened: OpenedMember, peers: Option<Peers>) -> Rc<Engine> {
        let inbox = Arc::new(ReportInbox::default());
        let liveness = ProgressClocks::new();
        let OpenedMember { options, identity, mut replica, store, backend, wal, dir, .. } = opened;
        let mut effects = replica.start();
        effects.extend(begin_first_election(&mut replica, &options));
        let mut core =
            Core::new(replica, &store, opened.member_table, opened.leases, &identity, &options);
        match token_feed::read(&store) {
            Ok(tokens) => {
                core.update_tokens(tokens);
                let urls = client_urls::configured_urls(&options, core.tokens.has_client_tokens());
                core.init_client_urls(&urls);
            }
            // The store thread will hit the same error on its first entry and terminate the
            // process.
            Err(error) => log::error!("cannot read the access tokens: {error}"),
        }
        core.member_table_changed()
            .expect("the feature level was checked when the store was opened");
        // There were no alarms before, so a stored CORRUPT alarm about this member takes effect
        // like a new one.
        core.apply_corrupt_alarm(&[]);
        core.adopt_alarm();
        let store_options = store_thread::Options {
            origin: identity.member,
            replay_until: core.storage.progress.replay_until,
            chunk_bytes: TRANSFER_CHUNK_BYTES,
            flush_interval: options.flush_interval,
            pending_bytes_max: options.store.pending_bytes_max,
        };
        let threads = Threads::start(store_options, store, backend, wal, &inbox, &liveness);
        effects.into_iter().for_each(|effect| core.execute(effect));
        Rc::new(Engine {
            query_budget: Budget::new(options.queries_max),
            options,
            saved_identity: RefCell::new(identity.clone()),
            identity,
            core: RefCell::new(core),
            queue: RefCell::default(),
            polled_trace: RefCell::default(),
            waker: RefCell::new(Waker::noop().clone()),
            park_until: Cell::new(None),
            state_waiters: RefCell::default(),
            tick_waiters: RefCell::default(),
            #[cfg(feature = "grpc")]
            measure_budget: Budget::new(2),
            response_budget: Budget::new(RESPONSE_BYTES_MAX),
            event_budget: Budget::new(EVENTS_BYTES_MAX),
            stage: Cell::new(Lifecycle::Running),
            threads,
            inbox,
            peers: RefCell::new(peers),
            rpcs: RefCell::default(),
            checksum_revision: Slot::new(),
            logins: RefCell::default(),
            board_tls: RefCell::new(opened.board_tls),
            https_key: RefCell::default(),
            key_lock: Arc::default(),
            renewed_tls: Arc::default(),
            liveness,
            dir,
        })
    }

    /// Calls `f` with the peer connections. Fails if there are none, for example because the member
    /// is stopping.
    pub(crate) fn with_peers<T>(
        &self,
        f: impl FnOnce(&Peers) -> Result<T, String>,
    ) -> Result<T, String> {
        let peers = self.peers.borrow();
        f(peers.as_ref().ok_or("this member has no peers, or is stopping")?)
    }

    /// Returns whether this board has the CA key, which it needs to admit other boards.
    pub(crate) fn has_ca_key(&self) -> bool {
        self.board_tls.borrow().as_ref().is_some_and(TlsIdentity::has_ca_key)
    }

    pub(crate) fn tls_dir(&self) -> PathBuf {
        self.dir.tls_dir()
    }

    pub(crate) fn db_dir(&self) -> PathBuf {
        self.dir.db()
    }

    /// Calls `read` with the current contents of `member.toml`.
    pub(crate) fn saved_identity<T>(&self, read: impl FnOnce(&Identity) -> T) -> T {
        read(&self.saved_identity.borrow())
    }

    /// Changes the names in `member.toml`. If the write fails, the change lasts only until the next
    /// start. This blocks on the disk, but the file is small and is rewritten only a few times in a
    /// member's life.
    pub(crate) fn update_identity(
        &self,
        change: impl FnOnce(&mut Identity),
    ) -> Result<(), OpenError> {
        let mut identity = self.saved_identity.borrow_mut();
        change(&mut identity);
        self.dir.save_identity(identity.clone()).map(drop)
    }

    /// Queues a request for the next turn.
    pub(crate) fn submit(&self, request: EngineRequest) {
        let mut requests = self.queue.borrow_mut();
        requests.push(match &*self.polled_trace.borrow() {
            Some(timeline) => EngineRequest::Traced(timeline.clone(), Box::new(request)),
            None => request,
        });
        if requests.len() == 1 {
            self.schedule_turn();
        }
    }

    /// Queues a request for the next turn and waits for the response.
    pub(crate) async fn request<T>(&self, request: impl FnOnce(Rc<Slot<T>>) -> EngineRequest) -> T {
        let slot = Slot::new();
        self.submit(request(slot.clone()));
        slot.get().await
    }

    /// Schedules a turn, for work that does not arrive as a request.
    pub(crate) fn schedule_turn(&self) {
        self.waker.borrow().wake_by_ref();
    }

    pub(crate) fn is_stopping(&self) -> bool {
        self.stage.get() != Lifecycle::Running
    }

    /// Has every other voter been connected for a while?
    pub(crate) fn is_healthy(&self) -> bool {
        let voters = self.with_core(|core| core.voters());
        voters.into_iter().all(|id| id == self.identity.member || self.is_stably_connected(id))
    }

    /// Returns whether the connection to `id` has been up for etcd's health interval. A newer
    /// connection may drop again.
    pub(crate) fn is_stably_connected(&self, id: NodeId) -> bool {
        const STEADY: Duration = Duration::from_secs(5);
        let is_steady = |time: Duration| time >= scaled_timeout(STEADY);
        self.peer_metrics()
            .iter()
            .any(|peer| peer.id == id && peer.active_for.is_some_and(is_steady))
    }

    /// Like `is_stably_connected`, but also counts a connection that was only just established.
    pub(crate) fn is_reachable(&self, id: NodeId) -> bool {
        self.reachable_peers().contains(&id)
    }

    /// The members that have an active connection with this member.
    pub(crate) fn reachable_peers(&self) -> Vec<NodeId> {
        self.peer_metrics().iter().filter(|peer| peer.is_active).map(|peer| peer.id).collect()
    }

    pub(crate) fn peer_metrics(&self) -> Vec<PeerMetrics> {
        self.peers.borrow().as_ref().map_or_else(Vec::new, Peers::metrics)
    }

    pub(crate) fn peer_links(&self) -> Vec<PeerReachability> {
        self.peers.borrow().as_ref().map_or_else(Vec::new, Peers::reachability)
    }

    /// Calls `action` with mutable access to the core's state.
    pub(crate) fn with_core<T>(&self, action: impl FnOnce(&mut Core) -> T) -> T {
        action(&mut self.core.borrow_mut())
    }

    /// Waits until a condition on the engine's state holds.
    pub(crate) async fn wait_until(&self, mut condition: impl FnMut(&mut Core) -> bool) {
        self.wait_in(&self.state_waiters, |core| condition(core).then_some(())).await;
    }

    /// Like [Engine::wait_until], but waits for at most `limit`. Returns whether the condition was
    /// met.
    pub(crate) async fn wait_with_timeout(
        &self,
        limit: Duration,
        condition: impl FnMut(&mut Core) -> bool,
    ) -> bool {
        within(limit, self.wait_until(condition)).await.is_some()
    }

    /// Waits until a leader is known.
    pub(crate) async fn wait_for_leader(&self) -> NodeId {
        self.wait_in(&self.state_waiters, |core| core.leader()).await
    }

    /// Like [Engine::wait_until], but checks only after each tick. Use it for long-lived waits,
    /// which would otherwise slow down every request.
    pub(crate) async fn wait_on_ticks(&self, mut condition: impl FnMut(&mut Core) -> bool) {
        self.find_on_ticks(|core| condition(core).then_some(())).await;
    }

    /// Calls `find` now and after each tick, until it returns a value.
    pub(crate) async fn find_on_ticks<T>(&self, find: impl FnMut(&mut Core) -> Option<T>) -> T {
        self.wait_in(&self.tick_waiters, find).await
    }

    async fn wait_in<T>(
        &self,
        wakers: &RefCell<Vec<Waker>>,
        mut find: impl FnMut(&mut Core) -> Option<T>,
    ) -> T {
        poll_fn(|context| {
            if let Some(found) = find(&mut self.core.borrow_mut()) {
                return Poll::Ready(found);
            }
            wakers.borrow_mut().push(context.waker().clone());
            Poll::Pending
        })
        .await
    }

    /// Shuts down gracefully: rejects new requests, finishes those in progress, and flushes pending
    /// changes to the database. Each step has a timeout.
    pub(crate) async fn stop(&self) {
        if self.is_stopping() {
            return self.wait_until(|_| self.stage.get() == Lifecycle::Stopped).await;
        }
        self.resign_leadership().await;
        self.stage.set(Lifecycle::Stopping);
        self.wait_with_timeout(self.request_timeout(), |core| core.is_idle()).await;
        // The flush may time out, so send the final jobs to the WAL first.
        self.threads.wal.send_all(&mut self.with_core(Core::final_wal_jobs));
        // Wait only for entries applied so far, so that later writes by other members cannot delay
        // shutdown.
        let applied = self.with_core(|core| core.storage.progress.applied);
        self.submit(EngineRequest::Store(StoreJob::FlushAll));
        let is_flushed = |core: &mut Core| core.storage.progress.flushed >= applied;
        if !self.wait_with_timeout(FINAL_FLUSH_TIMEOUT, is_flushed).await {
            log::warn!("stopping without a final flush. The unflushed writes are safe in the WAL");
        }
        let peers = self.peers.borrow_mut().take();
        if let Some(peers) = peers {
            peers.stop().await;
        }
        self.stage.set(Lifecycle::Stopped);
        wake(&self.state_waiters);
        // Any request wakes the event loop, which then sees `Stopped` and completes.
        self.submit(EngineRequest::Store(StoreJob::Ping));
    }

    /// Transfers leadership before shutdown, so that the other members need not wait for an
    /// election timeout.
    async fn resign_leadership(&self) {
        if !self.with_core(|core| core.is_leader() && core.membership().voters.len() > 1) {
            return;
        }
        let handed_over = async {
            if self.request(|slot| EngineRequest::TransferLeader(None, slot)).await.is_ok() {
                self.wait_until(|core| !core.is_leader() && core.leader().is_some()).await;
            }
        };
        if within(2 * self.with_core(|core| core.options.election), handed_over).await.is_none() {
            log::warn!("no other member took over leadership in time");
        }
    }

    /// Runs one turn: collects the input, lets `Core` handle it, dispatches the output, and wakes
    /// the waiting tasks. It is ready only when the member has stopped or failed.
    fn poll(
        &self,
        context: &mut Context<'_>,
        timers: &mut EngineTimers,
    ) -> Poll<Result<(), FatalError>> {
        self.waker.borrow_mut().clone_from(context.waker());
        if self.stage.get() == Lifecycle::Stopped {
            return Poll::Ready(Ok(()));
        }
        let (mut core, now) = (self.core.borrow_mut(), Instant::now());
        let ticks = timers.clock.take_due(now, core.options.heartbeat);
        // `turn` delivers the last tick, and runs the periodic checks once.
        (1..ticks).for_each(|_| core.step(Event::Tick));
        let ticked = ticks > 0;
        self.inbox.take(&mut core.inbox.reports, context.waker());
        self.receive_from_peers(&mut core, context.waker());
        let requests = mem::take(&mut *self.queue.borrow_mut());
        let has_input =
            ticked || !core.inbox.reports.is_empty() || !core.inbox.peer_events.is_empty();
        let is_raft =
            |event: &PeerEvent| matches!(event, PeerEvent::Received(PeerMessage::Raft(_)));
        timers.needs_tick &= !ticked;
        timers.needs_tick |=
            !core.inbox.reports.is_empty() || !core.inbox.peer_events.iter().all(is_raft);
        core.set_can_send_key(self.has_ca_key());
        if let Err(failure) = core.turn(ticked, requests) {
            return Poll::Ready(Err(failure));
        }
        if ticked && core.is_rtt_sample_due() {
            let metrics = self.peer_metrics();
            core.record_round_trips(
                metrics.iter().filter_map(|peer| Some((peer.id, peer.round_trip?))),
            );
        }
        if ticked && core.is_link_check_due() {
            core.record_connected(&self.reachable_peers());
        }
        if ticked && core.is_link_report_due() {
            core.report_links(&self.peer_links());
        }
        if ticked && core.is_leader_warning_due(Instant::now()) {
            core.warn_without_leader(&self.peer_links());
        }
        self.send_to_peers(&mut core);
        if mem::take(&mut core.storage.rollback_repaired) {
            self.dir.reset_starts(&mut self.saved_identity.borrow_mut());
        }
        if let Some(revision) = core.alarms.checksum_revision.take() {
            self.checksum_revision.put(revision);
        }
        self.threads.wal.send_all(&mut core.outbox.to_wal);
        self.threads.store.send_all(&mut core.outbox.to_store);
        let wake_at = timers.next_wake(&core, now);
        let is_parked = self.park_until.get().is_some();
        self.park_until.set(is_parked.then_some(wake_at));
        timers.set_timer((!is_parked).then_some(wake_at), context);
        drop(core);
        if has_input {
            wake(&self.state_waiters);
        }
        if ticked {
            self.liveness.engine.record_progress();
            wake(&self.tick_waiters);
        }
        Poll::Pending
    }

    /// Moves peer events into the core's inbox, except those that `rpcs` consumes, which bypass the
    /// core.
    fn receive_from_peers(&self, core: &mut Core, waker: &Waker) {
        if let Some(peers) = &*self.peers.borrow() {
            peers.take_events(&mut core.inbox.peer_events, waker);
            let mut rpcs = self.rpcs.borrow_mut();
            core.inbox.peer_events.retain_mut(|event| !rpcs.try_consume(event));
        }
    }

    /// Sends the queued messages, after giving the `peer` module the current Raft state and any new
    /// member table.
    fn send_to_peers(&self, core: &mut Core) {
        match &*self.peers.borrow() {
            Some(peers) => {
                let node = core.replica.node();
                peers.set_raft_status(node.last(), node.two_voters(), node.is_rolled_back());
                peers.set_last_candidacy(node.last_candidacy());
                node.term_start().into_iter().for_each(|start| peers.set_term_start(start));
                core.take_peer_table()
                    .into_iter()
                    .for_each(|peer_table| peers.set_members(peer_table));
                core.outbox.to_peers.drain(..).for_each(|message| peers.send(message));
            }
            // Raft tolerates lost messages.
            None => core.outbox.to_peers.clear(),
        }
    }

    /// How long a request waits for its response.
    pub(crate) fn request_timeout(&self) -> Duration {
        self.with_core(|core| core.options.request_timeout)
    }
}

fn wake(waiters: &RefCell<Vec<Waker>>) {
    waiters.take().into_iter().for_each(Waker::wake);
}

/// The timers of the engine.
struct EngineTimers {
    clock: TickClock,
    /// The state may have changed since the last tick, so the periodic checks and `tick_waiters`
    /// must not be delayed.
    needs_tick: bool,
    /// The latest deadline that is independent of ticks: lease expiry or a watch progress
    /// notification.
    deadline: Option<Instant>,
    timer: Timer,
    timer_at: Option<Instant>,
}

impl EngineTimers {
    /// Returns when the next turn is due, after a turn that began at `now`.
    fn next_wake(&mut self, core: &Core, now: Instant) -> Instant {
        let idle_ticks =
            if core.is_idle() && !self.needs_tick { core.replica.idle_ticks() } else { 0 };
        let tick = self.clock.plan_sleep(idle_ticks, core.options.heartbeat);
        // A deadline that has outlasted its turn must not make the loop spin.
        let handled = mem::replace(&mut self.deadline, core.deadline()).filter(|at| *at <= now);
        self.deadline.filter(|at| Some(*at) != handled).map_or(tick, |at| at.min(tick))
    }

    fn set_timer(&mut self, at: Option<Instant>, context: &mut Context<'_>) {
        if mem::replace(&mut self.timer_at, at) != at {
            self.timer = at.map_or_else(Timer::never, Timer::at);
        }
        if std::pin::Pin::new(&mut self.timer).poll(context).is_ready() {
            context.waker().wake_by_ref();
        }
    }
}

/// The timeout for the final flush at shutdown. By default, systemd kills the process after 90 s.
const FINAL_FLUSH_TIMEOUT: Duration = Duration::from_secs(20);

/// Runs the member until it stops or fails.
pub(crate) async fn run(engine: Rc<Engine>) -> Result<(), FatalError> {
    let clock = TickClock::new(Instant::now() + engine.options.heartbeat);
    let mut timers = EngineTimers {
        clock,
        needs_tick: true,
        deadline: None,
        timer: Timer::never(),
        timer_at: None,
    };
    poll_fn(|context| engine.poll(context, &mut timers)).await
}
