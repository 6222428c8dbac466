//! Compares the size of the store with a quota.
//!
//! Every board must apply all committed entries, so a quota can only stop later writes. Every board
//! also stores the same data, so this store's size stands for that of the other members.
//!
//! While a member removes compacted history, its store may grow by up to half of the quota.
//! Otherwise a slow board would raise the alarm again right after an operator has freed space.

use crate::storage::reports::StoreSize;

/// The quota usage, in percent, above which Solder warns.
const WARN_PERCENT: u64 = 80;

/// The percentage of the quota that clients with a restricted access token may fill. The rest is
/// reserved for other clients.
const RESTRICTED_PERCENT: u64 = 90;

/// The part of the store that counts against a quota.
#[derive(Default)]
pub(crate) struct QuotaUsage {
    size: StoreSize,
    /// While compacted history awaits its removal: the total size when that wait began.
    bytes_at_compaction: Option<u64>,
}

impl QuotaUsage {
    pub(crate) fn new(size: StoreSize) -> QuotaUsage {
        let mut usage = QuotaUsage::default();
        usage.update(size);
        usage
    }

    pub(crate) fn update(&mut self, size: StoreSize) {
        self.size = size;

        if !size.has_garbage {
            self.bytes_at_compaction = None;
        } else if self.bytes_at_compaction.is_none() {
            self.bytes_at_compaction = Some(self.total_bytes());
        }
    }

    /// The pages of the database that are in use, plus the changes that are not flushed yet.
    pub(crate) fn total_bytes(&self) -> u64 {
        self.size.database.used_bytes.saturating_add(self.size.pending_bytes)
    }

    pub(crate) fn size(&self) -> &StoreSize {
        &self.size
    }

    /// Returns whether a write of `more_bytes` is allowed.
    ///
    /// Each member removes compacted history at its own pace, and only then knows its true size. A
    /// slow member must not raise the alarm again in the meantime. So the store may grow by half of
    /// the quota during the removal. The map has space for that, as it is at least twice the quota.
    pub(super) fn allows(&self, more_bytes: u64, quota_bytes: u64) -> bool {
        let limit_bytes = match self.bytes_at_compaction {
            Some(bytes) => quota_bytes.max(bytes.saturating_add(quota_bytes / 2)),
            None => quota_bytes,
        };
        self.total_bytes().saturating_add(more_bytes) <= limit_bytes
    }

    pub(super) fn exceeds(&self, limit_bytes: u64) -> bool {
        self.total_bytes() > limit_bytes
    }

    /// Returns whether more than `WARN_PERCENT` of the quota is used.
    pub(super) fn nearly_fills(&self, quota_bytes: u64) -> bool {
        self.exceeds(quota_bytes / 100 * WARN_PERCENT)
    }

    /// Returns whether restricted clients may still write. See `RESTRICTED_PERCENT`.
    pub(super) fn allows_restricted_writes(&self, quota_bytes: u64) -> bool {
        self.total_bytes() < quota_bytes / 100 * RESTRICTED_PERCENT
    }
}

#[cfg(test)]
mod tests {
    use solder_mvcc::store::Usage;

    use super::*;

    const QUOTA: u64 = 1000;

    fn size(used_bytes: u64, pending_bytes: u64) -> StoreSize {
        let database = Usage { used_bytes, ..Usage::default() };
        StoreSize { database, pending_bytes, has_garbage: false }
    }

    #[test]
    fn counts_used_pending_and_requested_bytes() {
        let mut usage = QuotaUsage::new(size(600, 300));
        assert!(usage.allows(100, QUOTA));
        assert!(!usage.allows(101, QUOTA));

        usage.update(size(1001, 0));
        assert!(!usage.allows(0, QUOTA));
    }

    #[test]
    fn an_unlimited_quota_does_not_overflow() {
        let usage = QuotaUsage::new(size(1 << 40, 1));
        assert!(usage.allows(u64::MAX, u64::MAX));
        assert!(!usage.nearly_fills(u64::MAX));
    }

    #[test]
    fn rejects_restricted_writes_before_the_quota_is_reached() {
        let mut usage = QuotaUsage::new(size(500, 300));
        assert!(!usage.nearly_fills(QUOTA));

        usage.update(size(500, 301));
        assert!(usage.nearly_fills(QUOTA));
        assert!(usage.allows_restricted_writes(QUOTA));

        usage.update(size(500, 400));
        assert!(!usage.allows_restricted_writes(QUOTA));
        assert!(usage.allows(100, QUOTA));
    }

    #[test]
    fn allows_bounded_growth_until_compacted_history_is_removed() {
        let mut usage = QuotaUsage::new(StoreSize { has_garbage: true, ..size(1100, 0) });
        usage.update(StoreSize { has_garbage: true, ..size(1100, 400) });
        assert!(usage.allows(100, QUOTA));
        assert!(!usage.allows(101, QUOTA));

        usage.update(size(1001, 0));
        assert!(!usage.allows(0, QUOTA));
    }
}
