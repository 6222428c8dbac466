//! Detects duplicate forwarded proposals, so that a leader accepts each at most once in its term.
//!
//! Each member numbers its proposals. The upper half of the number is random and identifies one
//! *run* of the process. The lower half is a counter. For each run, this module keeps the highest
//! count and a bitmap of the counts just below it. Older counts are treated as duplicates.
//!
//! ```text
//!   number:   | run,  32 bits | count, 32 bits |
//!   window:   .. seen or too old | 1024 bits: seen or not | newest
//! ```
//!
//! Only proposals from current members are accepted. The state of a removed member is dropped to
//! limit memory, so a late duplicate from it could not be told from a new proposal.
//!
//! Proposals that were sent in an earlier term are rejected in `Node::on_forwarded`.

use std::collections::{BTreeMap, VecDeque};

use solder_base::types::{NodeId, ProposalId};

/// How many runs of a member are remembered, at 150 bytes each. A late message from a forgotten run
/// would be accepted as new, so this assumes that no member restarts eight times while one of its
/// messages is in flight.
const RUNS_MAX: usize = 8;

/// How many proposals of one run may arrive out of order and still be told apart.
const WINDOW: u32 = 1024;
/// The length of the bitmap that has one bit for each of them.
const WORDS: usize = (WINDOW / u64::BITS) as usize;

/// The proposals seen in this term. The number of members limits its size.
#[derive(Debug, Default)]
pub(crate) struct SeenProposals {
    /// For each member, its runs in the order in which they were first seen.
    runs: BTreeMap<NodeId, VecDeque<Run>>,
}

#[derive(Debug)]
struct Run {
    id: u32,
    window: SeenWindow,
}

/// The newest count, and which of the `WINDOW` counts up to it were seen.
#[derive(Debug)]
struct SeenWindow {
    newest: u32,
    /// A circular bitmap, in which each count has the bit `count % WINDOW`.
    seen: [u64; WORDS],
}

impl SeenProposals {
    /// Records a proposal. Returns true only if it is certainly new.
    pub(crate) fn insert(&mut self, id: ProposalId, is_member: impl Fn(NodeId) -> bool) -> bool {
        if !is_member(id.origin) {
            return false;
        }

        // Make space for a new member by dropping the removed ones.
        if !self.runs.contains_key(&id.origin) {
            self.runs.retain(|origin, _| is_member(*origin));
        }

        let run_id = (id.number >> u32::BITS) as u32;
        let count = id.number as u32;
        let runs = self.runs.entry(id.origin).or_default();
        if let Some(run) = runs.iter_mut().find(|run| run.id == run_id) {
            return run.window.insert(count);
        }

        if runs.len() == RUNS_MAX {
            runs.pop_front();
        }
        runs.push_back(Run { id: run_id, window: SeenWindow::starting_at(count) });
        true
    }
}

impl SeenWindow {
    fn starting_at(count: u32) -> SeenWindow {
        let mut window = SeenWindow { newest: count, seen: [0; WORDS] };
        window.mark_seen(count);
        window
    }

    /// Returns false if the count was seen, or is too old to be sure.
    fn insert(&mut self, count: u32) -> bool {
        if count > self.newest {
            self.slide_to(count);
        } else if self.newest - count >= WINDOW || self.is_seen(count) {
            return false;
        }

        self.mark_seen(count);
        true
    }

    /// Moves the window forward. The counts that enter it reuse the bits of those that leave it.
    fn slide_to(&mut self, newest: u32) {
        let entering = (newest - self.newest).min(WINDOW);
        for age in 0..entering {
            let (word, mask) = bit_position(newest - age);
            self.seen[word] &= !mask;
        }
        self.newest = newest;
    }

    fn is_seen(&self, count: u32) -> bool {
        let (word, mask) = bit_position(count);
        self.seen[word] & mask != 0
    }

    fn mark_seen(&mut self, count: u32) {
        let (word, mask) = bit_position(count);
        self.seen[word] |= mask;
    }
}

/// Returns the word of the bitmap that holds the bit for `count`, and the mask of that bit.
fn bit_position(count: u32) -> (usize, u64) {
    let bit = count % WINDOW;
    let word = (bit / u64::BITS) as usize;
    let mask = 1 << (bit % u64::BITS);
    (word, mask)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn id(run: u32, count: u32) -> ProposalId {
        ProposalId { origin: NodeId(1), number: u64::from(run) << 32 | u64::from(count) }
    }

    #[test]
    fn a_proposal_is_new_only_once() {
        let mut proposals = SeenProposals::default();

        for count in [5, 3, 4, 9, 7, 8 + WINDOW, 10, 9 + WINDOW] {
            assert!(proposals.insert(id(1, count), |_| true), "{count}");
            assert!(!proposals.insert(id(1, count), |_| true), "{count} again");
        }

        assert!(!proposals.insert(id(1, 6), |_| true), "never seen, but too old to be sure");
    }

    #[test]
    fn no_proposal_is_accepted_twice_in_any_order() {
        let mut rng = fastrand::Rng::with_seed(1);
        let mut proposals = SeenProposals::default();
        let mut accepted = BTreeSet::new();

        let mut newest = 5_000_u32;
        for _ in 0..20_000 {
            let is_large_jump = rng.u8(..50) == 0;
            newest += if is_large_jump { rng.u32(..3 * WINDOW) } else { rng.u32(..3) };
            let count = newest - rng.u32(..2 * WINDOW);
            if proposals.insert(id(1, count), |_| true) {
                assert!(accepted.insert(count), "{count} accepted twice");
            }
        }

        assert!(accepted.len() > 5_000, "only {} accepted", accepted.len());
    }

    #[test]
    fn the_latest_runs_are_tracked_separately() {
        let mut proposals = SeenProposals::default();

        // A member that starts often is never refused because of that.
        for run in 0..5_000 {
            assert!(proposals.insert(id(run, 7), |_| true), "{run}");
            assert!(!proposals.insert(id(run, 7), |_| true), "{run} again");

            let oldest = (run + 1).saturating_sub(RUNS_MAX as u32);
            assert!(!proposals.insert(id(oldest, 7), |_| true), "{oldest} is remembered");
        }

        assert_eq!(proposals.runs[&NodeId(1)].len(), RUNS_MAX);
    }

    #[test]
    fn removed_members_are_forgotten() {
        let mut proposals = SeenProposals::default();

        // Only the last three origins are members at any time.
        for origin in 1..=1_000 {
            let id = ProposalId { origin: NodeId(origin), number: 1 << 32 };
            assert!(proposals.insert(id, |id| id.0 + 3 > origin));
        }

        assert_eq!(proposals.runs.len(), 3);
    }

    #[test]
    fn a_late_copy_from_a_removed_member_is_not_new() {
        let mut proposals = SeenProposals::default();
        assert!(proposals.insert(id(1, 1), |_| true));

        let of_another = ProposalId { origin: NodeId(2), ..id(1, 1) };
        assert!(proposals.insert(of_another, |member| member == NodeId(2)));

        assert!(!proposals.insert(id(1, 1), |member| member == NodeId(2)));
    }
}
