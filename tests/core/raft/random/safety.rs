//! Checks Raft's safety properties (figure 3.2 of the Raft thesis) and Solder's promises to
//! clients.
//!
//! The simulator reports what each node does. The checker compares that with everything that any
//! node has done before, and returns an error that describes the violation.

use std::collections::{BTreeMap, BTreeSet};

use solder_base::types::{Entry, EntryId, Index, NodeId, Payload, ProposalId, Term};
use solder_raft::{Node, Ready};

pub(super) type CheckResult = Result<(), String>;

/// The check of a leader's log runs after every step, so it covers only the newest entries.
const RECENT_ENTRIES: usize = 40;

#[derive(Default)]
pub(super) struct SafetyChecker {
    /// The leader of each term so far. The last key is the newest term that had a leader.
    leaders: BTreeMap<Term, NodeId>,
    /// Every entry that any node has written to its log.
    logged: BTreeMap<EntryId, Payload>,
    /// The entries that any node has applied, from index 1 on, so index N is at position N - 1.
    /// Only committed entries are applied, so the checker uses this list as the committed log.
    applied: Vec<Entry>,
    applied_proposals: BTreeSet<ProposalId>,
    /// Proposals that a node has rejected with the promise that they have no effect.
    rejected_proposals: BTreeSet<ProposalId>,
    /// For each pending read, the highest index that was applied when the read began.
    pending_reads: BTreeMap<ProposalId, Index>,
}

impl SafetyChecker {
    /// Checks that a term has one leader, and that the newest leader has the committed entries.
    pub(super) fn check_leader(&mut self, leader: &Node) -> CheckResult {
        let id = leader.id();
        let term = leader.term();
        if let Some(other) = self.leaders.insert(term, id)
            && other != id
        {
            return Err(format!("term {term} has two leaders: n{other} and n{id}"));
        }

        // A deposed leader may not know yet that it has been replaced, and may lack newer entries.
        let is_newest = self.leaders.keys().next_back() == Some(&term);
        if !is_newest {
            return Ok(());
        }

        // `before` is the entry just before the leader's log in memory. The leader still knows that
        // entry's term, but has discarded all earlier entries, so they cannot be compared.
        let log_base = leader.status().before.index;
        for entry in self.applied.iter().rev().take(RECENT_ENTRIES) {
            let is_compacted = entry.index() < log_base;
            if !is_compacted && leader.term_at(entry.index()) != Some(entry.term()) {
                return Err(format!("leader n{id} of term {term} lacks entry {}", entry.id));
            }
        }
        Ok(())
    }

    /// Checks that all nodes apply the same entries in the same order, and that a proposal is
    /// applied at most once.
    pub(super) fn check_applied(&mut self, entry: &Entry) -> CheckResult {
        let position = entry.index().0 as usize - 1;
        if let Some(other) = self.applied.get(position) {
            if other != entry {
                return Err(format!("one node applied {other:?}, and another {entry:?}"));
            }
            return Ok(());
        }
        if position > self.applied.len() {
            return Err(format!("entry {} was applied after a gap", entry.id));
        }
        self.applied.push(entry.clone());

        // Only the first node to apply an index gets here. A known proposal is therefore in the log
        // at two different indexes.
        if let Payload::Command { id, .. } = entry.payload {
            if self.rejected_proposals.contains(&id) {
                return Err(format!("proposal {id} was rejected and then applied"));
            }
            if !self.applied_proposals.insert(id) {
                return Err(format!("proposal {id} was applied twice"));
            }
        }
        Ok(())
    }

    /// Records how much had been applied when a linearizable read began, for `check_read`.
    pub(super) fn begin_read(&mut self, id: ProposalId) {
        self.pending_reads.insert(id, Index(self.applied.len() as u64));
    }

    /// Checks the writes, read results and rejections of a node.
    pub(super) fn check_ready(&mut self, ready: &Ready) -> CheckResult {
        if let Some(persist) = &ready.persist {
            for entry in &persist.entries {
                self.check_logged(entry)?;
            }
        }
        for read in &ready.reads {
            self.check_read(read.id, read.index)?;
        }
        // A rejection without `is_certain` means that the outcome is unknown: the proposal may
        // still be applied, so there is nothing to check.
        for request in ready.refused.iter().filter(|request| request.is_certain) {
            self.check_rejected(request.id)?;
        }
        Ok(())
    }

    /// Entries with the same index and term must have the same payload.
    fn check_logged(&mut self, entry: &Entry) -> CheckResult {
        if let Some(other) = self.logged.insert(entry.id, entry.payload.clone())
            && other != entry.payload
        {
            return Err(format!("{entry:?} was also logged with the payload {other:?}"));
        }
        Ok(())
    }

    /// A linearizable read must see every entry that any node had applied before the read began.
    /// `index` is the entry that the node must apply before it serves the read.
    fn check_read(&mut self, id: ProposalId, index: Index) -> CheckResult {
        if let Some(applied) = self.pending_reads.remove(&id)
            && index < applied
        {
            return Err(format!("read {id} is stale: served at index {index}, not {applied}"));
        }
        Ok(())
    }

    fn check_rejected(&mut self, id: ProposalId) -> CheckResult {
        self.rejected_proposals.insert(id);
        if self.applied_proposals.contains(&id) {
            return Err(format!("proposal {id} was applied and then rejected"));
        }
        Ok(())
    }
}
