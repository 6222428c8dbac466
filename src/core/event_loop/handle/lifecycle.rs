//! Starts the engine (the member's event loop) and its threads, and shuts them down gracefully.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::{Duration, Instant};

use fastrand::Rng;
use solder_base::signal::within;
use solder_datadir::board::record::CONFLICTS;
use solder_datadir::board::{boot_marker, store_crashes};
use solder_engine::storage::store_worker::StoreJob;
use solder_engine::{Engine, Request};
use solder_peer::Peers;
use solder_raft::Node;

use super::opened::OpenedMember;
use super::{Budgets, Connections, EngineHandle, ProcessFacts, Wakeups, Workers};
use crate::threads::Threads;
use crate::threads::liveness::ProgressClocks;

/// The timeout for the final flush at shutdown. By default, systemd kills the process after 90 s.
const FINAL_FLUSH_TIMEOUT: Duration = Duration::from_secs(20);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Lifecycle {
    Running,
    /// The member accepts no new requests.
    Stopping,
    Stopped,
}

impl EngineHandle {
    /// Starts the threads. The member makes progress once `run` is polled.
    pub fn start(opened: OpenedMember, peers: Option<Peers>) -> Rc<EngineHandle> {
        let OpenedMember { options, identity, mut loaded, host, backend, wal, dir, .. } = opened;
        loaded.conflicts = CONFLICTS.file(dir.path()).load_if_intact().unwrap_or_default();
        loaded.crashed_rechecks = store_crashes::crashed_rechecks(dir.path());

        let inbox = loaded.inbox.clone();
        let repairs = loaded.repairs.clone();
        let hot_keys = loaded.store.hot_keys().clone();
        let has_lost_power = loaded.replica.node().has_lost_power();
        let (engine, store) =
            Engine::start(options.for_engine(&identity), loaded, Rng::new(), Instant::now());

        let liveness = ProgressClocks::new();
        let threads = Threads::start(wal, store, backend, host.clone(), &inbox, &liveness);

        Rc::new(EngineHandle {
            budgets: Budgets::new(&options),
            options,
            id: identity.member,
            start: ProcessFacts {
                number: identity.starts.last().number,
                founded_s: identity.founded_s,
                has_power_cut_marker: Cell::new(has_lost_power),
            },
            identity: RefCell::new(identity),
            engine: RefCell::new(engine),
            queue: RefCell::default(),
            polled_trace: RefCell::default(),
            wakeups: Wakeups::new(),
            stage: Cell::new(Lifecycle::Running),
            workers: Workers { threads, inbox, hot_keys, repairs, host, liveness },
            connections: Connections::new(peers),
            rpcs: RefCell::default(),
            calls: smol::channel::unbounded(),
            dir,
        })
    }

    pub fn is_stopping(&self) -> bool {
        self.stage.get() != Lifecycle::Running
    }

    /// Shuts down gracefully: rejects new requests, finishes those in progress, and flushes pending
    /// changes to the database. Each step has a timeout.
    pub async fn stop(&self) {
        if self.is_stopping() {
            self.wait_until(|| self.stage.get() == Lifecycle::Stopped).await;
            return;
        }

        self.resign_leadership().await;
        self.stage.set(Lifecycle::Stopping);
        self.wait_with_timeout(self.timing().request_timeout, || self.read(Engine::is_idle)).await;
        self.final_flush().await;
        store_crashes::forget(&self.options.data_dir);
        boot_marker::on_clean_stop(&self.dir.db());

        if let Some(peers) = self.connections.take() {
            peers.stop().await;
        }

        self.stage.set(Lifecycle::Stopped);
        self.wakeups.on_input.wake_all();
        // Any request wakes the event loop, which then sees `Stopped` and completes.
        self.submit(Request::Store(StoreJob::Ping));
    }

    async fn final_flush(&self) {
        // The flush may time out, so first let the WAL record the latest commit index.
        let mut wal_jobs = self.with_engine(Engine::shut_down);
        self.workers.threads.wal.send_all(&mut wal_jobs);

        // The flush may never fit, and a restart is one of the fixes.
        if self.status().is_map_full() {
            return;
        }

        // Wait only for entries applied so far, so that later writes by other members cannot delay
        // shutdown.
        let applied = self.status().storage.applied;
        self.flush();

        let is_flushed =
            || self.status().storage.flushed >= applied || self.status().is_repairing();
        let has_finished = self.wait_with_timeout(FINAL_FLUSH_TIMEOUT, is_flushed).await;
        if !has_finished {
            log::warn!("stopping without a final flush. The unflushed writes are safe in the WAL");
        }
    }

    /// Transfers leadership before shutdown, so that the other members need not wait for an
    /// election timeout.
    async fn resign_leadership(&self) {
        if !self.status().is_leader || self.membership().voters.len() <= 1 {
            return;
        }

        let handed_over = async {
            // Raft abandons a transfer if the successor goes offline. Then choose another.
            while self.begin_leader_transfer(None).await.is_ok() {
                self.wait_until(|| self.read_raft(Node::accepts_proposals)).await;
            }
        };

        let timed_out = within(2 * self.timing().election, handed_over).await.is_none();
        if timed_out {
            log::warn!("no other member took over leadership in time");
        }
    }
}
