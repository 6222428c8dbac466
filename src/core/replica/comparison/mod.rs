//! Compares this member's data with the other members' data, and decides who is wrong. It has no
//! I/O: the caller carries a [`Report`] from each member to the other.
//!
//! Raft ensures that members apply the same entries. This module compares the results:
//!
//! - A running checksum covers every change that a store has ever made. It costs nothing, and once
//!   two members differ, they differ at every later entry.
//! - The checksum of all keys, at a compaction, also finds data that has changed since.
//!
//! **Repair needs evidence.** Both sides of a mismatch check their own stores. A store that fails
//! is repaired as damaged, and no longer counts here. A store that passes is replaced only if at
//! least two checked members agree against it, outnumber its side, and have all its entries. A
//! learner counts like a voter. Each member reaches its own [`Verdict`].

mod checksums;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use solder_base::types::{EntryId, Index, NodeId};

use self::checksums::{Checksums, Match};
use crate::DigestScope;

/// What a member tells another member about its data.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Report {
    checksums: Checksums,
    /// The store has passed a check since the member last found a new mismatch.
    is_checked: bool,
}

impl Report {
    /// The last entry that the member has applied.
    pub fn applied(&self) -> Index {
        self.checksums.last_index()
    }
}

/// What a member must do, from the mildest to the most severe.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Verdict {
    /// Serve. No member differs, or more members agree with this member than with any that differs.
    Trusted,
    /// Stop serving, and change nothing. The evidence does not show who is wrong.
    Disputed,
    /// Replace the store.
    Outvoted,
}

/// Where two members differ.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mismatch {
    /// At this entry, and so at all later entries.
    Applied(Index),
    Keys,
}

/// What is known about another member. The findings outlast the checksums that they came from.
#[derive(Debug, Default)]
struct Peer {
    report: Report,
    agrees_through: Index,
    differs_from: Option<Index>,
    /// The difference is in the entries, not only in their results.
    has_other_entries: bool,
    /// As of the last compaction at which this member has hashed its keys.
    has_same_keys: Option<bool>,
}

impl Peer {
    fn compare(&mut self, own: &Checksums) {
        for (index, found) in own.compare_applied(&self.report.checksums) {
            if found == Match::Same {
                self.agrees_through = self.agrees_through.max(index);
                if self.differs_from.take_if(|from| *from <= index).is_some() {
                    self.has_other_entries = false;
                }
            } else {
                // A member that restarts applies entries again, and may get them wrong this time.
                self.agrees_through = self.agrees_through.min(Index(index.0 - 1));
                self.differs_from = Some(self.differs_from.map_or(index, |from| from.min(index)));
                self.has_other_entries |= found == Match::OtherEntry;
            }
        }

        // Keys that differed may have been repaired or overwritten since.
        let earlier_agreement = self.has_same_keys.filter(|is_same| *is_same);
        self.has_same_keys = own.has_same_keys(&self.report.checksums).or(earlier_agreement);
    }

    fn mismatch(&self) -> Option<Mismatch> {
        let in_keys = (self.has_same_keys == Some(false)).then_some(Mismatch::Keys);
        self.differs_from.map(Mismatch::Applied).or(in_keys)
    }

    /// Returns whether this peer is on the local member's side of a mismatch.
    fn supports_local(&self, mismatch: Mismatch) -> bool {
        match mismatch {
            Mismatch::Applied(index) => self.agrees_through >= index,
            Mismatch::Keys => self.has_same_keys == Some(true),
        }
    }

    fn supports(&self, other: &Peer, mismatch: Mismatch) -> bool {
        let own = &self.report.checksums;
        match mismatch {
            Mismatch::Applied(from) => own
                .compare_applied(&other.report.checksums)
                .any(|(index, found)| index >= from && found == Match::Same),
            Mismatch::Keys => own.has_same_keys(&other.report.checksums) == Some(true),
        }
    }
}

/// One member's side of the comparison. Start a new one whenever the store is replaced.
#[derive(Debug, Default)]
pub struct Comparison {
    own: Report,
    peers: BTreeMap<NodeId, Peer>,
}

impl Comparison {
    /// Records `Store::state_hash` after each of these entries.
    pub fn record_applied(&mut self, applied: &[(EntryId, u32)]) {
        self.own.checksums.extend(applied);
    }

    /// Records the checksum of all keys at a compaction.
    pub fn record_keys(&mut self, scope: DigestScope, hash: u32) {
        self.own.checksums.keys = Some((scope, hash));
        for peer in self.peers.values_mut() {
            peer.has_same_keys = self.own.checksums.has_same_keys(&peer.report.checksums);
        }
    }

    /// Returns whether the store must be checked, because of a new mismatch.
    pub fn needs_check(&self) -> bool {
        !self.own.is_checked && self.dissenters().next().is_some()
    }

    pub fn record_passed_check(&mut self) {
        self.own.is_checked = true;
    }

    pub fn report(&self) -> &Report {
        &self.own
    }

    pub fn receive(&mut self, from: NodeId, report: Report) {
        let peer = self.peers.entry(from).or_default();
        let before = peer.mismatch();
        peer.report = report;
        peer.compare(&self.own.checksums);

        if peer.mismatch().is_some() && peer.mismatch() != before {
            self.own.is_checked = false;
        }
    }

    /// Forgets the other members, because they were removed or their stores are damaged.
    pub fn retain(&mut self, counts: impl Fn(NodeId) -> bool) {
        self.peers.retain(|id, _| counts(*id));
    }

    /// The members whose data differs from this member's data.
    pub fn dissenters(&self) -> impl Iterator<Item = NodeId> {
        self.peers.iter().filter(|(_, peer)| peer.mismatch().is_some()).map(|(id, _)| *id)
    }

    /// The members whose results differ, each with the first entry that is known to differ.
    pub fn first_differences(&self) -> impl Iterator<Item = (NodeId, Index)> {
        self.peers.iter().filter_map(|(id, peer)| Some((*id, peer.differs_from?)))
    }

    /// Returns whether another member is known to have the same results up to `index`.
    pub fn is_confirmed(&self, index: Index) -> bool {
        self.peers.values().any(|peer| peer.agrees_through >= index)
    }

    /// Returns whether all of the `others` have taken a side, and the checks have passed.
    pub fn has_all_evidence(&self, mut others: impl Iterator<Item = NodeId>) -> bool {
        let has_testified = |peer: &Peer| match peer.mismatch() {
            Some(_) => peer.report.is_checked,
            None => self
                .peers
                .values()
                .filter_map(Peer::mismatch)
                .all(|found| peer.supports_local(found)),
        };
        self.own.is_checked && others.all(|id| self.peers.get(&id).is_some_and(has_testified))
    }

    /// Returns whether a mismatch shows only in the keys, so that a restart would forget it.
    pub fn differs_only_in_keys(&self) -> bool {
        self.peers.values().any(|peer| peer.mismatch() == Some(Mismatch::Keys))
    }

    /// `has_log_conflict`: Raft has found that members have committed different entries.
    pub fn verdict(&self, leader: Option<NodeId>, has_log_conflict: bool) -> Verdict {
        let leader = leader.and_then(|id| self.peers.get(&id));
        let verdicts = self.peers.values().map(|peer| self.verdict_against(peer, leader));

        match verdicts.max().unwrap_or(Verdict::Trusted) {
            Verdict::Outvoted if has_log_conflict => Verdict::Disputed,
            verdict => verdict,
        }
    }

    fn verdict_against(&self, rival: &Peer, leader: Option<&Peer>) -> Verdict {
        let Some(mismatch) = rival.mismatch() else { return Verdict::Trusted };

        let own_side = 1 + self.peers.values().filter(|peer| peer.supports_local(mismatch)).count();
        let other_side = || self.peers.values().filter(|peer| peer.supports(rival, mismatch));
        // A rival that has restarted may have no checksum that is recent enough to count.
        if own_side > other_side().count().max(1) {
            return Verdict::Trusted;
        }

        let witnesses =
            other_side().filter(|peer| peer.report.is_checked && !peer.has_other_entries).count();
        // The replacement comes from the leader, so a leader with the same data must go first.
        let would_get_same_data = leader.is_some_and(|peer| peer.supports_local(mismatch));
        if witnesses > own_side && self.own.is_checked && !would_get_same_data {
            Verdict::Outvoted
        } else {
            Verdict::Disputed
        }
    }
}
