//! A leader's view of one peer, and what it may send to it.
//!
//! ```text
//!              accepted                     too old, or the peer says so
//!   Probe  ----------------->  Replicate  --------------------------------.
//!     ^  ^                         |                                      v
//!     |  '----- rejected ----------'              Probe --------------> CatchUp
//!     '------------------------------ catch_up_ended ---------------------'
//! ```
//!
//! - Probe: the last common entry is unknown. One Append is under way at a time, and the next follows its answer, or a
//!   heartbeat's. An acknowledgement that may answer an earlier Append does not end this stage: each time, a whole window would be
//!   sent again, and its answers would cause the next one, without end.
//! - Replicate: Appends are sent without waiting, up to a window in bytes.
//! - CatchUp: no Appends are sent; a transfer sends the store.
//!
//! The same state machine as etcd's `tracker.Progress`, where CatchUp is called Snapshot.

use std::collections::VecDeque;

use crate::types::{EntryId, Index, NodeId};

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
    /// The peer was heard from since the leader last counted its majority.
    pub(super) is_active: bool,
    /// Ticks since the peer was heard from. `None`: this leader never heard from it.
    pub(super) silent_ticks: Option<u32>,
    /// The peer would accept proposals, as it last said; `room_ticks` counts how long it has said so without a break.
    pub(super) has_room: bool,
    pub(super) room_ticks: u32,
    /// The latest round of heartbeats that the peer answered.
    pub(super) round: u64,
    /// The peer is catching up: entries after this one stay in memory until it has acknowledged up to there.
    pub(super) pinned: Option<Index>,
    /// For learners: ticks since the last regular heartbeat.
    pub(super) unasked_ticks: u32,
    /// Unacknowledged Appends of this stage: the last index of each, and its bytes.
    in_flight: VecDeque<(Index, u64)>,
    in_flight_bytes: u64,
    /// Probe: an Append is under way.
    is_waiting: bool,
    /// Probe: an acknowledgement up to here or further answers the last Append.
    probed: Index,
    /// Send an Append even if there is nothing new, or no room in the window.
    is_due: bool,
    /// The peer acknowledged something since its last answer to a heartbeat.
    has_moved: bool,
    /// The highest commit index that the peer was sent.
    told: Index,
    /// The peer answered the last probe as if it had less than it has acknowledged. That may be an old message.
    seems_short: bool,
    /// What the peer had acknowledged before its last connection, until it has acknowledged that again.
    before: Index,
    /// The peer's storage went back in time, so it neither votes nor acknowledges: see `storage`.
    pub(super) is_old: bool,
    /// The peer's disk is nearly full. `is_spared`: so it gets no entries. See `room`.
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

    /// The peer has connected. Its process may be a new one, on storage that went back in time, so the leader probes what it has.
    pub(super) fn connected(&mut self, log: &Log) {
        self.before = self.before.max(self.forget());
        if self.stage != Stage::CatchUp {
            self.enter(Stage::Probe, log.last().index.next());
        }
    }

    /// The peer accepts entries and has responded within this many ticks, or it has a full disk and can still continue from the log.
    /// Such a peer has no space for a copy of the store, so a reconnect or a short silence must not cost it the log.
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
            // Without entries, to tell it what is committed of those that it has.
            _ if self.is_spared => {
                self.stage == Stage::Probe && !self.is_waiting && self.next > log.before().index
            }
            Stage::Probe => !self.is_waiting,
            Stage::Replicate => self.is_due || (self.has_room(window_bytes) && self.next <= log.last().index),
        }
    }

    fn has_room(&self, window_bytes: u64) -> bool {
        self.in_flight.is_empty() || self.in_flight_bytes < window_bytes
    }

    /// The next Append, if one may be sent. The entry before `next` must be in memory.
    pub(super) fn take_append(&mut self, log: &Log, options: &Options) -> Option<Message> {
        if !self.wants_append(log, options.window_bytes) {
            return None;
        }
        let prev = EntryId { index: self.next.prev(), term: log.term_at(self.next.prev())? };
        let has_room = !self.is_spared && (self.stage == Stage::Probe || self.has_room(options.window_bytes));
        let entries = if has_room { log.slice(self.next, options.append_bytes_max) } else { Vec::new() };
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

    /// Returns what the peer had acknowledged before, if it has less than that: see `falls_short`.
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

    /// A peer with storage that went back in time has less than it has acknowledged. An old message that arrives late looks the
    /// same. So the peer is asked once more, after its next answer to a heartbeat, and believed if it repeats the answer.
    fn falls_short(&mut self) -> bool {
        let is_certain = self.seems_short;
        self.seems_short = !is_certain;
        is_certain
    }

    /// The peer's acknowledgements no longer count. Returns up to where they went.
    fn forget(&mut self) -> Index {
        self.told = Index(0);
        std::mem::take(&mut self.matched)
    }

    /// The Append after `prev` did not match; `hint` is the peer's last entry that might. Returns what the peer had acknowledged
    /// before, if it has less than that: see `falls_short`.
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

    /// The peer answered that it is catching up. Tells whether that is new, and answers the last Append.
    pub(super) fn is_lost(&self, prev: Index) -> bool {
        match self.stage {
            Stage::CatchUp => false,
            Stage::Replicate => prev >= self.matched,
            Stage::Probe => prev == self.next.prev(),
        }
    }

    /// A heartbeat was answered, so the link works. If Appends are under way and none was acknowledged since the heartbeat
    /// before, one may be lost: another is sent to find out.
    pub(super) fn heartbeat_answered(&mut self) {
        self.is_waiting = false;
        self.is_due |= self.stage == Stage::Replicate && !self.has_moved && self.matched < self.next.prev();
        self.has_moved = false;
    }
}
