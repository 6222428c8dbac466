//! Counts what this member writes beyond the store's quota. This *reserve* lets a few essential
//! writes through when the store is full. Each `ReservePurpose` has its own limit.
//!
//! The reserve counts proposed bytes instead of the store's size, because a store can be any amount
//! above its quota: the quota may have been lowered, or other boards may have larger quotas.

use std::collections::BTreeMap;

use solder_base::types::{ReservePurpose, Revision};

#[derive(Default)]
pub(crate) struct Reserve {
    spent: BTreeMap<ReservePurpose, Spent>,
}

#[derive(Default)]
struct Spent {
    bytes: u64,
    /// The store's revision before the last write.
    revision: Revision,
}

impl Reserve {
    /// Takes `bytes` from the reserve. Returns false if too little is left.
    pub(super) fn try_spend(
        &mut self,
        purpose: ReservePurpose,
        bytes: u64,
        revision: Revision,
    ) -> bool {
        let spent = self.spent.entry(purpose).or_default();
        let total = spent.bytes.saturating_add(bytes);
        if total > purpose.limit_bytes() {
            return false;
        }

        *spent = Spent { bytes: total, revision };
        true
    }

    /// Gives back the bytes of a write that the cluster has rejected.
    pub(super) fn refund(&mut self, purpose: ReservePurpose, bytes: u64) {
        if let Some(spent) = self.spent.get_mut(&purpose) {
            spent.bytes = spent.bytes.saturating_sub(bytes);
        }
    }

    /// Refills each reserve whose writes have all been compacted. They overwrite the same few keys,
    /// so compaction frees their space.
    pub(super) fn refill(&mut self, compacted: Revision) {
        self.spent.retain(|_, spent| spent.revision >= compacted);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FREQUENT: ReservePurpose = ReservePurpose::new("frequent", 64 << 10);

    #[test]
    fn each_purpose_is_bounded_until_its_writes_are_compacted() {
        let mut reserve = Reserve::default();
        assert!(reserve.try_spend(FREQUENT, FREQUENT.limit_bytes(), Revision(7)));
        assert!(!reserve.try_spend(FREQUENT, 1, Revision(8)));
        assert!(reserve.try_spend(ReservePurpose::SAFETY, 1, Revision(8)));

        reserve.refill(Revision(7));
        assert!(!reserve.try_spend(FREQUENT, 1, Revision(9)));

        reserve.refill(Revision(8));
        assert!(reserve.try_spend(FREQUENT, 1, Revision(9)));
    }
}
