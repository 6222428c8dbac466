//! The cluster as the simulated boards see it. There is no Raft here: one store commits all writes,
//! and each board has a local store that follows it with a delay. Faults delay or lose requests and
//! responses, and make the store reject writes.
//!
//! The fault simulator (`World`) runs the real device controller of each board (`b0`, `b1`, ...) in
//! virtual time. The calls to a `model` serve the `priorities` tests, and do nothing in other runs.
//!
//! A revision is an index into `store.history`: revision `n` is at index `n - 1`. So
//! `history.len()` is the newest revision, and `history[n..]` is everything after revision `n`. A
//! local store has no data of its own. It is just a number, the board's `applied_revision`.

use std::mem;
use std::time::Duration;

use solder_base::types::{Error, ReservePurpose, TxnRequest};
use solder_device_logic::reserves;

use super::{BoardId, World};
use crate::priorities::Observation;
use crate::time::{GRACE, millis, secs};

/// How long a board waits for a response that never comes.
pub(crate) const REQUEST_TIMEOUT: Duration = secs(7);

/// A store that is over its quota keeps a *reserve* for device reports and "off" commands. Ordinary
/// writes may not use it.
pub(crate) const NO_RESERVE: Option<ReservePurpose> = None;

impl World {
    /// Returns whether the cluster has a quorum, and this board can reach it.
    pub(crate) fn is_connected(&self, board_id: BoardId) -> bool {
        self.has_quorum() && self.now >= self.boards[board_id].faults.partition_until
    }

    /// Returns whether the board's link delivers heartbeats and small requests, but no entries.
    pub(crate) fn misses_entries(&self, board_id: BoardId) -> bool {
        self.now < self.boards[board_id].faults.lost_entries_until
    }

    /// A member that misses entries believes that it is current until its check is overdue.
    fn believes_to_be_current(&self, board_id: BoardId) -> bool {
        let noticed_at = self.boards[board_id].faults.lost_entries_since + GRACE.overdue_after;
        self.is_connected(board_id) && !(self.misses_entries(board_id) && self.now >= noticed_at)
    }

    pub(crate) fn has_quorum(&self) -> bool {
        self.now >= self.faults.outage_until
    }

    pub(crate) fn is_over_quota(&self) -> bool {
        self.now < self.faults.over_quota_until
    }

    /// Returns whether the cluster has a NOSPACE or a CORRUPT alarm.
    pub(crate) fn has_alarm(&self) -> bool {
        self.is_over_quota() || self.now < self.faults.corrupt_until
    }

    fn rejects_all_writes(&self) -> bool {
        self.now < self.faults.corrupt_until || self.now < self.faults.full_wal_until
    }

    /// Sends a request from a board. `handle` runs if the request reaches the cluster.
    /// `on_response` gets the result or a timeout, unless the board's process has exited by then.
    pub(crate) fn send_request<T: 'static>(
        &mut self,
        board_id: BoardId,
        handle: impl FnOnce(&mut World) -> Result<T, Error> + 'static,
        on_response: impl FnOnce(&mut World, Result<T, Error>) + 'static,
    ) {
        let epoch = self.boards[board_id].epoch;
        let was_connected = self.is_connected(board_id);
        let is_slow = self.now < self.faults.slow_commits_until;
        let latency = self.random_duration(if is_slow { secs(3) } else { millis(30) });

        self.schedule(latency, move |world| {
            // If a partition has just begun, the request may still arrive, but not its response.
            let is_connected = world.is_connected(board_id);
            let arrives = was_connected && world.has_quorum() && (is_connected || world.rng.bool());
            let response = if arrives { Some(handle(world)) } else { None };
            world.replicate();

            // A lost request and a lost response look the same to the board: a timeout, counted
            // from the time of sending. So a write that times out may still have been applied.
            let (delay, result) = match response {
                Some(result) if is_connected => (world.random_duration(millis(10)), result),
                _ => (REQUEST_TIMEOUT - latency, Err(Error::Timeout)),
            };
            world.schedule(delay, move |world| {
                // The epoch changes at each start and exit.
                if world.boards[board_id].epoch == epoch {
                    on_response(world, result);
                }
            });
        });
    }

    /// Applies a transaction, and returns whether its conditions held. With `reserve`, it may use
    /// the space that a store over its quota keeps for that purpose.
    pub(crate) fn commit(
        &mut self,
        request: &TxnRequest,
        reserve: Option<ReservePurpose>,
    ) -> Result<bool, Error> {
        self.check_space(reserve)?;
        self.check_no_state_is_rewritten(request);

        let old_revision = self.store.history.len();
        let result = self.store.txn(request);
        for row in self.store.history[old_revision..].iter().flatten() {
            let value = String::from_utf8_lossy(&row.value);
            self.trace(|| format!("    {} {:?} = {value} {:?}", row.rev.main, row.key, row.lease));
        }
        result
    }

    /// Checks whether the store would accept a put or a new lease.
    pub(crate) fn check_space(&self, reserve: Option<ReservePurpose>) -> Result<(), Error> {
        if self.now < self.faults.corrupt_until {
            return Err(Error::Corrupt);
        }

        // A fault can use up the reserve for device reports, but never that for "off" commands.
        let has_reserve = match reserve {
            None => false,
            Some(reserves::REPORT) => self.now >= self.faults.no_report_reserve_until,
            Some(_) => true,
        };
        if self.rejects_all_writes() || (self.is_over_quota() && !has_reserve) {
            return Err(Error::NoSpace);
        }
        Ok(())
    }

    pub(crate) fn expire_leases_every_second(&mut self) {
        // Expiring a lease is a write, so it needs a cluster that can commit.
        if self.has_quorum() && !self.rejects_all_writes() {
            self.store.expire_leases(self.now);
            self.replicate();
        }
        self.schedule(secs(1), World::expire_leases_every_second);
    }

    /// Schedules a catch-up for each board whose local store is behind.
    pub(crate) fn replicate(&mut self) {
        for board_id in self.board_ids() {
            let board = &mut self.boards[board_id];
            if board.applied_revision >= self.store.history.len() || board.is_catch_up_scheduled {
                continue;
            }

            board.is_catch_up_scheduled = true;
            let is_slow = self.now < board.faults.slow_disk_until;
            let delay = self.random_duration(if is_slow { secs(3) } else { millis(10) });
            self.schedule(delay, move |world| world.catch_up(board_id));
        }
    }

    /// Applies new revisions to a board's local store, and passes them to its controller and
    /// clients.
    pub(crate) fn catch_up(&mut self, board_id: BoardId) {
        self.boards[board_id].is_catch_up_scheduled = false;
        let receives_entries = self.is_connected(board_id) && !self.misses_entries(board_id);
        if !receives_entries || self.boards[board_id].process.is_none() {
            return;
        }

        let newest = self.store.history.len();
        let old_revision = mem::replace(&mut self.boards[board_id].applied_revision, newest);
        self.deliver_watch_events(board_id);
        self.deliver_command_outcomes(board_id, old_revision);
    }

    fn deliver_watch_events(&mut self, board_id: BoardId) {
        // `watched_revision` is the last revision that the controller has received. It is `None`
        // while the controller waits for a snapshot, which covers the changes that are skipped
        // here.
        let Some(watched) = self.process_mut(board_id).watched_revision else { return };
        if !self.controller(board_id).is_watching() {
            return;
        }
        self.process_mut(board_id).watched_revision = Some(self.store.history.len());

        let rows = self.store.history[watched..].concat();
        // Runs with a model save time by skipping batches that do not concern this board.
        if !self.has_model() || self.observers[board_id].needs_any(&rows) {
            self.notify_model(board_id, Observation::KeysChanged(&rows));
            self.with_controller(board_id, |controller, now| controller.keys_changed(now, &rows));
        }
    }

    /// Tells each controller if an alarm or its quorum has changed.
    pub(crate) fn notify_cluster_health(&mut self) {
        for board_id in self.board_ids() {
            self.notify_alarm(board_id);
            self.notify_quorum(board_id);
        }
    }

    fn notify_alarm(&mut self, board_id: BoardId) {
        let has_alarm = self.has_alarm();
        let is_connected = self.is_connected(board_id);
        let Some(process) = &mut self.boards[board_id].process else { return };
        // A board that is cut off learns of an alarm only when it reconnects.
        if !is_connected || process.has_alarm == has_alarm {
            return;
        }

        process.has_alarm = has_alarm;
        self.notify_model(board_id, Observation::AlarmChanged { has_alarm });
        self.with_controller(board_id, |controller, now| controller.set_alarm(now, has_alarm));
    }

    fn notify_quorum(&mut self, board_id: BoardId) {
        let has_quorum = self.believes_to_be_current(board_id);
        let Some(process) = &mut self.boards[board_id].process else { return };
        let believes_in_quorum = process.no_quorum_since.is_none();
        if believes_in_quorum == has_quorum {
            return;
        }

        process.no_quorum_since = if has_quorum { None } else { Some(self.now) };
        process.has_had_quorum |= has_quorum;
        self.trace(|| format!("b{board_id} has a quorum: {has_quorum}"));
        self.notify_model(board_id, Observation::QuorumChanged { has_quorum });
        self.with_controller(board_id, |controller, now| controller.set_current(now, has_quorum));
    }
}
