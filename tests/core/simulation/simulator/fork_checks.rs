//! The checks for runs in which a quorum may lose synced writes, so that the history can *fork*.
//! They replace the checkers that assume a single history.
//!
//! - A member that has met a conflicting history has no leader, and serves no linearizable read.
//! - Neither an Append nor a snapshot removes a committed entry from a member. That covers the last
//!   copy of an acknowledged write.
//! - Histories never merge: a proposal follows the same entries in every log, and members with the
//!   same history have the same data.
//!
//! The checks use a model of each log, and nothing that Solder says about its history.
//! `docs/internals/testing.md` lists the cases that the simulator excludes.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};

use solder_base::types::{Entry, EntryId, Index, NodeId, Payload, ProposalId};
use solder_engine::Outputs;
use solder_engine::storage::store_worker::StoreJob;
use solder_engine::storage::wal_worker::WalJob;
use solder_replica::{TransferDone, TransferJob, TransferSession};
use test_support::checkers::raft_safety::RaftState;

use super::SimResult;
use super::node::StoreContents;
use super::simulation::Simulation;

/// Identifies an entry together with all entries before it.
type HistoryHash = u64;

/// A node's log from index 1 on. After a restart, the real log may end earlier.
#[derive(Clone, Default)]
pub struct LogModel(Vec<HistoryHash>);

impl LogModel {
    fn at(&self, index: Index) -> HistoryHash {
        if index == Index(0) { 0 } else { self.0[index.0 as usize - 1] }
    }

    /// Returns the entry that this entry replaces, if any.
    pub fn write(&mut self, entry: &Entry) -> Option<HistoryHash> {
        let before = entry.index().prev();
        let mut hasher = DefaultHasher::new();
        (self.at(before), entry.id, proposal_of(entry)).hash(&mut hasher);

        let existing = self.0.get(before.0 as usize).copied();
        if existing == Some(hasher.finish()) {
            return None;
        }
        self.0.truncate(before.0 as usize);
        self.0.push(hasher.finish());
        existing
    }

    fn up_to(&self, index: Index) -> LogModel {
        LogModel(self.0[..index.0 as usize].to_vec())
    }

    fn first_difference(&self, other: &LogModel) -> Option<Index> {
        let position = self.0.iter().zip(&other.0).position(|(own, theirs)| own != theirs)?;
        Some(Index(position as u64 + 1))
    }
}

fn proposal_of(entry: &Entry) -> Option<ProposalId> {
    match entry.payload {
        Payload::Empty => None,
        Payload::Command { id, .. } | Payload::Membership { id, .. } => Some(id),
    }
}

#[derive(Default)]
pub struct ForkChecker {
    proposals: BTreeMap<(EntryId, ProposalId), HistoryHash>,
    committed: BTreeSet<HistoryHash>,
    /// The history that the sender of each snapshot has applied.
    snapshots: BTreeMap<TransferSession, LogModel>,
    /// Any node has ever counted more than one voter.
    had_several_voters: bool,
    /// Two histories have merged in a way that the simulator excludes.
    has_merged: bool,
}

impl Simulation {
    fn log_model(&self, id: NodeId) -> &LogModel {
        &self.nodes[&id].storage.log_model
    }

    /// Called before `id` handles a message from `peer`.
    pub fn record_meeting(&mut self, id: NodeId, peer: NodeId) {
        let Some((own, theirs)) = self.raft(id).zip(self.raft(peer)) else { return };
        // An unreadable store has lost its history.
        if own.is_catching_up() || theirs.is_catching_up() || self.checkers.forks.has_merged {
            return;
        }

        let index = own.commit().min(theirs.commit());
        let difference = self.log_model(id).first_difference(self.log_model(peer));
        if difference.is_some_and(|first| first <= index)
            && !own.membership().removed.contains(&peer)
        {
            self.process_mut(id).has_met_fork = true;
        }
    }

    /// Checks the outputs of one turn. `before` is the node's state before that turn.
    pub fn check_turn_with_forks(&mut self, before: &RaftState, outputs: &Outputs) -> SimResult {
        let id = before.node;
        let process = self.process(id);
        if process.has_met_fork && process.raft().leader().is_some() {
            return Err(format!("{id} keeps serving after it has met a conflicting history"));
        }
        self.checkers.forks.had_several_voters |= process.raft().membership().voters.len() > 1;

        for job in &outputs.to_wal {
            if let WalJob::Append(append) = job {
                self.check_written(before, &append.entries)?;
            }
        }
        for job in &outputs.to_store {
            match job {
                StoreJob::Apply { entries, .. } => {
                    // A relayed entry is applied before it is written.
                    self.check_written(before, entries)?;
                    let log = &self.nodes[&id].storage.log_model;
                    self.checkers
                        .forks
                        .committed
                        .extend(entries.iter().map(|entry| log.at(entry.index())));
                }
                StoreJob::Transfer(
                    TransferJob::Begin { session, .. } | TransferJob::Store { session, .. },
                ) => {
                    let log = self.log_model(id);
                    if let Some(index) =
                        log.first_difference(&self.checkers.forks.snapshots[session])
                    {
                        self.check_removed(before, index, log.at(index))?;
                    }
                }
                _ => {}
            }
        }
        Ok(())
    }

    fn check_written(&mut self, before: &RaftState, entries: &[Entry]) -> SimResult {
        let id = before.node;
        for entry in entries {
            if let Some(replaced) = self.node_mut(id).storage.log_model.write(entry) {
                self.check_removed(before, entry.index(), replaced)?;
            }

            let Some(proposal) = proposal_of(entry) else { continue };
            let history = self.log_model(id).at(entry.index());
            if *self.checkers.forks.proposals.entry((entry.id, proposal)).or_insert(history)
                != history
            {
                // A leader that has lost its history cannot show a follower that they differ.
                let leader = self.process(id).raft().leader();
                self.checkers.forks.has_merged |=
                    leader.is_some_and(|leader| self.nodes[&leader].storage.damage.is_history_lost);
                if !self.checkers.forks.has_merged {
                    return Err(format!("{id} has appended {} to another history", entry.id));
                }
            }
        }
        Ok(())
    }

    fn check_removed(&mut self, before: &RaftState, index: Index, entry: HistoryHash) -> SimResult {
        let id = before.node;
        if index > before.last.index || !self.checkers.forks.committed.contains(&entry) {
            return Ok(());
        }

        // With a single voter, a learner knows that all its entries are committed.
        let damage = &self.nodes[&id].storage.damage;
        let must_know = !self.checkers.forks.had_several_voters
            && !damage.was_wal_damaged
            && !damage.is_store_lost;
        let is_store_lost = damage.is_store_lost || damage.is_history_lost;
        let is_in_lost_store = is_store_lost && index <= before.applied;
        let is_excluded = is_in_lost_store || self.checkers.forks.has_merged;
        if (index <= before.commit || must_know) && !is_excluded {
            return Err(format!("a repair removes the committed entry {index} from {id}"));
        }
        self.stats.unknown_commits_removed += 1;
        Ok(())
    }

    /// Lets the model of a log follow a snapshot from its sender to its receiver.
    pub fn model_snapshot_step(&mut self, id: NodeId, done: &TransferDone) {
        match *done {
            TransferDone::Opened { session, .. } | TransferDone::Read { session, .. } => {
                let applied = self.log_model(id).up_to(self.process(id).store().applied().index);
                self.checkers.forks.snapshots.insert(session, applied);
            }
            TransferDone::Finished { session, at, .. } => {
                let received = self.checkers.forks.snapshots[&session].up_to(at.index);
                let log = &mut self.node_mut(id).storage.log_model;
                if !log.0.starts_with(&received.0) {
                    *log = received;
                }
            }
            _ => {}
        }
    }

    /// Called at the end of a run.
    pub fn check_equal_histories_have_equal_data(&self) -> SimResult {
        let mut by_history = BTreeMap::new();
        for process in self.processes() {
            let (id, store) = (process.raft().id(), process.store());
            // A store that was damaged may have applied an entry wrongly, and passed that on.
            let may_be_wrong = self.nodes[&id].storage.damage.injections > 0
                || self.checkers.policies.doubtful.contains(&id);
            if may_be_wrong || !process.has_readable_store() || process.raft().is_catching_up() {
                continue;
            }
            let include_lease_keys = false;
            let contents = StoreContents::read(store, include_lease_keys)
                .map_err(|error| format!("{id} cannot read its store: {error}"))?;

            let history = self.log_model(id).at(store.applied().index);
            if by_history.get(&history).is_some_and(|other| *other != contents) {
                return Err(format!("{id} differs from a member with the same history"));
            }
            by_history.insert(history, contents);
        }
        Ok(())
    }
}
