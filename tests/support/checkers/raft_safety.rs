//! Checks Raft's safety properties (Raft thesis, figure 3.2) after every step of every member.
//!
//! - Election safety: each term has at most one leader.
//! - Leader completeness: a new leader has every entry that was committed in an earlier term.
//! - State machine safety: all members commit the same entry at an index, even across restarts, and
//!   have the same state hash after applying it.
//! - Monotonicity: a member's term, commit index and applied index never decrease while it runs,
//!   and `applied <= commit <= last`. It receives each committed entry once, in order.
//! - At the end, every running member has applied every entry that was acknowledged to a client.
//!
//! The checker builds one global log of committed entries. The first member to commit an index
//! defines its entry, and all later reports are compared with it. To bound memory, old entries are
//! evicted. A report about an evicted entry cannot be checked, and is only counted.

use std::collections::{BTreeMap, VecDeque};

use solder_base::types::{Entry, EntryId, Index, NodeId, Term};

use super::CheckResult;
use super::violation::bail;

/// This many committed entries take 2 MiB. A simulated run commits fewer.
const DEFAULT_CAPACITY: usize = 65_536;

/// The state of one member after a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RaftState {
    pub node: NodeId,
    pub term: Term,
    pub is_leader: bool,
    pub commit: Index,
    pub applied: Index,
    /// The last entry in the member's log.
    pub last: EntryId,
}

/// Checks all members of one run.
#[derive(Debug)]
pub struct RaftSafetyChecker {
    /// The leader of each term that has had one.
    leaders: BTreeMap<Term, NodeId>,
    members: BTreeMap<NodeId, MemberProgress>,
    /// The global log. Its first entry has the index `last_evicted + 1`.
    committed: VecDeque<CommittedEntry>,
    capacity: usize,
    last_evicted: Index,
    /// The highest index whose result a client has received. `check_all_applied` reads it.
    last_acknowledged: Index,
    unchecked_reports: u64,
}

#[derive(Debug)]
struct CommittedEntry {
    term: Term,
    payload_crc: u32,
    /// The lowest term in which any member knew that the entry was committed. It was therefore
    /// committed in this term or earlier.
    committed_by_term: Term,
    /// The hash of the store after applying the entry, once a member has reported it.
    state_hash: Option<u32>,
}

/// What one member has reported since it last started.
#[derive(Debug, Default)]
struct MemberProgress {
    term: Term,
    commit: Index,
    applied: Index,
    /// The last committed entry that Raft passed to the member's state machine.
    delivered: Index,
}

impl Default for RaftSafetyChecker {
    fn default() -> RaftSafetyChecker {
        RaftSafetyChecker::with_capacity(DEFAULT_CAPACITY)
    }
}

impl RaftSafetyChecker {
    /// Creates a checker that remembers the last `capacity` committed entries.
    pub fn with_capacity(capacity: usize) -> RaftSafetyChecker {
        RaftSafetyChecker {
            leaders: BTreeMap::new(),
            members: BTreeMap::new(),
            committed: VecDeque::new(),
            capacity,
            last_evicted: Index(0),
            last_acknowledged: Index(0),
            unchecked_reports: 0,
        }
    }

    /// Reports that a member has started with a store that has applied this index.
    pub fn on_start(&mut self, node: NodeId, applied: Index) -> CheckResult {
        self.check_committed(applied).map_err(|v| v.context(format!("{node} started")))?;

        let member = MemberProgress { term: Term(0), commit: applied, applied, delivered: applied };
        self.members.insert(node, member);
        Ok(())
    }

    /// Reports that a running member has installed a snapshot that ends at `index`.
    pub fn on_snapshot(&mut self, node: NodeId, index: Index) -> CheckResult {
        self.check_committed(index).map_err(|v| v.context(format!("snapshot of {node}")))?;

        let member = self.members.entry(node).or_default();
        if index < member.applied || index < member.delivered {
            bail!(AppliedDecreased, "{node} installed a snapshot at {index} after {member:?}");
        }
        member.delivered = index;
        Ok(())
    }

    /// Reports that a member's store is damaged, and has dropped the entries that were waiting.
    pub fn on_store_damaged(&mut self, node: NodeId) {
        let member = self.members.entry(node).or_default();
        member.delivered = member.applied;
    }

    /// Reports a member's state after a step. `has_entry` returns whether its log has an entry.
    pub fn on_step(
        &mut self,
        state: &RaftState,
        has_entry: impl Fn(EntryId) -> bool,
    ) -> CheckResult {
        self.check_monotonic(state)?;

        let is_new_leader = state.is_leader && self.leaders.get(&state.term) != Some(&state.node);
        if is_new_leader {
            if let Some(other) = self.leaders.insert(state.term, state.node) {
                bail!(TwoLeadersInTerm, "{other} and {} lead term {}", state.node, state.term);
            }
            self.check_leader_completeness(state, has_entry)?;
        }
        Ok(())
    }

    /// Reports that Raft has passed a committed entry to the state machine of a member in `term`.
    pub fn on_commit(&mut self, node: NodeId, term: Term, entry: &Entry) -> CheckResult {
        let id = entry.id;
        let member = self.members.entry(node).or_default();
        if id.index != member.delivered.next() {
            bail!(EntryOutOfOrder, "{node} committed {id} after index {}", member.delivered);
        }
        member.delivered = id.index;
        if id.term > term {
            bail!(EntryFromFutureTerm, "{node} committed {id} in term {term}");
        }

        // The first member to commit an index defines its entry. The index cannot be higher than
        // this, because `delivered` never passes the end of the global log.
        if id.index == self.commit_index().next() {
            return self.append(node, term, entry);
        }

        let Some(known) = self.lookup(id.index) else { return Ok(()) };
        let crc = payload_crc(entry);
        if known.term != id.term || known.payload_crc != crc {
            let known_id = EntryId { term: known.term, index: id.index };
            bail!(
                DivergentEntry,
                "{node} committed {id} (crc {crc:08x}) instead of {known_id} (crc {:08x})",
                known.payload_crc
            );
        }
        known.committed_by_term = known.committed_by_term.min(term);
        Ok(())
    }

    /// Reports the hash of a member's store, after it applied `index` or installed a snapshot.
    pub fn on_apply(&mut self, node: NodeId, index: Index, state_hash: u32) -> CheckResult {
        self.check_committed(index).map_err(|v| v.context(format!("applied by {node}")))?;

        let Some(known) = self.lookup(index) else { return Ok(()) };
        let expected = *known.state_hash.get_or_insert(state_hash);
        if state_hash != expected {
            bail!(DivergentState, "{node} has {state_hash:08x} at {index}, not {expected:08x}");
        }
        Ok(())
    }

    /// Reports that a client has received the response to the request in entry `index`.
    pub fn on_acknowledge(&mut self, index: Index) -> CheckResult {
        self.check_committed(index).map_err(|v| v.context("acknowledged to a client"))?;
        self.last_acknowledged = self.last_acknowledged.max(index);
        Ok(())
    }

    /// Checks that the running members have applied every acknowledged entry. Call it at the end,
    /// once they have had enough time.
    pub fn check_all_applied(&self, running: &[RaftState]) -> CheckResult {
        let acknowledged = self.last_acknowledged;
        for RaftState { node, applied, .. } in running {
            if *applied < acknowledged {
                bail!(AcknowledgedEntryNotApplied, "{node} applied {applied} of {acknowledged}");
            }
        }
        Ok(())
    }

    /// Returns the highest index that any member has committed.
    pub fn commit_index(&self) -> Index {
        Index(self.last_evicted.0 + self.committed.len() as u64)
    }

    /// Returns the number of reports that could not be checked because their entry was evicted.
    pub fn unchecked_reports(&self) -> u64 {
        self.unchecked_reports
    }

    fn check_committed(&self, index: Index) -> CheckResult {
        let commit = self.commit_index();
        if index > commit {
            bail!(UncommittedEntry, "index {index} is beyond the commit index {commit}");
        }
        Ok(())
    }

    fn check_monotonic(&mut self, state: &RaftState) -> CheckResult {
        let RaftState { node, term, commit, applied, last, .. } = *state;
        if applied > commit || commit > last.index {
            bail!(IndexesOutOfOrder, "{node} has applied {applied}, commit {commit}, last {last}");
        }

        let member = self.members.entry(node).or_default();
        if term < member.term {
            bail!(TermDecreased, "{node} went from {} to {term}", member.term);
        }
        if commit < member.commit {
            bail!(CommitDecreased, "{node} went from {} to {commit}", member.commit);
        }
        if applied < member.applied {
            bail!(AppliedDecreased, "{node} went from {} to {applied}", member.applied);
        }

        member.term = term;
        member.commit = commit;
        member.applied = applied;
        Ok(())
    }

    fn check_leader_completeness(
        &self,
        leader: &RaftState,
        has_entry: impl Fn(EntryId) -> bool,
    ) -> CheckResult {
        let RaftState { node, term, applied, .. } = *leader;

        // `on_commit` has checked the applied entries, and the leader may have discarded them.
        let first = applied.max(self.last_evicted).next();
        for index in (first.0..=self.commit_index().0).map(Index) {
            let entry = &self.committed[self.offset(index)];
            let id = EntryId { term: entry.term, index };
            // Raft only promises that a leader has the entries that were committed in earlier
            // terms. For example, delayed votes can elect a leader of term 4 after the leader of
            // term 5 has committed an entry. The entry's own term would be the wrong test, because
            // an entry from term 3 may be committed only in term 5.
            if entry.committed_by_term < term && !has_entry(id) {
                bail!(LeaderLacksCommittedEntry, "{node} leads term {term} without {id}");
            }
        }
        Ok(())
    }

    /// Appends an entry that `node`, in `term`, is the first to commit.
    fn append(&mut self, node: NodeId, term: Term, entry: &Entry) -> CheckResult {
        if let Some(previous) = self.committed.back()
            && previous.term > entry.term()
        {
            bail!(EntryTermDecreased, "{node} committed {} after term {}", entry.id, previous.term);
        }

        self.committed.push_back(CommittedEntry {
            term: entry.term(),
            payload_crc: payload_crc(entry),
            committed_by_term: term,
            state_hash: None,
        });
        if self.committed.len() > self.capacity {
            self.committed.pop_front();
            self.last_evicted = self.last_evicted.next();
        }
        Ok(())
    }

    /// Returns a committed entry. If it was evicted, counts an unchecked report instead.
    fn lookup(&mut self, index: Index) -> Option<&mut CommittedEntry> {
        assert!(index <= self.commit_index(), "{index} is not committed");
        if index == Index(0) {
            // The empty log has no entry to compare with.
            return None;
        }
        if index <= self.last_evicted {
            self.unchecked_reports += 1;
            return None;
        }
        let offset = self.offset(index);
        self.committed.get_mut(offset)
    }

    /// Converts a log index to a position in `committed`.
    fn offset(&self, index: Index) -> usize {
        usize::try_from(index.0 - self.last_evicted.0 - 1).unwrap()
    }
}

fn payload_crc(entry: &Entry) -> u32 {
    crc32fast::hash(&postcard::to_vec(&entry.payload).unwrap())
}
