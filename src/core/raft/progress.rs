//! The leader's replication state and flow control for one peer.
//!
//! ```text
//!              accepted                     log trimmed, or the peer asks
//!   Probe  ----------------->  Replicate  --------------------------------.
//!     ^  ^                         |                                      v
//!     |  '----- rejected ----------'              Probe --------------> CatchUp
//!     '------------------------------ catch_up_ended ---------------------'
//! ```
//!
//! - Probe: the last common entry is unknown. One Append is in flight at a time. The next is sent when that Append or a
//!   heartbeat is answered. An acknowledgement that may belong to an earlier Append does not end this stage. If it did,
//!   the leader would resend a whole window, and the responses would trigger the next resend, forever.
//! - Replicate: Appends are pipelined, up to a window in bytes.
//! - CatchUp: no Appends are sent. The peer receives a copy of the store instead.
//!
//! This is the state machine of etcd's `tracker.Progress`, where CatchUp is called Snapshot.

use std::collections::VecDeque;

use solder_base::types::{EntryId, Index, NodeId};

use super::{Message, Options, PeerStatus, log::Log, queue::pop_front_if};

/// How a leader sends to a peer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Stage {
    #[default]
    Probe,
    Replicate,
    CatchUp,
}

#[derive(Debug, Default)]
pub(super) struct Progress {
    pub(super) stage: Stage,
    /// The peer has acknowledged all entries up to here.
    pub(super) matched: Index,
    /// The next entry to send.
    pub(super) next: Index,
    /// The peer has sent a message since the leader's last quorum check.
    pub(super) is_active: bool,
    /// Ticks since the peer was heard from. `None`: this leader never heard from it.
    pub(super) silent_ticks: Option<u32>,
    /// The peer last reported that it would accept proposals. `room_ticks` counts how long that has been true.
    pub(super) has_room: bool,
    pub(super) room_ticks: u32,
    /// The latest round of heartbeats that the peer answered.
    pub(super) round: u64,
    /// Set during a catch-up. Entries after this index stay in memory until the peer has acknowledged the index.
    pub(super) pinned: Option<Index>,
    /// For learners: ticks since the last regular heartbeat.
    pub(super) unasked_ticks: u32,
    /// Unacknowledged Appends of this stage: the last index of each, and its bytes.
    in_flight: VecDeque<(Index, u64)>,
    in_flight_bytes: u64,
    /// Probe: an Append is in flight.
    is_waiting: bool,
    /// Probe: an acknowledgement up to here or further answers the last Append.
    probed: Index,
    /// Send an Append even if there are no new entries or the window is full.
    is_due: bool,
    /// The peer acknowledged something since its last answer to a heartbeat.
    has_moved: bool,
    /// The highest commit index that the peer was sent.
    told: Index,
    /// The peer's response to the last probe was below what it had acknowledged. That may have been a delayed message.
    seems_short: bool,
    /// The index that the peer had acknowledged before it reconnected. Cleared when it acknowledges that index again.
    before: Index,
    /// The peer's storage was rolled back, so it neither votes nor acknowledges entries (see `rollback`).
    pub(super) is_old: bool,
    /// The peer's disk is nearly full. If `is_spared` is also set, the leader sends it no entries (see `disk_space`).
    pub(super) is_full: bool,
    pub(super) is_spared: bool,
}

impl Progress {
    pub(super) fn new(next: Index) -> Progress {
        // A new peer starts as active, so it gets one election timeout to be heard from.
        Progress { stage: Stage::Probe, next, probed: next, is_active: true, ..Progress::default() }
    }

    pub(super) fn status(&self, id: NodeId) -> PeerStatus {
        PeerStatus { id, stage: self.stage, matched: self.matched, next: self.next }
    }

    /// A message came from the peer.
    pub(super) fn heard(&mut self) {
        self.is_active = true;
        self.silent_ticks = Some(0);
    }

    fn enter(&mut self, stage: Stage, next: Index) {
        self.stage = stage;
        self.next = next;
        self.in_flight.clear();
        self.in_flight_bytes = 0;
        self.is_waiting = false;
        self.probed = next;
        self.is_due = false;
    }

    /// Probes the peer after it has connected. It may have restarted on storage that was rolled back.
    pub(super) fn connected(&mut self, log: &Log) {
        self.before = self.before.max(self.forget());
        if self.stage != Stage::CatchUp {
            self.enter(Stage::Probe, log.last().index.next());
        }
    }

    /// Returns whether the leader should keep log entries for this peer. That is so if the peer is replicating and has
    /// responded within `ticks`. A peer with a full disk has no space for a copy of the store, so it qualifies for as
    /// long as it can continue from the log, even after a reconnect or a short silence.
    pub(super) fn needs_log(&self, log: &Log, ticks: u32) -> bool {
        if self.is_full {
            return self.stage != Stage::CatchUp && self.next > log.before().index;
        }
        self.stage == Stage::Replicate && self.silent_ticks.is_some_and(|silent| silent < ticks)
    }

    pub(super) fn is_too_old(&self, log: &Log) -> bool {
        self.stage != Stage::CatchUp && !self.is_spared && self.next <= log.before().index
    }

    pub(super) fn enter_catch_up(&mut self) {
        self.enter(Stage::CatchUp, self.matched.next());
        self.pinned = None;
    }

    /// The transfer has ended. If it succeeded, the peer is now at `pinned`, so probing starts there.
    pub(super) fn leave_catch_up(&mut self, log: &Log) {
        if self.stage == Stage::CatchUp {
            let last = log.last().index;
            self.enter(Stage::Probe, self.pinned.unwrap_or(last).min(last).next());
        }
    }

    /// The peer has acknowledged the whole log.
    pub(super) fn is_up_to_date(&self, log: &Log) -> bool {
        self.stage == Stage::Replicate && self.matched == log.last().index
    }

    pub(super) fn wants_append(&self, log: &Log, window_bytes: u64) -> bool {
        match self.stage {
            Stage::CatchUp => false,
            // A paused peer only gets empty probes, which tell it which of its entries are committed.
            _ if self.is_spared => {
                self.stage == Stage::Probe && !self.is_waiting && self.next > log.before().index
            }
            Stage::Probe => !self.is_waiting,
            Stage::Replicate => {
                self.is_due || (self.has_window(window_bytes) && self.next <= log.last().index)
            }
        }
    }

    fn has_window(&self, window_bytes: u64) -> bool {
        self.in_flight.is_empty() || self.in_flight_bytes < window_bytes
    }

    /// The next Append, if one may be sent. The entry before `next` must be in memory.
    pub(super) fn take_append(&mut self, log: &Log, options: &Options) -> Option<Message> {
        if !self.wants_append(log, options.window_bytes) {
            return None;
        }
        let prev = EntryId { index: self.next.prev(), term: log.term_at(self.next.prev())? };
        let may_send =
            !self.is_spared && (self.stage == Stage::Probe || self.has_window(options.window_bytes));
        let entries = if may_send { log.slice(self.next, options.append_bytes_max) } else { Vec::new() };
        let last = entries.last().map_or(prev.index, |entry| entry.id.index);
        if self.stage == Stage::Probe {
            self.is_waiting = true;
            self.probed = if entries.is_empty() { prev.index } else { self.next };
        } else if last > prev.index {
            let bytes = log.bytes_between(prev.index, last);
            self.in_flight.push_back((last, bytes));
            self.in_flight_bytes += bytes;
            self.next = last.next();
        }
        self.is_due = false;
        self.told = self.told.max(log.commit().min(last));
        Some(Message::Append { prev, entries, commit: log.commit() })
    }

    /// The commit index that the peer can use without a check, since it has acknowledged the entries.
    fn commit_to_tell(&self, log: &Log) -> Index {
        log.commit().min(self.matched)
    }

    pub(super) fn wants_news(&self, log: &Log) -> bool {
        self.stage == Stage::Replicate && self.told < self.commit_to_tell(log)
    }

    pub(super) fn heartbeat(&mut self, log: &Log, round: u64) -> Message {
        let commit = self.commit_to_tell(log);
        self.told = self.told.max(commit);
        Message::Heartbeat { commit, round }
    }

    /// Handles an acknowledgement. If the peer has lost entries, returns the index that it had acknowledged before
    /// (see `falls_short`).
    pub(super) fn accepted(&mut self, matched: Index) -> Option<Index> {
        let mut lost = None;
        if matched < self.matched {
            if self.stage != Stage::Probe || !self.falls_short() {
                return None;
            }
            lost = Some(self.forget());
        }
        self.seems_short = false;
        if self.before <= matched {
            self.before = Index(0);
        }
        self.has_moved |= matched > self.matched;
        self.matched = matched;
        match self.stage {
            Stage::CatchUp => return lost,
            Stage::Probe if matched < self.probed => {}
            Stage::Probe => self.enter(Stage::Replicate, matched.next()),
            Stage::Replicate => {
                self.next = self.next.max(matched.next());
                while let Some((_, bytes)) = pop_front_if(&mut self.in_flight, |(last, _)| *last <= matched) {
                    self.in_flight_bytes -= bytes;
                }
            }
        }
        if self.pinned.is_some_and(|pinned| pinned <= matched) {
            self.pinned = None;
        }
        lost
    }

    /// Records that the peer reported less than it had acknowledged. Returns true the second time in a row.
    ///
    /// The peer's storage may have been rolled back, but a delayed message looks the same. So the leader probes again
    /// after the next heartbeat response, and believes the peer if it repeats the answer.
    fn falls_short(&mut self) -> bool {
        let is_certain = self.seems_short;
        self.seems_short = !is_certain;
        is_certain
    }

    /// Discards the peer's acknowledgements. Returns the old `matched`.
    fn forget(&mut self) -> Index {
        self.told = Index(0);
        std::mem::take(&mut self.matched)
    }

    /// Handles the rejection of the Append after `prev`. `hint` is the peer's last entry that might match. If the peer
    /// has lost entries, returns the index that it had acknowledged before (see `falls_short`).
    pub(super) fn rejected(&mut self, prev: Index, hint: EntryId, log: &Log) -> Option<Index> {
        match self.stage {
            Stage::CatchUp => {}
            // A late answer: the peer has accepted this and more since.
            Stage::Replicate if prev <= self.matched => {}
            // An earlier Append was lost.
            Stage::Replicate => self.enter(Stage::Probe, self.matched.next()),
            // This does not answer the last probe.
            Stage::Probe if prev != self.next.prev() => {}
            Stage::Probe => {
                let parted = log.last_up_to(hint.index, hint.term).map_or(Index(0), |id| id.index);
                let next = parted.next().min(prev);
                if next > self.matched {
                    self.enter(Stage::Probe, next);
                    if next <= self.before {
                        return Some(std::mem::take(&mut self.before));
                    }
                } else if self.matched < self.next.prev() {
                    self.enter(Stage::Probe, self.matched.next());
                } else if self.falls_short() {
                    self.enter(Stage::Probe, next.max(Index(1)));
                    return Some(self.forget());
                }
            }
        }
        None
    }

    /// Called when the peer rejects an Append because it is catching up. Returns true if the leader did not know that
    /// yet and the rejection is not stale.
    pub(super) fn is_lost(&self, prev: Index) -> bool {
        match self.stage {
            Stage::CatchUp => false,
            Stage::Replicate => prev >= self.matched,
            Stage::Probe => prev == self.next.prev(),
        }
    }

    /// Handles a heartbeat response, which shows that the link works. If Appends are in flight and none was
    /// acknowledged since the previous heartbeat, one may be lost, so the leader sends another to find out.
    pub(super) fn heartbeat_answered(&mut self) {
        self.is_waiting = false;
        self.is_due |= self.stage == Stage::Replicate && !self.has_moved && self.matched < self.next.prev();
        self.has_moved = false;
    }
}
