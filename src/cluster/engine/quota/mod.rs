//! The store's size quota. It is checked only before a proposal, because every board must apply all
//! committed entries.

mod reserve;

pub(super) use self::reserve::Reserve;

/// The quota usage, in percent, above which Solder logs a warning.
const WARN_PERCENT: u64 = 80;

/// The percentage of the quota that clients with a restricted access token may fill. The rest is
/// reserved for other clients and for device commands.
const RESTRICTED_PERCENT: u64 = 90;

pub(crate) struct Quota {
    quota_bytes: u64,
    /// The pages of the database that are in use, as of the last flush.
    used_bytes: u64,
    /// The changes that are applied in memory, but not flushed to the database yet.
    pending_bytes: u64,
    /// The database has enough free disk space for the maximum amount of pending changes.
    has_disk_space: bool,
    warned: bool,
    /// Counts the device writes that are allowed beyond the quota.
    pub(crate) reserve: Reserve,
}

impl Quota {
    pub(super) fn new(quota_bytes: u64, used_bytes: u64, pending_bytes: u64) -> Quota {
        Quota {
            quota_bytes,
            used_bytes,
            pending_bytes,
            has_disk_space: true,
            warned: false,
            reserve: Reserve::default(),
        }
    }

    /// Records a flush. Both values must change together, or the flushed bytes would be counted
    /// twice.
    pub(crate) fn on_flushed(&mut self, used_bytes: u64, pending_bytes: u64) {
        self.used_bytes = used_bytes;
        self.pending_bytes = pending_bytes;

        // Warn once each time the limit is crossed.
        let needs_warning = self.used_bytes > self.warn_bytes();
        if needs_warning && !self.warned {
            log::warn!(
                "the store uses {} of {} bytes of its quota. To free space, delete keys, and run \
                 `solder compaction` and `solder defrag`. To raise the quota, set \
                 --quota-backend-bytes",
                self.used_bytes,
                self.quota_bytes
            );
        }
        self.warned = needs_warning;
    }

    pub(crate) fn on_applied(&mut self, pending_bytes: u64) {
        self.pending_bytes = pending_bytes;
    }

    pub(crate) fn pending_bytes(&self) -> u64 {
        self.pending_bytes
    }

    pub(crate) fn has_disk_space(&self) -> bool {
        self.has_disk_space
    }

    /// Returns true if the value changed.
    pub(crate) fn set_disk_space(&mut self, has_disk_space: bool) -> bool {
        let has_changed = self.has_disk_space != has_disk_space;
        self.has_disk_space = has_disk_space;
        has_changed
    }

    /// Returns whether the quota allows this many more bytes.
    pub(crate) fn allows(&self, more_bytes: u64) -> bool {
        self.total_bytes().saturating_add(more_bytes) <= self.quota_bytes
    }

    /// Returns whether more than `WARN_PERCENT` of the quota is used.
    pub(super) fn is_nearly_full(&self) -> bool {
        self.total_bytes() > self.warn_bytes()
    }

    /// Returns whether restricted clients may still write. See `RESTRICTED_PERCENT`.
    pub(crate) fn allows_restricted_writes(&self) -> bool {
        self.total_bytes() < self.quota_bytes / 100 * RESTRICTED_PERCENT
    }

    fn total_bytes(&self) -> u64 {
        self.used_bytes.saturating_add(self.pending_bytes)
    }

    fn warn_bytes(&self) -> u64 {
        self.quota_bytes / 100 * WARN_PERCENT
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_used_pending_and_requested_bytes() {
        let mut quota = Quota::new(1000, 600, 300);
        assert!(quota.allows(100));
        assert!(!quota.allows(101));

        quota.on_applied(0);
        assert!(quota.allows(400));

        quota.on_flushed(1000, 0);
        assert!(quota.allows(0));

        quota.on_flushed(1001, 0);
        assert!(!quota.allows(0));
    }

    #[test]
    fn an_unlimited_quota_does_not_overflow() {
        assert!(Quota::new(u64::MAX, 1, 1).allows(u64::MAX));
        assert!(!Quota::new(u64::MAX, 1 << 40, 0).is_nearly_full());
    }

    #[test]
    fn rejects_restricted_writes_before_the_quota_is_reached() {
        let mut quota = Quota::new(1000, 500, 300);
        assert!(!quota.is_nearly_full());

        quota.on_applied(301);
        assert!(quota.is_nearly_full());
        assert!(quota.allows_restricted_writes());

        quota.on_applied(400);
        assert!(!quota.allows_restricted_writes());
        assert!(quota.allows(100));
    }

    #[test]
    fn reports_each_change_of_disk_space_once() {
        let mut quota = Quota::new(1000, 0, 0);

        assert!(!quota.set_disk_space(true));
        assert!(quota.set_disk_space(false));
        assert!(!quota.set_disk_space(false));
        assert!(quota.set_disk_space(true));
    }
}
