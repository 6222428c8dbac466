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
//! - Probe: the last common entry is unknown. One Append is in flight at a time. The next is sent
//!   when that Append or a heartbeat is answered. An acknowledgement that may belong to an earlier
//!   Append does not end this stage. If it did, the leader would resend a whole window, and the
//!   responses would trigger the next resend, forever.
//! - Replicate: Appends are pipelined, up to a window in bytes.
//! - CatchUp: no Appends are sent. The peer receives a copy of the store instead.
//!
//! This is the state machine of etcd's `tracker.Progress`, where CatchUp is called Snapshot.
//!
//! Unlike in etcd, `matched` can decrease, because a peer may lose synced data (see
//! `lost_entries`). The leader then resends the entries.
//!
//! A *paused* peer has a nearly full disk and gets no entries. `log.before()` is the entry before
//! the first one in memory, so a peer whose `next` is at or below it needs a copy of the store.

use std::collections::VecDeque;
use std::mem;

use solder_base::types::{EntryId, Index, NodeId};

use super::log::RaftLog;
use super::lost_entries::LossDetector;
use super::peer_disk::PeerDisk;
use super::queue::pop_front_if;
use crate::{Message, Options};

/// A probe is repeated after each heartbeat response, so it must be small. On a slow link, many
/// responses arrive while a large Append is still on its way.
///
/// A larger first entry is still sent. The peer would accept an empty probe without that entry, so
/// the leader would send the whole window again each time that small entries overtake it.
const PROBE_BYTES_MAX: u64 = 4 << 10;

/// How a leader sends to a peer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ProgressState {
    #[default]
    Probe,
    Replicate,
    CatchUp,
}

/// The leader's view of a peer's replication progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PeerStatus {
    pub id: NodeId,
    pub stage: ProgressState,
    /// The peer has acknowledged all entries up to here.
    pub matched: Index,
    /// The next entry to send.
    pub next: Index,
}

#[derive(Debug, Default)]
pub(crate) struct Progress {
    pub(crate) stage: ProgressState,
    /// The peer has acknowledged all entries up to here.
    pub(crate) matched: Index,
    /// The next entry to send.
    pub(crate) next: Index,
    /// The peer has sent a message since the leader's last quorum check.
    pub(crate) is_active: bool,
    /// Ticks since the peer was heard from. `None`: this leader never heard from it.
    pub(crate) silent_ticks: Option<u32>,
    pub(crate) disk: PeerDisk,
    /// The latest round of heartbeats that the peer answered.
    pub(crate) round: u64,
    /// Set during a catch-up. Entries after this index stay in memory until the peer has
    /// acknowledged the index.
    pub(crate) pinned: Option<Index>,
    /// For learners: ticks since the last regular heartbeat.
    pub(crate) heartbeat_elapsed: u32,
    flow: FlowControl,
    /// The peer acknowledged something since its last answer to a heartbeat.
    has_advanced: bool,
    /// The highest commit index that the peer was sent.
    sent_commit: Index,
    loss: LossDetector,
    /// The peer's storage was rolled back, so it does not vote (see
    /// `additions::rollback`).
    pub(crate) is_rolled_back: bool,
}

impl Progress {
    pub(crate) fn new(next: Index) -> Progress {
        // A new peer starts as active, so it gets one election timeout to be heard from.
        Progress {
            stage: ProgressState::Probe,
            next,
            flow: FlowControl { probe_ack_min: next, ..FlowControl::default() },
            is_active: true,
            ..Progress::default()
        }
    }

    pub(crate) fn status(&self, id: NodeId) -> PeerStatus {
        PeerStatus { id, stage: self.stage, matched: self.matched, next: self.next }
    }

    /// A message came from the peer.
    pub(crate) fn mark_active(&mut self) {
        self.is_active = true;
        self.silent_ticks = Some(0);
    }

    pub(crate) fn has_responded_within(&self, ticks: u32) -> bool {
        self.silent_ticks.is_some_and(|silent_ticks| silent_ticks <= ticks)
    }

    /// The peer has acknowledged the whole log.
    pub(crate) fn is_up_to_date(&self, log: &RaftLog) -> bool {
        self.stage == ProgressState::Replicate && self.matched == log.last().index
    }

    /// Returns whether the leader should keep log entries for this peer. That is so if the peer is
    /// replicating and has responded within `ticks`. A peer with a full disk has no space for a
    /// copy of the store, so it qualifies for as long as it can continue from the log, even after a
    /// reconnect or a short silence.
    pub(crate) fn needs_log(&self, log: &RaftLog, ticks: u32) -> bool {
        if self.disk.is_full() {
            return self.stage != ProgressState::CatchUp && self.next > log.before().index;
        }

        self.stage == ProgressState::Replicate
            && self.silent_ticks.is_some_and(|silent| silent < ticks)
    }

    pub(crate) fn check_invariants(&self, log: &RaftLog, window_bytes: u64) {
        let Progress { stage, matched, next, ref flow, .. } = *self;
        let last = log.last().index;
        assert!(matched <= last, "a peer has acknowledged an entry that does not exist");
        assert!(Index(0) < next && next <= last.next(), "the next entry is outside the log");
        assert!(self.sent_commit <= log.commit(), "an uncommitted entry was sent as committed");

        // During a catch-up and the probe after it, `next` may be behind a late acknowledgement.
        assert!(stage != ProgressState::Replicate || matched < next, "resends a matched entry");
        assert!(stage == ProgressState::Probe || !flow.probe_in_flight, "a stray probe");

        let Some(newest) = flow.in_flight.back() else {
            assert!(flow.in_flight_bytes == 0, "the window has leaked bytes");
            return;
        };
        assert!(stage == ProgressState::Replicate, "pipelines Appends too early");
        assert!(matched < newest.last && newest.last.next() == next, "the window is outdated");
        // Only the newest Append may exceed the window.
        assert!(flow.in_flight_bytes - newest.bytes <= window_bytes, "the window is overfull");
    }
}

// What the leader sends.
impl Progress {
    /// The next Append, if one may be sent. The entry before `next` must be in memory.
    ///
    /// A paused peer or a full window gets an empty Append, which only checks where the logs match.
    /// The Append has no entries after `limit`, and is recorded as sent.
    pub(crate) fn take_append(
        &mut self,
        log: &RaftLog,
        limit: Index,
        options: &Options,
    ) -> Option<Message> {
        if !self.wants_append(log, limit, options.window_bytes) {
            return None;
        }

        let prev_index = self.next.prev();
        let prev = EntryId { index: prev_index, term: log.term_at(prev_index)? };
        let entries = if self.disk.is_paused() {
            Vec::new()
        } else if self.stage == ProgressState::Probe {
            log.slice_to(self.next, limit, options.append_bytes_max.min(PROBE_BYTES_MAX))
        } else if self.has_window(options.window_bytes) {
            log.slice_to(self.next, limit, options.append_bytes_max)
        } else {
            Vec::new()
        };

        let last = entries.last().map_or(prev.index, |entry| entry.id.index);
        if self.stage == ProgressState::Probe {
            self.flow.probe_in_flight = true;
            // The peer may accept only some of the entries, so the first is enough.
            self.flow.probe_ack_min = if entries.is_empty() { prev.index } else { self.next };
        } else if last > prev.index {
            self.flow.add_in_flight(last, log.bytes_between(prev.index, last));
            self.next = last.next();
        }

        self.flow.append_due = false;
        self.sent_commit = self.sent_commit.max(log.commit().min(last));
        Some(Message::Append { prev, entries, commit: log.commit() })
    }

    /// Returns whether an Append should be sent now.
    pub(crate) fn wants_append(&self, log: &RaftLog, limit: Index, window_bytes: u64) -> bool {
        // A paused peer only gets empty probes, which tell it which of its entries are committed.
        if self.disk.is_paused() {
            return self.stage == ProgressState::Probe
                && !self.flow.probe_in_flight
                && self.next > log.before().index;
        }

        match self.stage {
            ProgressState::CatchUp => false,
            ProgressState::Probe => !self.flow.probe_in_flight,
            ProgressState::Replicate => {
                let has_unsent = self.next <= limit;
                self.flow.append_due || (has_unsent && self.has_window(window_bytes))
            }
        }
    }

    fn has_window(&self, window_bytes: u64) -> bool {
        self.flow.in_flight.is_empty() || self.flow.in_flight_bytes < window_bytes
    }

    /// Returns a `Heartbeat` of `round`, or a `CommitUpdate` if there is no round to answer.
    pub(crate) fn heartbeat(&mut self, log: &RaftLog, round: Option<u64>) -> Message {
        let commit = self.safe_commit(log);
        self.sent_commit = self.sent_commit.max(commit);

        match round {
            Some(round) => Message::Heartbeat { commit, round },
            None => Message::CommitUpdate { commit },
        }
    }

    pub(crate) fn needs_commit_update(&self, log: &RaftLog) -> bool {
        self.stage == ProgressState::Replicate && self.sent_commit < self.safe_commit(log)
    }

    /// The commit index that the peer can use without a check, since it has acknowledged the
    /// entries.
    fn safe_commit(&self, log: &RaftLog) -> Index {
        log.commit().min(self.matched)
    }
}

// What the leader learns from the peer.
impl Progress {
    /// Handles an acknowledgement. If the peer has lost entries, returns the index that it had
    /// acknowledged before (see `lost_entries`).
    pub(crate) fn on_accepted(&mut self, matched: Index) -> Option<Index> {
        if matched >= self.matched {
            self.record_ack(matched);
            return None;
        }

        // A lower index is normally a late message.
        let has_lost_entries = self.stage == ProgressState::Probe && self.loss.on_low_report();
        if !has_lost_entries {
            return None;
        }

        let old_matched = self.reset_matched();
        self.record_ack(matched);
        Some(old_matched)
    }

    fn record_ack(&mut self, matched: Index) {
        self.loss.on_accepted(matched);
        if matched > self.matched {
            self.has_advanced = true;
        }
        self.matched = matched;

        match self.stage {
            ProgressState::CatchUp => return,
            // This may be the response to an earlier Append.
            ProgressState::Probe if matched < self.flow.probe_ack_min => {}
            ProgressState::Probe => self.enter(ProgressState::Replicate, matched.next()),
            ProgressState::Replicate => {
                self.next = self.next.max(matched.next());
                self.flow.release_up_to(matched);
            }
        }

        if self.pinned.is_some_and(|pinned| pinned <= matched) {
            self.pinned = None;
        }
    }

    /// Handles the rejection of the Append after `prev`. `hint` is the peer's last entry that might
    /// match. If the peer has lost entries, returns the index that it had acknowledged before (see
    /// `lost_entries`).
    pub(crate) fn on_rejected(
        &mut self,
        prev: Index,
        hint: EntryId,
        log: &RaftLog,
    ) -> Option<Index> {
        match self.stage {
            ProgressState::CatchUp => None,
            // A late response: the peer has accepted this and more since.
            ProgressState::Replicate if prev <= self.matched => None,
            // An earlier Append was lost.
            ProgressState::Replicate => {
                self.enter(ProgressState::Probe, self.matched.next());
                None
            }
            // This is not the response to the last probe.
            ProgressState::Probe if prev != self.next.prev() => None,
            ProgressState::Probe => self.on_probe_rejected(prev, hint, log),
        }
    }

    /// Chooses where to probe next. The arguments and the result are those of `on_rejected`.
    fn on_probe_rejected(&mut self, prev: Index, hint: EntryId, log: &RaftLog) -> Option<Index> {
        // For example, the probe after entry 20 is rejected with the hint 12. If this log's entry
        // 12 may match, the next probe starts at 13. `min` ensures that it always moves back.
        let may_match = log.find_conflict(hint.index, hint.term).map_or(Index(0), |id| id.index);
        let next = may_match.next().min(prev);

        // The usual case: the logs may still match at or after `matched`, so probe there.
        if next > self.matched {
            self.enter(ProgressState::Probe, next);
            return self.loss.on_resend_from(next);
        }

        // The hint is below `matched`. Probe at `matched` first, unless this was that probe.
        if self.matched < self.next.prev() {
            self.enter(ProgressState::Probe, self.matched.next());
            return None;
        }

        // The peer has rejected the very entry that it had acknowledged.
        let is_confirmed = self.loss.on_low_report();
        if !is_confirmed {
            return None;
        }
        self.enter(ProgressState::Probe, next.max(Index(1)));
        Some(self.reset_matched())
    }

    /// Handles a heartbeat response, which shows that the link works. If Appends are in flight and
    /// none was acknowledged since the previous heartbeat, one may be lost, so the leader sends
    /// another to find out.
    pub(crate) fn on_heartbeat_ack(&mut self) {
        self.flow.probe_in_flight = false;

        let is_stalled = self.stage == ProgressState::Replicate
            && !self.has_advanced
            && self.matched < self.next.prev();
        if is_stalled {
            self.flow.append_due = true;
        }
        self.has_advanced = false;
    }

    /// Probes the peer after it has connected. It may have restarted on storage that was rolled
    /// back.
    pub(crate) fn on_connected(&mut self, log: &RaftLog) {
        let old_matched = self.reset_matched();
        self.loss.on_reconnect(old_matched);

        if self.stage != ProgressState::CatchUp {
            self.enter(ProgressState::Probe, log.last().index.next());
        }
    }

    /// Discards the peer's acknowledgements. Returns the old `matched`.
    fn reset_matched(&mut self) -> Index {
        self.sent_commit = Index(0);
        mem::take(&mut self.matched)
    }
}

// Changes of stage.
impl Progress {
    /// Returns whether to start sending a copy of the store, because the peer's next entry is no
    /// longer in memory.
    pub(crate) fn needs_catch_up(&self, log: &RaftLog) -> bool {
        self.stage != ProgressState::CatchUp
            && !self.disk.is_paused()
            && self.next <= log.before().index
    }

    /// Called when the peer rejects the Append after `prev` and asks for a copy of the store.
    /// Returns false if a copy is already under way, or the rejection is for an outdated Append.
    pub(crate) fn is_current_rejection(&self, prev: Index) -> bool {
        match self.stage {
            ProgressState::CatchUp => false,
            ProgressState::Replicate => prev >= self.matched,
            ProgressState::Probe => prev == self.next.prev(),
        }
    }

    pub(crate) fn enter_catch_up(&mut self) {
        self.enter(ProgressState::CatchUp, self.matched.next());
        self.pinned = None;
    }

    /// The transfer has ended. If it succeeded, the peer is now at `pinned`, so probing starts
    /// there.
    pub(crate) fn leave_catch_up(&mut self, log: &RaftLog) {
        if self.stage == ProgressState::CatchUp {
            let last = log.last().index;
            let peer_last = self.pinned.unwrap_or(last).min(last);
            self.enter(ProgressState::Probe, peer_last.next());
        }
    }

    /// Stops pipelining and compares logs again. The other stages compare them anyway.
    pub(crate) fn probe_if_replicating(&mut self) {
        if self.stage == ProgressState::Replicate {
            self.enter(ProgressState::Probe, self.matched.next());
        }
    }

    /// Begins a stage, and forgets the Appends in flight.
    fn enter(&mut self, stage: ProgressState, next: Index) {
        self.stage = stage;
        self.next = next;

        self.flow.in_flight.clear();
        self.flow.in_flight_bytes = 0;
        self.flow.probe_in_flight = false;
        self.flow.probe_ack_min = next;
        self.flow.append_due = false;
    }
}

/// The Appends that are in flight. It is reset whenever a stage begins.
#[derive(Debug, Default)]
struct FlowControl {
    /// Unacknowledged Appends of this stage, oldest first.
    in_flight: VecDeque<InFlightAppend>,
    in_flight_bytes: u64,
    /// Probe: an Append is in flight.
    probe_in_flight: bool,
    /// Probe: an acknowledgement up to here or further answers the last Append.
    probe_ack_min: Index,
    /// Send an Append even if there are no new entries or the window is full.
    append_due: bool,
}

#[derive(Debug)]
struct InFlightAppend {
    last: Index,
    bytes: u64,
}

impl FlowControl {
    /// Counts an Append that ends at `last` against the window.
    fn add_in_flight(&mut self, last: Index, bytes: u64) {
        self.in_flight.push_back(InFlightAppend { last, bytes });
        self.in_flight_bytes += bytes;
    }

    /// Frees the window of the Appends that end at or before `matched`.
    fn release_up_to(&mut self, matched: Index) {
        while let Some(append) = pop_front_if(&mut self.in_flight, |append| append.last <= matched)
        {
            self.in_flight_bytes -= append.bytes;
        }
    }
}
