//! The engine: the main thread's event loop around `Core`. It feeds events to the replica and executes its effects.
//!
//! ```text
//!   API ------ queue ---+                      +--> to_wal    one batch, one wakeup
//!   threads -- inbox ---+--> Replica::handle --+--> to_store  one batch, one wakeup
//!   clock ----- tick ---+                      +--> responses
//! ```
//!
//! One iteration of the loop is called a turn. A turn handles all events that have arrived since the previous turn, and
//! dispatches the resulting jobs at its end. Many concurrent requests therefore share one WAL sync and one store step.
//!
//! The loop does not wait for the disk. Its future is polled first whenever the main thread wakes.

use std::{
    cell::{Cell, RefCell},
    future::poll_fn,
    mem,
    path::PathBuf,
    rc::Rc,
    sync::Arc,
    task::{Context, Poll, Waker},
    time::{Duration, Instant},
};

use async_io::Timer;
use solder_base::{
    budget::Budget,
    signal::within,
    types::{Bytes, Command, MembershipChange, NodeId, Revision, scaled},
};
use solder_core::replica::PeerMessage;

use super::{
    client_urls,
    core::{Core, begin_first_election},
    handle::Applied,
    logins::Logins,
    opened::Opened,
    questions::Questions,
    replica_options::TRANSFER_PIECE_BYTES,
};
use crate::{
    member::{
        board::{
            data_dir::{DataDir, Identity},
            open_error::OpenError,
            options::Options,
        },
        threads::{
            Threads, access_feed,
            liveness::Beats,
            reply::{Query, ResultSlot, Slot},
            reports::Inbox,
            store_thread::{self, StoreJob},
        },
    },
    peer::{BoardTls, PeerFigures, PeerReach, Peers},
};

/// The memory budget for responses: ten maximum-size values. A larger budget would not deliver them any faster.
const ANSWERS_BYTES_MAX: usize = 16 << 20;

/// The memory budget for large events. Watchers consume events in the same order, so a few events at a time suffice.
const EVENTS_BYTES_MAX: usize = 8 << 20;

/// A fatal error that stopped the member. The message describes the problem and the fix.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{why}")]
pub struct Failure {
    pub why: String,
    /// The error will recur at every start until an operator follows the advice in the message.
    pub is_lasting: bool,
}

impl Failure {
    pub(crate) fn lasting(why: String) -> Failure {
        Failure { why, is_lasting: true }
    }
}

/// A request to the engine from another task on the main thread.
pub(crate) enum Ask {
    Propose(Bytes, Proposer),
    /// A linearizable query. It runs after Raft has confirmed the read.
    Read(Box<dyn Query>),
    /// A serializable query. It runs immediately on the local store.
    ReadAny(Box<dyn Query>),
    Barrier(ResultSlot<()>),
    ChangeMembers(MembershipChange, Bytes, Proposer),
    /// Transfers leadership. `None` means to any other voter.
    TransferLeader(Option<NodeId>, ResultSlot<()>),
    /// A command issued by the lessor.
    Lease(Command, ResultSlot<()>),
    Store(StoreJob),
    /// Sends a non-Raft message to another member.
    Say(PeerMessage),
}

/// The task that is waiting for the result of a proposal.
pub(crate) struct Proposer {
    /// The name of the command, for log messages.
    pub(super) what: &'static str,
    pub(super) slot: ResultSlot<Applied>,
    pub(super) asked_at: Instant,
}

impl Proposer {
    pub(crate) fn new(what: &'static str, slot: ResultSlot<Applied>) -> Proposer {
        Proposer { what, slot, asked_at: Instant::now() }
    }
}

/// The state of the event loop. It is shared by all `Member` handles and the future that runs the loop.
pub(crate) struct Engine {
    pub(crate) options: Options,
    /// The identity at startup. See `written` for fields that can change later.
    pub(crate) identity: Identity,
    /// The current contents of `member.toml`.
    written: RefCell<Identity>,
    core: RefCell<Core>,
    asked: RefCell<Vec<Ask>>,
    /// Wakes the engine when a request arrives.
    waker: RefCell<Waker>,
    /// Tasks that wait for a change of the engine's state.
    watching: RefCell<Vec<Waker>>,
    /// Like `watching`, but these tasks are woken only on a tick.
    watching_ticks: RefCell<Vec<Waker>>,
    pub(crate) queries: Rc<Budget>,
    /// Limits concurrent queries from `WatchStream::measure_rest`.
    #[cfg(feature = "grpc")]
    pub(crate) measuring: Rc<Budget>,
    /// The memory budget for values that are being read. A value counts until its response is sent.
    pub(crate) answers: Rc<Budget>,
    /// The memory budget for large events. An event counts until it has been sent to all its watchers.
    pub(crate) events: Rc<Budget>,
    stage: Cell<Stage>,
    threads: Threads,
    inbox: Arc<Inbox>,
    /// `None` if this member has no peer connections.
    peers: RefCell<Option<Peers>>,
    pub(crate) questions: RefCell<Questions>,
    /// The revision at which to hash the keys next. A newer request replaces an older one.
    pub(crate) to_check: Rc<Slot<Revision>>,
    pub(crate) logins: RefCell<Logins>,
    /// This board's keys and certificates, with which boards authenticate each other. They are created when the first
    /// board is invited.
    pub(crate) trust: RefCell<Option<BoardTls>>,
    /// The hex-encoded SHA-256 of this board's HTTPS key. Empty if the board has no key of its own.
    pub(crate) https_key: RefCell<String>,
    /// Held by the task that creates or renews the keys.
    pub(crate) opening: Arc<smol::lock::Mutex<()>>,
    /// The thread that wrote renewed keys leaves them here, in case the task that requested them was dropped.
    pub(crate) renewed: Arc<std::sync::Mutex<Option<BoardTls>>>,
    pub(crate) beats: Beats,
    /// Keeps the directory locked as long as any part of the member exists.
    dir: DataDir,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    Running,
    /// The member accepts no new requests.
    Stopping,
    Stopped,
}

impl Engine {
    pub(crate) fn start(opened: Opened, peers: Option<Peers>) -> Rc<Engine> {
        let inbox = Arc::new(Inbox::default());
        let beats = Beats::new();
        let Opened { options, identity, mut replica, store, member_table, leases, backend, log, trust, dir } =
            opened;
        let mut effects = replica.begin();
        effects.extend(begin_first_election(&mut replica, &options));
        let mut core = Core::new(replica, &store, member_table, leases, &identity, &options);
        match access_feed::read(&store) {
            Ok(accesses) => {
                core.take_accesses(accesses);
                core.begin_client_urls(&client_urls::told(&options, core.accesses.is_any()));
            }
            // The store thread will hit the same error on its first entry and terminate the process.
            Err(error) => log::error!("the accesses of clients cannot be read: {error}"),
        }
        core.member_table_changed().expect("the level was looked at when the store was opened");
        core.heed_corruption(&[]);
        core.take_over_alarm();
        let store_options = store_thread::Options {
            origin: identity.member,
            replay_until: core.storage.positions.replay_until,
            piece_bytes: TRANSFER_PIECE_BYTES,
            flush_interval: options.flush_interval,
            pending_bytes_max: options.store.pending_bytes_max,
        };
        let threads = Threads::start(store_options, store, backend, log, &inbox, &beats);
        effects.into_iter().for_each(|effect| core.carry_out(effect));
        Rc::new(Engine {
            queries: Budget::new(options.queries_max),
            options,
            written: RefCell::new(identity.clone()),
            identity,
            core: RefCell::new(core),
            asked: RefCell::default(),
            waker: RefCell::new(Waker::noop().clone()),
            watching: RefCell::default(),
            watching_ticks: RefCell::default(),
            #[cfg(feature = "grpc")]
            measuring: Budget::new(2),
            answers: Budget::new(ANSWERS_BYTES_MAX),
            events: Budget::new(EVENTS_BYTES_MAX),
            stage: Cell::new(Stage::Running),
            threads,
            inbox,
            peers: RefCell::new(peers),
            questions: RefCell::default(),
            to_check: Slot::new(),
            logins: RefCell::default(),
            trust: RefCell::new(trust),
            https_key: RefCell::default(),
            opening: Arc::default(),
            renewed: Arc::default(),
            beats,
            dir,
        })
    }

    /// Calls `act` with the peer connections. Fails if there are none, for example because the member is stopping.
    pub(crate) fn with_peers<T>(&self, act: impl FnOnce(&Peers) -> Result<T, String>) -> Result<T, String> {
        let peers = self.peers.borrow();
        act(peers.as_ref().ok_or("this member has no peers, or is stopping")?)
    }

    /// Returns whether this board has the CA key, which it needs to admit other boards.
    pub(crate) fn has_ca_key(&self) -> bool {
        self.trust.borrow().as_ref().is_some_and(BoardTls::has_ca_key)
    }

    pub(crate) fn tls_dir(&self) -> PathBuf {
        self.dir.tls_dir()
    }

    /// Calls `read` with the current contents of `member.toml`.
    pub(crate) fn written<T>(&self, read: impl FnOnce(&Identity) -> T) -> T {
        read(&self.written.borrow())
    }

    /// Changes the names in `member.toml`. If the write fails, the change lasts only until the next start. This blocks
    /// on the disk, but the file is small and is rewritten only a few times in a member's life.
    pub(crate) fn rewrite(&self, change: impl FnOnce(&mut Identity)) -> Result<(), OpenError> {
        let mut written = self.written.borrow_mut();
        change(&mut written);
        self.dir.keep(written.clone()).map(drop)
    }

    /// Queues a request for the next turn.
    pub(crate) fn ask(&self, ask: Ask) {
        let mut asked = self.asked.borrow_mut();
        asked.push(ask);
        if asked.len() == 1 {
            self.nudge();
        }
    }

    /// Queues a request for the next turn and waits for the response.
    pub(crate) async fn request<T>(&self, ask: impl FnOnce(Rc<Slot<T>>) -> Ask) -> T {
        let slot = Slot::new();
        self.ask(ask(slot.clone()));
        slot.get().await
    }

    /// Schedules a turn, for work that does not arrive as a request.
    pub(crate) fn nudge(&self) {
        self.waker.borrow().wake_by_ref();
    }

    pub(crate) fn is_stopping(&self) -> bool {
        self.stage.get() != Stage::Running
    }

    /// Has every other voter been connected for a while?
    pub(crate) fn is_healthy(&self) -> bool {
        let voters = self.look(|core| core.voters());
        voters.into_iter().all(|id| id == self.identity.member || self.is_connected(id))
    }

    /// Returns whether the connection to `id` has been up for etcd's health interval. A newer connection may drop
    /// again.
    pub(crate) fn is_connected(&self, id: NodeId) -> bool {
        const STEADY: Duration = Duration::from_secs(5);
        self.peer_figures()
            .iter()
            .any(|peer| peer.id == id && peer.active_for.is_some_and(|time| time >= scaled(STEADY)))
    }

    /// Like `is_connected`, but also counts a connection that was only just established.
    pub(crate) fn is_reached(&self, id: NodeId) -> bool {
        self.reached().contains(&id)
    }

    /// The members that have an active connection with this member.
    pub(crate) fn reached(&self) -> Vec<NodeId> {
        self.peer_figures().iter().filter(|peer| peer.is_active).map(|peer| peer.id).collect()
    }

    pub(crate) fn peer_figures(&self) -> Vec<PeerFigures> {
        self.peers.borrow().as_ref().map_or_else(Vec::new, Peers::figures)
    }

    pub(crate) fn peer_reach(&self) -> Vec<PeerReach> {
        self.peers.borrow().as_ref().map_or_else(Vec::new, Peers::reach)
    }

    /// Calls `look` with mutable access to the core's state.
    pub(crate) fn look<T>(&self, look: impl FnOnce(&mut Core) -> T) -> T {
        look(&mut self.core.borrow_mut())
    }

    /// Waits until a condition on the engine's state holds.
    pub(crate) async fn until(&self, mut holds: impl FnMut(&mut Core) -> bool) {
        self.until_among(&self.watching, |core| holds(core).then_some(())).await;
    }

    /// Like [Engine::until], but waits for at most `limit`. Returns whether the condition was met.
    pub(crate) async fn until_within(&self, limit: Duration, holds: impl FnMut(&mut Core) -> bool) -> bool {
        within(limit, self.until(holds)).await.is_some()
    }

    /// Waits until a leader is known.
    pub(crate) async fn leader(&self) -> NodeId {
        self.until_among(&self.watching, |core| core.leader()).await
    }

    /// Like [Engine::until], but checks only after each tick. Use it for long-lived waits, which would otherwise slow
    /// down every request.
    pub(crate) async fn until_seen_at_a_tick(&self, mut holds: impl FnMut(&mut Core) -> bool) {
        self.find_at_a_tick(|core| holds(core).then_some(())).await;
    }

    /// Calls `find` now and after each tick, until it returns a value.
    pub(crate) async fn find_at_a_tick<T>(&self, find: impl FnMut(&mut Core) -> Option<T>) -> T {
        self.until_among(&self.watching_ticks, find).await
    }

    async fn until_among<T>(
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

    /// Shuts down gracefully: rejects new requests, finishes those in progress, and flushes pending changes to the
    /// database. Each step has a timeout.
    pub(crate) async fn stop(&self) {
        if self.is_stopping() {
            return self.until(|_| self.stage.get() == Stage::Stopped).await;
        }
        self.hand_over().await;
        self.stage.set(Stage::Stopping);
        self.until_within(self.request_timeout(), |core| core.is_idle()).await;
        // The flush may time out, so send the final jobs to the WAL first.
        self.threads.log.send_all(&mut self.look(Core::end_log));
        // Wait only for entries applied so far, so that later writes by other members cannot delay shutdown.
        let applied = self.look(|core| core.storage.positions.applied);
        self.ask(Ask::Store(StoreJob::FlushAll));
        if !self.until_within(STOP_FLUSH_MAX, |core| core.storage.positions.flushed >= applied).await {
            log::warn!("stopping without a last flush: the log holds what it would have written");
        }
        let peers = self.peers.borrow_mut().take();
        if let Some(peers) = peers {
            peers.stop().await;
        }
        self.stage.set(Stage::Stopped);
        wake(&self.watching);
        self.ask(Ask::Store(StoreJob::Beat));
    }

    /// Transfers leadership before shutdown, so that the other members need not wait for an election timeout.
    async fn hand_over(&self) {
        if !self.look(|core| core.is_leader() && core.membership().voters.len() > 1) {
            return;
        }
        let handed_over = async {
            if self.request(|slot| Ask::TransferLeader(None, slot)).await.is_ok() {
                self.until(|core| !core.is_leader() && core.leader().is_some()).await;
            }
        };
        if within(2 * self.look(|core| core.options.election), handed_over).await.is_none() {
            log::warn!("no other member took over leadership in time");
        }
    }

    fn poll(&self, context: &mut Context<'_>, clock: &mut Clock) -> Poll<Result<(), Failure>> {
        self.waker.borrow_mut().clone_from(context.waker());
        if self.stage.get() == Stage::Stopped {
            return Poll::Ready(Ok(()));
        }
        let ticked = self.poll_timer(context, &mut clock.tick);
        let mut core = self.core.borrow_mut();
        self.inbox.take(&mut core.inbox.reports, context.waker());
        self.hear_peers(&mut core, context.waker());
        let asked = mem::take(&mut *self.asked.borrow_mut());
        let is_news = ticked || !core.inbox.reports.is_empty() || !core.inbox.peer_events.is_empty();
        if let Err(failure) = core.turn(ticked, asked) {
            return Poll::Ready(Err(failure));
        }
        if ticked && core.wants_round_trips() {
            let figures = self.peer_figures();
            core.round_trips(figures.iter().filter_map(|peer| Some((peer.id, peer.round_trip?))));
        }
        if ticked && core.wants_links() {
            core.note_links(&self.reached());
        }
        if ticked && core.wants_reach() {
            core.tell_reach(&self.peer_reach());
        }
        if ticked && core.lacks_leader(Instant::now()) {
            core.warn_without_leader(&self.peer_reach());
        }
        self.tell_peers(&mut core);
        if mem::take(&mut core.storage.is_whole_again) {
            self.dir.begin_starts_anew(&mut self.written.borrow_mut());
        }
        if let Some(revision) = core.alarms.keys_to_check.take() {
            self.to_check.put(revision);
        }
        self.threads.log.send_all(&mut core.outbox.to_log);
        self.threads.store.send_all(&mut core.outbox.to_store);
        clock.wake_at(core.deadline(), context);
        drop(core);
        if is_news {
            wake(&self.watching);
        }
        if ticked {
            wake(&self.watching_ticks);
        }
        Poll::Pending
    }

    fn hear_peers(&self, core: &mut Core, waker: &Waker) {
        if let Some(peers) = &*self.peers.borrow() {
            peers.take(&mut core.inbox.peer_events, waker);
            let mut questions = self.questions.borrow_mut();
            core.inbox.peer_events.retain_mut(|event| !questions.takes(event));
        }
    }

    fn tell_peers(&self, core: &mut Core) {
        match &*self.peers.borrow() {
            Some(peers) => {
                let node = core.replica.node();
                peers.set_standing(node.last(), node.two_voters(), node.is_old());
                peers.set_last_candidacy(node.last_candidacy());
                node.term_start().into_iter().for_each(|start| peers.set_term_start(start));
                core.peer_table().into_iter().for_each(|peer_table| peers.set_members(peer_table));
                core.outbox.to_peers.drain(..).for_each(|message| peers.send(message));
            }
            // Raft tolerates lost messages.
            None => core.outbox.to_peers.clear(),
        }
    }

    /// How long a request waits for its response.
    pub(crate) fn request_timeout(&self) -> Duration {
        self.look(|core| core.options.request_timeout)
    }

    fn poll_timer(&self, context: &mut Context<'_>, timer: &mut Timer) -> bool {
        if std::pin::Pin::new(&mut *timer).poll(context).is_pending() {
            return false;
        }
        self.beats.engine.moved();
        // Schedule from now, not from when the tick was due. A suspended process must not catch up on missed ticks.
        timer.set_after(self.look(|core| core.options.heartbeat));
        // Poll the timer again to register this future's waker.
        let _ = std::pin::Pin::new(timer).poll(context);
        true
    }
}

fn wake(watching: &RefCell<Vec<Waker>>) {
    let watching = mem::take(&mut *watching.borrow_mut());
    watching.into_iter().for_each(Waker::wake);
}

/// The timers of the engine.
struct Clock {
    tick: Timer,
    /// Fires at deadlines that are independent of ticks: lease expiry and watch progress notifications.
    alarm: Timer,
    alarm_at: Option<Instant>,
}

impl Clock {
    fn wake_at(&mut self, moment: Option<Instant>, context: &mut Context<'_>) {
        if moment == self.alarm_at {
            return;
        }
        self.alarm_at = moment;
        match moment {
            Some(moment) => self.alarm.set_at(moment),
            None => self.alarm = Timer::never(),
        }
        if std::pin::Pin::new(&mut self.alarm).poll(context).is_ready() {
            context.waker().wake_by_ref();
        }
    }
}

/// The timeout for the final flush at shutdown. By default, systemd kills the process after 90 s.
const STOP_FLUSH_MAX: Duration = Duration::from_secs(20);

/// Runs the member until it stops or fails.
pub(crate) async fn run(engine: Rc<Engine>) -> Result<(), Failure> {
    let mut clock =
        Clock { tick: Timer::after(engine.options.heartbeat), alarm: Timer::never(), alarm_at: None };
    poll_fn(|context| engine.poll(context, &mut clock)).await
}
