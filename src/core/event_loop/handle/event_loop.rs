//! The main thread's event loop. In each *turn*, it collects the engine's inputs, calls
//! `Engine::turn`, and dispatches the outputs.
//!
//! ```text
//!   API ------ queue ---+                   +--> to_wal    one batch, one wakeup
//!   threads -- inbox ---+--> Engine::turn --+--> to_store  one batch, one wakeup
//!   peers ----- events -+                   +--> to_peers, calls, events
//! ```
//!
//! Requests never make the loop wait for the disk. Its future is polled first whenever the main
//! thread wakes.

use std::future::poll_fn;
use std::mem;
use std::pin::Pin;
use std::task::{Context, Poll, Waker};
use std::time::Instant;

use async_io::Timer;
use solder_base::blocking::unblock;
use solder_base::logging;
use solder_datadir::board::boot_marker;
use solder_datadir::clock::{self, role_times};
use solder_engine::{Engine, EngineEvent, FatalError, Inputs, Observations, Outputs};
use solder_peer::PeerEvent;

use super::block_on::SleepMode;
use super::{EngineHandle, Lifecycle};

impl EngineHandle {
    /// Runs the member until it stops or fails.
    pub async fn run(&self, on_event: impl Fn(&EngineEvent)) -> Result<(), FatalError> {
        // Each turn empties these, so their allocations are reused.
        let mut inputs = Inputs::default();
        let mut outputs = Outputs::default();
        let mut alarm = Alarm { timer: Timer::never(), timer_at: None };

        poll_fn(|context| {
            self.wakeups.event_loop.borrow_mut().clone_from(context.waker());
            if self.stage.get() == Lifecycle::Stopped {
                return Poll::Ready(Ok(()));
            }

            let wake_at = self.turn(&mut inputs, &mut outputs, context.waker());
            self.deliver_events(&mut outputs.events, &on_event);
            if let Some(error) = outputs.exit.take() {
                return Poll::Ready(Err(error));
            }

            self.schedule_wake(wake_at, &mut alarm, context);
            Poll::Pending
        })
        .await
    }

    /// Passes the events of the start to `on_event`, for a caller that cannot wait for a turn.
    pub fn deliver_first_events(&self, on_event: impl Fn(&EngineEvent)) {
        self.deliver_events(&mut self.with_engine(Engine::take_events), on_event);
    }

    /// `on_event` may call the engine.
    fn deliver_events(&self, events: &mut Vec<EngineEvent>, on_event: impl Fn(&EngineEvent)) {
        for event in events.drain(..) {
            match event {
                EngineEvent::MembersChanged => {
                    logging::set_member_names(self.member_table().names())
                }
                EngineEvent::RoleStamped(unix_time_s) => role_times::remember_stamp(unix_time_s),
                _ => {}
            }
            on_event(&event);
        }
    }

    /// Runs one turn, and wakes waiting tasks. Returns when the next turn is due.
    fn turn(&self, inputs: &mut Inputs, outputs: &mut Outputs, waker: &Waker) -> Instant {
        let mut engine = self.engine.borrow_mut();
        let now = Instant::now();

        let ticks = engine.is_tick_due(now);
        if ticks {
            inputs.observations = Some(self.observe(&mut engine, now));
        }
        self.workers.inbox.take(&mut inputs.reports, waker);
        self.receive_from_peers(&mut inputs.peer_events, waker);
        mem::swap(&mut inputs.requests, &mut self.queue.borrow_mut());
        let has_input = !inputs.reports.is_empty() || !inputs.peer_events.is_empty();

        mem::swap(outputs, engine.turn(now, inputs));
        if outputs.exit.is_none() {
            self.dispatch(&engine, outputs);
        }

        if ticks || has_input {
            self.wakeups.on_input.wake_all();
        }
        if ticks {
            self.workers.liveness.engine.record_progress();
            self.wakeups.on_tick.wake_all();
        }
        engine.wake_at()
    }

    fn observe(&self, engine: &mut Engine, now: Instant) -> Observations {
        let clocks = &self.workers.liveness;
        let overdue_write = clocks.overdue_write().filter(|_| !engine.status().storage.has_failed);
        if overdue_write.is_some() {
            clocks.excuse_storage_threads();
        }

        Observations {
            unix_time_s: clock::unix_time().as_secs(),
            overdue_write,
            links: engine.needs_links(now).then(|| self.connections.links()),
        }
    }

    /// Takes the peers' events. Requests and responses outside Raft, such as lease renewals, go to
    /// `rpcs` instead.
    fn receive_from_peers(&self, events: &mut Vec<PeerEvent>, waker: &Waker) {
        if let Some(peers) = &*self.connections.peers() {
            peers.take_events(events, waker);

            let mut rpcs = self.rpcs.borrow_mut();
            events.retain_mut(|event| !rpcs.try_consume(event));
        }
    }

    fn dispatch(&self, engine: &Engine, outputs: &mut Outputs) {
        if outputs.is_halted {
            drop(self.connections.take());
            self.workers.threads.wal.close();
        }
        self.send_to_peers(engine, outputs);

        if mem::take(&mut outputs.rollback_repaired) {
            self.dir.reset_starts(&mut self.identity.borrow_mut());
        }
        if !engine.raft().has_lost_power() && self.start.has_power_cut_marker.take() {
            let dir = self.dir.db();
            unblock(move || boot_marker::forget_power_cut(&dir)).detach();
        }
        for call in outputs.calls.drain(..) {
            self.calls.0.try_send(call).expect("the channel is open, and has no limit");
        }

        self.workers.threads.wal.send_all(&mut outputs.to_wal);
        self.workers.threads.store.send_all(&mut outputs.to_store);
    }

    /// Sends the messages, after giving the `peer` crate the current Raft state and any new member
    /// table.
    fn send_to_peers(&self, engine: &Engine, outputs: &mut Outputs) {
        let table = outputs.peer_table.take();
        let Some(peers) = &*self.connections.peers() else {
            // Raft tolerates lost messages.
            outputs.to_peers.clear();
            return;
        };

        // Peers exchange this state in their handshakes, to detect a disk that has lost writes.
        let node = engine.raft();
        peers.set_raft_status(node.last(), node.two_voters(), node.is_rolled_back());
        peers.set_history(node.history_report());
        peers.set_last_candidacy(node.last_candidacy());
        peers.set_has_kept_power(!node.has_lost_power());
        if let Some(start) = node.term_start() {
            peers.set_term_start(start);
        }
        if let Some(table) = table {
            peers.set_members(table);
            peers.set_timeouts(engine.timing().calls());
        }

        for message in outputs.to_peers.drain(..) {
            peers.send(message);
        }
    }

    /// Arranges a turn at `wake_at`. An idle main thread times its own sleep (see `block_on`), and
    /// a busy one needs a timer.
    fn schedule_wake(&self, wake_at: Instant, alarm: &mut Alarm, context: &mut Context<'_>) {
        if let SleepMode::Idle { .. } = self.wakeups.sleep_mode.get() {
            self.wakeups.sleep_mode.set(SleepMode::Idle { wake_at });
            alarm.set(None, context);
        } else {
            alarm.set(Some(wake_at), context);
        }
    }
}

/// Wakes the event loop. The timer is replaced only if its time changes.
struct Alarm {
    timer: Timer,
    /// When `timer` fires, or `None` if it never does.
    timer_at: Option<Instant>,
}

impl Alarm {
    fn set(&mut self, at: Option<Instant>, context: &mut Context<'_>) {
        if self.timer_at != at {
            self.timer_at = at;
            self.timer = match at {
                Some(at) => Timer::at(at),
                None => Timer::never(),
            };
        }

        // Polling registers the waker with the timer.
        let has_fired = Pin::new(&mut self.timer).poll(context).is_ready();
        if has_fired {
            context.waker().wake_by_ref();
        }
    }
}
