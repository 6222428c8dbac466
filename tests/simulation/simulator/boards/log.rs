//! Does the work of the log thread: one write and one sync at a time.

use std::mem;

use solder_base::types::NodeId;
use solder_core::replica::{Append, Event};
use solder_core::wal::{Record, WalError};

use super::super::Micros;
use super::super::Verdict;
use super::super::knobs::{MILLI, SECOND};
use super::super::world::World;
use super::Step;

impl World {
    pub(super) fn pump_log(&mut self, id: NodeId) -> Verdict {
        let Some(running) = self.running(id) else { return Ok(()) };
        if running.syncing.is_some() {
            return Ok(());
        }
        if running.appends.is_empty() {
            return Ok(());
        }
        let appends = mem::take(&mut running.appends);
        let ticket = appends.last().expect("not empty").ticket;
        let mark = appends.iter().rev().find_map(|append| append.committed);
        let records: Vec<Record> =
            appends.iter().flat_map(records_of).chain(mark.map(Record::Committed)).collect();
        if records.is_empty() {
            return self.report(id, Event::Persisted(ticket));
        }
        match running.wal.write(&records, running.replica.node().membership()) {
            Ok(()) => {
                running.syncing = Some(ticket);
                running.writing = records;
                let delay = self.sync_time(id);
                self.later(id, delay, Step::Synced);
                Ok(())
            }
            Err(WalError::Full { .. }) => {
                running.appends = appends;
                self.set_log_room(id, false)
            }
            Err(WalError::Io { .. }) => self.die(id),
            Err(error) => Err(format!("{id} cannot write its log: {error}")),
        }
    }

    /// The leader needs a moment to learn that the card is full, and so does the next one.
    pub(super) fn count_if_fed(&mut self, id: NodeId, append: &Append) {
        let since = self.boards[&id].full_since.map(|since| since.max(self.last_elected));
        let is_fed =
            since.is_some_and(|since| self.now - since > 3 * SECOND) && !append.entries.is_empty();
        // Boards check their free space once a second. Until a freed board has, the leader may see
        // no majority with space.
        let is_majority_known = self.now - self.last_freed > 3 * SECOND / 2;
        self.report.fed_full += u64::from(is_fed && is_majority_known);
    }

    fn sync_time(&mut self, id: NodeId) -> Micros {
        let disk = &self.knobs.disk;
        let (usual, slow_max) = (self.rng.u64(disk.sync_min..=disk.sync_max), disk.slow_max);
        match self.boards[&id].slow_until > self.now {
            true => usual * 10 + self.rng.u64(..slow_max),
            false => usual,
        }
    }

    pub(super) fn synced(&mut self, id: NodeId) -> Verdict {
        let board = self.boards.get_mut(&id).expect("it is there");
        let running = board.running.as_mut().expect("it runs");
        let ticket = running.syncing.take().expect("a sync is under way");
        if running.wal.sync().is_err() {
            return self.die(id);
        }
        for record in running.writing.drain(..) {
            match record {
                Record::HardState(hard_state) => running.promises.on_hard_state_synced(hard_state),
                Record::LogStart(start) => running.promises.on_log_start_synced(start),
                Record::Entry(entry) => running.promises.on_entry_synced(entry.id),
                Record::Committed(id) => {
                    let verdict =
                        board.marks.on_marker_synced(id, |id| running.promises.is_durable(id));
                    verdict.map_err(|reason| format!("{} {reason}", board.id))?;
                }
            }
        }
        let room = running.wal.ensure_spare().is_ok();
        self.report(id, Event::Persisted(ticket))?;
        self.pump_log(id)?;
        self.set_log_room(id, room)
    }

    /// While there is no room, this is repeated after a pause.
    pub(super) fn try_log_again(&mut self, id: NodeId) -> Verdict {
        self.pump_log(id)?;
        let Some(running) = self.running(id) else { return Ok(()) };
        let idle = running.syncing.is_none() && running.appends.is_empty();
        let room = running.log_room || idle && running.wal.ensure_spare().is_ok();
        if !room {
            self.later(id, 300 * MILLI, Step::TryLogAgain);
        }
        self.set_log_room(id, room)
    }

    fn set_log_room(&mut self, id: NodeId, room: bool) -> Verdict {
        match self.running(id) {
            Some(running) if running.log_room != room => {
                running.log_room = room;
                if !room {
                    self.later(id, 300 * MILLI, Step::TryLogAgain);
                }
                self.feed(id, Event::WalSpace(room))
            }
            _ => Ok(()),
        }
    }
}

fn records_of(append: &Append) -> impl Iterator<Item = Record> + '_ {
    let head = append.hard_state.map(Record::HardState).into_iter();
    let start = append.log_start.map(Record::LogStart);
    head.chain(start).chain(append.entries.iter().cloned().map(Record::Entry))
}
