//! Keeps the cluster going while a member's disk is full or hung, or its store is damaged. Such a
//! member only does less than Raft allows, which cannot affect safety.
//!
//! # A nearly full disk
//!
//! ```text
//!   member                                    leader
//!      DiskFull, after each heartbeat  ---->  *pauses* it: sends heartbeats, but no entries
//!      HeartbeatAck with `has_space`   ---->  sends it what it lacks
//! ```
//!
//! A paused member keeps the space that it has reserved for deletes and compactions. `leader` says
//! what happens if the quorum needs that member, or if it is the leader.
//!
//! # A hung disk
//!
//! The member still responds to messages, but it cannot help a quorum, so it counts as failed. A
//! follower answers heartbeats with `DiskHung`, which confirms neither a read nor the leader's
//! quorum. It does not vote, campaign or relay. A leader whose quorum needs a hung disk steps down,
//! so that every member notices the outage. Only a cluster of one keeps its leader, which continues
//! to serve reads.
//!
//! # A damaged store
//!
//! The member catches up like one that is too far behind. Its log is sound, so it keeps voting.
//!
//! ```text
//!   member                                    leader
//!      ProbeRequest, after each heartbeat ->  no longer counts it as caught up
//!                                         <-  Append
//!      AppendRejected with `catching_up`  ->  offers its store
//! ```
//!
//! A member without a usable store may be the leader already, or have the only log that can win an
//! election. It then leads as a *caretaker*: it replicates its log, accepts no commands, sends no
//! store, and hands over to a voter that accepts Appends. It stays in office until there is such a
//! voter, because repeated elections would only wear out the disks.

mod fresh_copy;
mod leader;

use self::fresh_copy::CopyDemand;
use crate::state::State;
use crate::{Message, RejectReason};

/// The state of this member's own storage.
#[derive(Debug, Default)]
pub(crate) struct Disk {
    /// Why this member would accept no proposals now, if it led.
    reject_reason: Option<RejectReason>,
    full: Option<DiskFull>,
    is_hung: bool,
    /// Implies `State::catching_up`.
    is_store_damaged: bool,
    /// Leader: ticks without space for proposals, since the last attempt to hand over.
    no_space_ticks: u32,
    /// Leader: a quorum of the voters is reachable and has free disk space.
    quorum_has_space: bool,
}

/// The state of this member while its disk is nearly full.
///
/// The leader does not tell a follower whether it is paused. The follower infers it from the
/// timers: if entries still arrive long after it reported the full disk, it is not paused.
#[derive(Debug, Default)]
struct DiskFull {
    /// Ticks since the first report to the current leader.
    ticks_since_report: Option<u32>,
    /// Ticks since entries last arrived long after that report.
    ticks_since_append: Option<u32>,
    copy_demand: CopyDemand,
}

impl Disk {
    pub(crate) fn new(is_store_damaged: bool) -> Disk {
        Disk { is_store_damaged, ..Disk::default() }
    }

    pub(crate) fn is_hung(&self) -> bool {
        self.is_hung
    }

    /// Neither nearly full nor hung.
    pub(crate) fn is_healthy(&self) -> bool {
        self.full.is_none() && !self.is_hung
    }

    /// Returns whether this member would accept proposals if it were the leader.
    pub(crate) fn is_available(&self) -> bool {
        self.reject_reason.is_none() && self.is_healthy()
    }

    pub(crate) fn is_store_damaged(&self) -> bool {
        self.is_store_damaged
    }

    pub(crate) fn set_hung(&mut self, is_hung: bool) {
        self.is_hung = is_hung;
    }

    pub(crate) fn set_reject_reason(&mut self, reason: Option<RejectReason>) {
        self.reject_reason = reason;
    }

    pub(crate) fn set_store_damaged(&mut self, is_damaged: bool) {
        self.is_store_damaged = is_damaged;
    }

    /// Returns whether that is a change.
    pub(crate) fn set_has_space(&mut self, state: &State, has_space: bool) -> bool {
        if has_space == self.full.is_none() {
            return false;
        }

        self.full = if has_space { None } else { Some(DiskFull::default()) };
        // A leader skips the usual wait, so that a voter that has long had free space can take over
        // immediately.
        self.no_space_ticks = state.options.election_ticks;
        true
    }

    pub(crate) fn tick(&mut self) {
        let Some(full) = &mut self.full else { return };
        for ticks in full.ticks_since_report.iter_mut().chain(&mut full.ticks_since_append) {
            *ticks = ticks.saturating_add(1);
        }
    }

    /// A new leader has no report yet.
    pub(crate) fn on_leader_change(&mut self) {
        if let Some(full) = &mut self.full {
            full.ticks_since_report = None;
            full.ticks_since_append = None;
        }
    }

    /// Follower: what to tell the leader after each heartbeat.
    pub(crate) fn report(&mut self) -> Option<Message> {
        self.full.as_mut()?.ticks_since_report.get_or_insert(0);
        Some(Message::DiskFull)
    }

    /// Follower: entries that arrive soon after the report do not show that the quorum needs this
    /// member, since they may already have been in flight.
    pub(crate) fn on_entries_appended(&mut self, state: &State) {
        let grace_ticks = state.options.election_ticks.saturating_mul(2);
        if let Some(full) = &mut self.full
            && full.ticks_since_report.is_some_and(|ticks| ticks > grace_ticks)
        {
            full.ticks_since_append = Some(0);
        }
    }

    /// Follower: entries have arrived within the last election timeout, despite a full disk.
    fn is_appending_while_full(&self, state: &State) -> bool {
        let Some(full) = &self.full else { return false };
        full.ticks_since_append.is_some_and(|ticks| ticks < state.options.election_ticks)
    }

    pub(crate) fn check_invariants(&self, state: &State) {
        assert!(!self.is_store_damaged || state.catching_up, "applies entries to a damaged store");
    }
}
