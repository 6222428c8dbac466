//! The main thread's event loop. It feeds input to `EngineState` and dispatches the output.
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
//! Requests never make the loop wait for the disk. Its future is polled first whenever the main
//! thread wakes.
//!
//! A *tick* is Raft's unit of time: one heartbeat interval. An idle learner sleeps through ticks
//! that would have no effect, and its next turn delivers them all.

use std::future::poll_fn;
use std::mem;
use std::pin::Pin;
use std::task::{Context, Poll, Waker};
use std::time::Instant;

use async_io::Timer;
use solder_base::blocking::unblock;
use solder_peer::PeerEvent;
use solder_replica::{Event, PeerMessage};

use super::block_on::SleepMode;
use super::clock::TickClock;
use super::policy::Policies;
use super::{Engine, EngineEvent, EngineState, FatalError, Lifecycle};
use crate::board::boot_marker;

impl Engine {
    /// Runs the member until it stops or fails.
    pub(crate) async fn run(&self, on_event: impl Fn(&EngineEvent)) -> Result<(), FatalError> {
        let mut timers = EngineTimers::new(Instant::now() + self.options.timing.heartbeat);

        poll_fn(|context| {
            self.wakeups.event_loop.borrow_mut().clone_from(context.waker());
            if self.stage.get() == Lifecycle::Stopped {
                return Poll::Ready(Ok(()));
            }

            // The events of a failed turn may explain the failure, so they are delivered too.
            let result = self.turn(context, &mut timers);
            self.deliver_events(&on_event);

            match result {
                Ok(()) => Poll::Pending,
                Err(error) => Poll::Ready(Err(error)),
            }
        })
        .await
    }

    /// Passes the pending events to `on_event`, which may call the engine.
    pub(crate) fn deliver_events(&self, on_event: impl Fn(&EngineEvent)) {
        while let Some(event) = self.with_state(|state| state.outbox.events.pop_front()) {
            on_event(&event);
        }
    }

    /// Collects the input, handles it, dispatches the output, and wakes waiting tasks.
    fn turn(&self, context: &mut Context<'_>, timers: &mut EngineTimers) -> Result<(), FatalError> {
        let mut state = self.state.borrow_mut();
        let now = Instant::now();

        // `EngineState::turn` delivers the last tick, and runs the periodic checks once.
        let ticks = timers.clock.take_due(now, state.view.timing.heartbeat);
        for _ in 1..ticks {
            state.step(Event::Tick);
        }
        let ticked = ticks > 0;

        self.workers.inbox.take(&mut state.inbox.reports, context.waker());
        self.receive_from_peers(&mut state, context.waker());
        let has_input = !state.inbox.reports.is_empty() || !state.inbox.peer_events.is_empty();
        timers.record_input(&state, ticked);

        state.turn(ticked, self.queue.take())?;
        if ticked {
            self.check_links(&mut state);
            self.check_disk(&mut state);
        }
        self.dispatch_output(&mut state);

        let wake_at = timers.next_wake(&state, now);
        self.schedule_wake(wake_at, timers, context);
        drop(state);

        if ticked || has_input {
            self.wakeups.on_input.wake_all();
        }
        if ticked {
            self.workers.liveness.engine.record_progress();
            self.wakeups.on_tick.wake_all();
        }
        Ok(())
    }

    /// Arranges a turn at `wake_at`. An idle main thread times its own sleep (see `block_on`), and
    /// a busy one needs a timer.
    fn schedule_wake(
        &self,
        wake_at: Instant,
        timers: &mut EngineTimers,
        context: &mut Context<'_>,
    ) {
        if let SleepMode::Idle { .. } = self.wakeups.sleep_mode.get() {
            self.wakeups.sleep_mode.set(SleepMode::Idle { wake_at });
            timers.set_timer(None, context);
        } else {
            timers.set_timer(Some(wake_at), context);
        }
    }

    /// Passes the status of the peer connections to the policies, if it is time to check them.
    fn check_links(&self, state: &mut EngineState) {
        let view = &state.view;
        let Policies { autopilot, link_tester, .. } = &mut state.policies;
        if autopilot.is_link_check_due(view) {
            autopilot.record_connected(view, &self.connections.reachable_peers());
        }
        if link_tester.start_check_if_due(view) {
            state.outbox.to_peers.extend(link_tester.take_report(view, &self.connections.links()));
        }
    }

    fn check_disk(&self, state: &mut EngineState) {
        let clocks = &self.workers.liveness;
        let overdue = clocks.overdue_write().filter(|_| !state.view.has_storage_failed());
        if overdue.is_some() {
            clocks.excuse_storage_threads();
        }
        if let Some(is_hung) = state.policies.hung_disk.on_tick(overdue) {
            state.step(Event::DiskHung(is_hung));
        }
    }

    fn dispatch_output(&self, state: &mut EngineState) {
        if state.view.has_storage_failed() {
            drop(self.connections.take());
            state.outbox.to_wal.clear();
            self.workers.threads.wal.close();
        }
        self.send_to_peers(state);

        // Peers detect a disk that has lost writes by the list of process starts in `member.toml`.
        // After the repair, reset the list so that they do not detect the same loss again.
        if mem::take(&mut state.outbox.rollback_repaired) {
            self.dir.reset_starts(&mut state.view.identity);
        }
        if !state.view.node().has_lost_power() && self.has_power_cut_marker.take() {
            let dir = self.dir.db();
            unblock(move || boot_marker::forget_power_cut(&dir)).detach();
        }
        // After a compaction, wake the task that hashes the keys for comparison with other members.
        if let Some(compaction) = state.outbox.next_comparison.take() {
            self.next_comparison.put(compaction);
        }

        self.workers.threads.wal.send_all(&mut state.outbox.to_wal);
        self.workers.threads.store.send_all(&mut state.outbox.to_store);
    }

    /// Moves peer events into the inbox. Requests and responses outside Raft, such as lease
    /// renewals, go to `rpcs` instead.
    fn receive_from_peers(&self, state: &mut EngineState, waker: &Waker) {
        if let Some(peers) = &*self.connections.peers() {
            peers.take_events(&mut state.inbox.peer_events, waker);

            let mut rpcs = self.rpcs.borrow_mut();
            state.inbox.peer_events.retain_mut(|event| !rpcs.try_consume(event));
        }
    }

    /// Sends the queued messages, after giving the `peer` crate the current Raft state and any new
    /// member table.
    fn send_to_peers(&self, state: &mut EngineState) {
        let Some(peers) = &*self.connections.peers() else {
            // Raft tolerates lost messages.
            state.outbox.to_peers.clear();
            return;
        };

        // Peers exchange this state in their handshakes, to detect a disk that has lost writes.
        let node = state.view.node();
        peers.set_raft_status(node.last(), node.two_voters(), node.is_rolled_back());
        peers.set_history(node.history_report());
        peers.set_last_candidacy(node.last_candidacy());
        peers.set_has_kept_power(!node.has_lost_power());
        if let Some(start) = node.term_start() {
            peers.set_term_start(start);
        }
        if let Some(table) = state.take_peer_table() {
            peers.set_members(table);
            peers.set_timeouts(state.view.timing.calls());
        }

        for message in state.outbox.to_peers.drain(..) {
            peers.send(message);
        }
    }
}

/// The timers of the engine.
struct EngineTimers {
    clock: TickClock,
    /// The state may have changed since the last tick, so the next tick must not be delayed.
    needs_tick: bool,
    /// The next lease expiry or watch progress notification, as of the previous turn.
    deadline: Option<Instant>,
    timer: Timer,
    /// When `timer` fires, or `None` if it never does.
    timer_at: Option<Instant>,
}

impl EngineTimers {
    fn new(first_tick: Instant) -> EngineTimers {
        EngineTimers {
            clock: TickClock::new(first_tick),
            needs_tick: true,
            deadline: None,
            timer: Timer::never(),
            timer_at: None,
        }
    }

    /// Updates `needs_tick` from the input of a turn. Raft messages alone need no tick.
    fn record_input(&mut self, state: &EngineState, ticked: bool) {
        let is_raft =
            |event: &PeerEvent| matches!(event, PeerEvent::Received(PeerMessage::Raft(_)));
        let has_other_input =
            !state.inbox.reports.is_empty() || !state.inbox.peer_events.iter().all(is_raft);

        if has_other_input {
            self.needs_tick = true;
        } else if ticked {
            self.needs_tick = false;
        }
    }

    /// Returns when the next turn is due, after a turn that began at `now`.
    fn next_wake(&mut self, state: &EngineState, now: Instant) -> Instant {
        let may_skip_ticks = state.is_idle() && !self.needs_tick;
        let idle_ticks = if may_skip_ticks { state.view.replica.idle_ticks() } else { 0 };
        let next_tick = self.clock.plan_sleep(idle_ticks, state.view.timing.heartbeat);

        let previous_deadline = mem::replace(&mut self.deadline, state.deadline());
        let Some(deadline) = self.deadline else { return next_tick };

        // If the deadline was already due in this turn and has not moved, its work is blocked.
        // Waking for it again would make the loop spin, so retry at the next tick.
        let is_stuck = previous_deadline == Some(deadline) && deadline <= now;
        if is_stuck { next_tick } else { deadline.min(next_tick) }
    }

    fn set_timer(&mut self, at: Option<Instant>, context: &mut Context<'_>) {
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
