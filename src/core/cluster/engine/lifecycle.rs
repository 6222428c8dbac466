//! Starts the engine (the member's event loop) and its threads, and shuts them down gracefully.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use solder_base::signal::within;
use solder_peer::Peers;

use super::opened::OpenedMember;
use super::replica_options::TRANSFER_CHUNK_BYTES;
use super::state::begin_first_election;
use super::{Budgets, Connections, Engine, EngineRequest, EngineState, Wakeups, Workers};
use crate::board::{boot_marker, store_crashes};
use crate::threads::Threads;
use crate::threads::liveness::ProgressClocks;
use crate::threads::oneshot::Slot;
use crate::threads::reports::ReportInbox;
use crate::threads::store_thread::{self, RepairStage, StoreJob};
use crate::threads::token_feed::TokenRow;

/// The timeout for the final flush at shutdown. By default, systemd kills the process after 90 s.
const FINAL_FLUSH_TIMEOUT: Duration = Duration::from_secs(20);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Lifecycle {
    Running,
    /// The member accepts no new requests.
    Stopping,
    Stopped,
}

impl Engine {
    /// Starts the threads. The member makes progress once `run` is polled.
    pub(crate) fn start(opened: OpenedMember, peers: Option<Peers>) -> Rc<Engine> {
        let OpenedMember { options, identity, mut replica, store, backend, wal, dir, .. } = opened;
        let has_lost_power = replica.node().has_lost_power();
        let mut effects = replica.start();
        // The only member campaigns immediately. In a larger cluster this does nothing.
        effects.extend(begin_first_election(&mut replica, &options.timing));

        let OpenedMember { member_table, leases, tokens, access, repairs, .. } = opened;
        let options = Rc::new(options);
        let mut state =
            EngineState::new(replica, &store, member_table, leases, identity, options.clone());
        if let Some(failure) = opened.failure {
            state.halt(failure);
        } else if RepairStage::at_start(&store, &repairs) != RepairStage::Intact {
            state.on_damaged_at_start(store_crashes::crashed_rechecks(&options.data_dir));
        }
        load_stored_state(&mut state, tokens);

        let store_options = store_thread::Options {
            origin: state.view.id(),
            starts_halted: state.view.has_storage_failed(),
            replay_until: state.view.storage.progress.replay_until,
            chunk_bytes: TRANSFER_CHUNK_BYTES,
            flush_interval: options.storage.flush_interval,
            pending_bytes_max: options.storage.store.pending_bytes_max,
            data_dir: options.data_dir.clone(),
            auto_repair: options.recovery.auto_repair,
            repairs: repairs.clone(),
        };
        let inbox = Arc::new(ReportInbox::default());
        let liveness = ProgressClocks::new();
        let hot_keys = store.hot_keys().clone();
        let access_file = access.file.clone();
        let threads = Threads::start(store_options, store, access, backend, wal, &inbox, &liveness);

        for effect in effects {
            state.execute(effect);
        }

        Rc::new(Engine {
            budgets: Budgets::new(&options),
            options,
            id: state.view.id(),
            start_number: state.view.identity.starts.last().number,
            has_power_cut_marker: Cell::new(has_lost_power),
            state: RefCell::new(state),
            queue: RefCell::default(),
            polled_trace: RefCell::default(),
            wakeups: Wakeups::new(),
            stage: Cell::new(Lifecycle::Running),
            workers: Workers { threads, inbox, hot_keys, repairs, access_file, liveness },
            connections: Connections::new(peers),
            rpcs: RefCell::default(),
            next_comparison: Slot::new(),
            dir,
        })
    }

    pub(crate) fn is_stopping(&self) -> bool {
        self.stage.get() != Lifecycle::Running
    }

    /// Shuts down gracefully: rejects new requests, finishes those in progress, and flushes pending
    /// changes to the database. Each step has a timeout.
    pub(crate) async fn stop(&self) {
        if self.is_stopping() {
            self.wait_until(|| self.stage.get() == Lifecycle::Stopped).await;
            return;
        }

        self.resign_leadership().await;
        self.stage.set(Lifecycle::Stopping);
        self.wait_with_timeout(self.timing().request_timeout, || self.state().is_idle()).await;
        self.final_flush().await;
        store_crashes::forget(&self.options.data_dir);
        boot_marker::on_clean_stop(&self.dir.db());

        if let Some(peers) = self.connections.take() {
            peers.stop().await;
        }

        self.stage.set(Lifecycle::Stopped);
        self.wakeups.on_input.wake_all();
        // Any request wakes the event loop, which then sees `Stopped` and completes.
        self.submit(EngineRequest::Store(StoreJob::Ping));
    }

    async fn final_flush(&self) {
        // The flush may time out, so first let the WAL record the latest commit index.
        let mut wal_jobs = self.with_state(EngineState::final_wal_jobs);
        self.workers.threads.wal.send_all(&mut wal_jobs);

        // The flush may never fit, and a restart is one of the fixes.
        if self.view().is_map_full() {
            return;
        }

        // Wait only for entries applied so far, so that later writes by other members cannot delay
        // shutdown.
        let applied = self.view().applied_index();
        self.flush();

        let is_flushed =
            || self.view().storage.progress.flushed >= applied || self.view().is_repairing();
        let has_finished = self.wait_with_timeout(FINAL_FLUSH_TIMEOUT, is_flushed).await;
        if !has_finished {
            log::warn!("stopping without a final flush. The unflushed writes are safe in the WAL");
        }
    }

    /// Transfers leadership before shutdown, so that the other members need not wait for an
    /// election timeout.
    async fn resign_leadership(&self) {
        if !self.view().is_leader() || self.membership().voters.len() <= 1 {
            return;
        }

        let handed_over = async {
            // Raft abandons a transfer if the successor goes offline. Then choose another.
            while self.begin_leader_transfer(None).await.is_ok() {
                self.wait_until(|| self.raft().accepts_proposals()).await;
            }
        };

        let timed_out = within(2 * self.timing().election, handed_over).await.is_none();
        if timed_out {
            log::warn!("no other member took over leadership in time");
        }
    }
}

/// Puts the stored access tokens, member table and alarms into effect, as if they had just been
/// applied.
fn load_stored_state(state: &mut EngineState, tokens: Vec<TokenRow>) {
    state.update_access_rows(tokens);
    state.member_table_changed().expect("the feature level was checked when the store was opened");
    state.policies.alarms.on_start(&state.view);
}
