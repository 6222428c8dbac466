//! Decides when to compare checksums with other members, and when to check the store. `conflicts`
//! keeps the evidence, and `solder_replica::comparison` judges it.
//!
//! A member that has applied new entries compares them with the leader. An idle cluster therefore
//! sends nothing. A member whose data is disputed asks several members, until the dispute ends.
//!
//! Undetected damage can make a member apply a write wrongly. That result remains if the damage
//! disappears before the next check, and it spreads if the member is sending a copy of its store at
//! that moment. Only a comparison finds it.
//!
//! After a compaction, members also check their stores and compare all keys. That reads the whole
//! store, so a large store skips the compactions that remove little (see `is_check_due`).

use std::collections::BTreeSet;
use std::mem;
use std::time::Duration;

use fastrand::Rng;
use solder_base::types::{Bug, Index, Revision};
use solder_mvcc::store::RevisionHash;
use solder_replica::DigestScope;

use super::Round;
use super::conflicts::{Conflicts, choose_witnesses};
use crate::output::Purpose;
use crate::view::View;
use crate::{Call, CallResult, Work};

/// The pause between comparisons grows with the cluster, so that the leader gets at most 20
/// requests per second.
const INTERVAL_MIN: Duration = Duration::from_secs(1);
const INTERVAL_PER_MEMBER: Duration = Duration::from_millis(50);

/// A new dispute is pursued more often, because it is about to stop this member.
const NEW_DISPUTE_INTERVAL: Duration = Duration::from_millis(250);

/// Up to this size, reading the whole store costs about as much as a compaction's own syncs.
const SMALL_STORE_BYTES: u64 = 1 << 20;

/// Checking and hashing this much costs about as much as removing one scattered record.
const CHECKED_BYTES_PER_REVISION: u64 = 8 << 10;

pub(crate) struct Comparisons {
    rng: Rng,
    with_leader: Round,
    /// The `checksums_version` and the applied index that the leader is being asked about.
    asked: (u64, Index),
    /// The last `checksums_version` that the leader has covered.
    compared: Option<u64>,
    with_witnesses: Round,
    /// This member's data was disputed when it asked the witnesses.
    awaits_verdict: bool,
    check: Round,
    after_compaction: Round,
    /// The compaction at which to hash the keys next. A newer one replaces an older one.
    compaction: Option<Revision>,
}

impl Comparisons {
    pub(super) fn new(rng: Rng) -> Comparisons {
        Comparisons {
            rng,
            with_leader: Round::default(),
            asked: (0, Index(0)),
            compared: None,
            with_witnesses: Round::default(),
            awaits_verdict: false,
            check: Round::default(),
            after_compaction: Round::default(),
            compaction: None,
        }
    }

    pub(crate) fn on_tick(&mut self, view: &View, conflicts: &Conflicts) -> Vec<Call> {
        let mut calls = self.ask_leader(view, conflicts);
        calls.extend(self.ask_witnesses(view, conflicts));

        // A check that finds damage starts the repair.
        if conflicts.comparison().needs_check() && self.check.is_due(view) {
            calls.extend(self.check.begin(Purpose::CheckAfterMismatch, [Work::CheckStore]));
        }
        calls
    }

    fn ask_leader(&mut self, view: &View, conflicts: &Conflicts) -> Vec<Call> {
        let version =
            if view.has_bug(Bug::ComparesOnlyOnce) { 0 } else { conflicts.checksums_version() };
        let is_due = self.compared != Some(version) && self.with_leader.is_due(view);
        let Some(leader) = view.leader().filter(|id| is_due && *id != view.id()) else {
            return Vec::new();
        };

        self.asked = (version, conflicts.comparison().report().applied());
        self.with_leader.begin(Purpose::LeaderComparison, [Work::Compare(leader)])
    }

    pub(crate) fn on_leader_result(
        &mut self,
        view: &View,
        conflicts: &mut Conflicts,
        result: CallResult,
    ) {
        self.with_leader.on_result(view, interval(view));
        let CallResult::Statement(statement) = result else { return };

        // A leader that is behind must be asked again.
        let (version, own_index) = self.asked;
        if statement.as_ref().and_then(|it| it.applied()).is_none_or(|index| index >= own_index) {
            self.compared = Some(version);
        }
        if let Some(statement) = statement {
            conflicts.receive_statement(view, statement);
        }
    }

    /// Keeps asking the members that differ, to learn of their repair. It asks others too, because a
    /// supporter may get a copy of the other side's store.
    fn ask_witnesses(&mut self, view: &View, conflicts: &Conflicts) -> Vec<Call> {
        let is_disputed = conflicts.disputed_since().is_some();
        let has_dissenter = conflicts.comparison().dissenters().next().is_some();
        if !(is_disputed || has_dissenter) || !self.with_witnesses.is_due(view) {
            return Vec::new();
        }

        let rng = &mut self.rng;
        let mut asked =
            BTreeSet::from_iter(choose_witnesses(rng, conflicts.comparison().dissenters()));
        asked.extend(view.voters());
        asked.extend(choose_witnesses(rng, view.membership.learners.iter().copied()));
        asked.extend(choose_witnesses(rng, conflicts.lasting(view).into_keys()));
        asked.remove(&view.id());

        self.awaits_verdict = is_disputed;
        self.with_witnesses.pause(view, dispute_interval(view, conflicts));
        self.with_witnesses.begin(Purpose::Dispute, asked.into_iter().map(Work::Compare))
    }

    pub(crate) fn on_witness_result(
        &mut self,
        view: &View,
        conflicts: &mut Conflicts,
        result: CallResult,
    ) {
        if let CallResult::Statement(Some(statement)) = result {
            conflicts.receive_statement(view, statement);
        }
        self.with_witnesses.on_result(view, dispute_interval(view, conflicts));
    }

    /// Returns true once, when all witnesses of a dispute have responded or failed.
    pub(crate) fn take_settlement_due(&mut self) -> bool {
        self.with_witnesses.awaited == 0 && mem::take(&mut self.awaits_verdict)
    }

    pub(crate) fn on_checked(
        &mut self,
        view: &View,
        conflicts: &mut Conflicts,
        result: &CallResult,
    ) {
        let has_passed = matches!(result, CallResult::CheckPassed);
        if has_passed {
            conflicts.record_passed_check();
        }
        self.check.on_result(view, if has_passed { Duration::ZERO } else { INTERVAL_MIN });
    }

    /// The compacted revision has risen from `previous` to `revision`.
    pub(crate) fn on_compacted(
        &mut self,
        view: &View,
        previous: Revision,
        revision: Revision,
    ) -> Vec<Call> {
        if !is_check_due(previous, revision, view.storage.usage.total_bytes()) {
            return Vec::new();
        }
        self.hash_keys(view, revision)
    }

    /// The hash also checks the store, so a damaged member is never compared.
    fn hash_keys(&mut self, view: &View, revision: Revision) -> Vec<Call> {
        if !self.after_compaction.is_due(view) {
            self.compaction = Some(revision);
            return Vec::new();
        }

        let work = if view.has_others() { Work::HashKeys(revision) } else { Work::CheckStore };
        self.after_compaction.begin(Purpose::AfterCompaction, [work])
    }

    pub(crate) fn on_hashed(
        &mut self,
        view: &View,
        conflicts: &mut Conflicts,
        result: &CallResult,
    ) -> Vec<Call> {
        if let CallResult::KeyHash(RevisionHash { hash, revision, compact_revision }) = *result {
            let scope = DigestScope::Keys { revision, compacted: compact_revision };
            conflicts.record_key_checksum(view, scope, hash);
        }

        self.after_compaction.on_result(view, Duration::ZERO);
        self.compaction.take().map(|next| self.hash_keys(view, next)).unwrap_or_default()
    }
}

/// Returns whether a compaction passes a multiple of a *step* that grows with the store.
///
/// Members can only compare hashes of the same compaction, but their stores differ in size. The
/// step is a power of two, so whenever the largest store is due, all others are due too.
fn is_check_due(previous: Revision, compacted: Revision, store_bytes: u64) -> bool {
    if store_bytes <= SMALL_STORE_BYTES {
        return true;
    }

    let step = (store_bytes / CHECKED_BYTES_PER_REVISION).next_power_of_two().cast_signed();
    previous.0 / step < compacted.0 / step
}

fn interval(view: &View) -> Duration {
    let members = view.membership.members().count() as u32;
    INTERVAL_MIN.max(INTERVAL_PER_MEMBER * members)
}

fn dispute_interval(view: &View, conflicts: &Conflicts) -> Duration {
    let is_new = conflicts.disputed_since().is_some() && !conflicts.is_in_conflict();
    if is_new { NEW_DISPUTE_INTERVAL } else { interval(view) }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    /// Compacts every `interval` revisions, and returns the compactions that lead to a check.
    fn checked_compactions(interval: i64, store_bytes: u64) -> BTreeSet<i64> {
        let is_due = |&at: &i64| is_check_due(Revision(at - interval), Revision(at), store_bytes);
        (1..=1000).map(|number| number * interval).filter(is_due).collect()
    }

    #[test]
    fn a_small_store_is_checked_at_every_compaction() {
        assert_eq!(checked_compactions(1, MIB).len(), 1000);
    }

    #[test]
    fn a_large_store_is_checked_in_proportion_to_the_compacted_revisions() {
        assert_eq!(checked_compactions(100, 32 * MIB).len(), 100_000 / 4096);
        assert_eq!(checked_compactions(5000, 32 * MIB).len(), 1000);
    }

    #[test]
    fn smaller_stores_are_checked_whenever_the_largest_store_is() {
        let largest = checked_compactions(70, 100 * MIB);
        assert!(!largest.is_empty());

        for mib in 1..100 {
            assert!(checked_compactions(70, mib * MIB).is_superset(&largest), "{mib} MiB");
        }
    }
}
