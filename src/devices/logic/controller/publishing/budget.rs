//! A write budget that devices share, so that a noisy device throttles only itself.
//!
//! Each write adds to the debt of its device. The budget repays all debtors at the same rate. A
//! device may write while its own debt is less than what is left of the burst. So one device can
//! use at most half of the burst, two noisy ones a third each, and so on. There is always some left
//! for a device that has been quiet.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::controller::common::Deadlines;

const DAY_S: f64 = 86_400.0;

/// Who pays for a write.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Account {
    /// The write belongs to no single device.
    Board,
    Device(String),
}

#[derive(Debug)]
pub(super) struct WriteBudget {
    bytes_per_s: f64,
    burst_bytes: f64,
    debts: BTreeMap<Account, f64>,
    /// In whole seconds, which avoids ever shorter waits as a debt approaches its limit.
    repaid_at_s: u64,
}

impl WriteBudget {
    pub(super) fn new(bytes_per_day: u64, burst_bytes: u64) -> WriteBudget {
        WriteBudget {
            bytes_per_s: bytes_per_day.max(1) as f64 / DAY_S,
            burst_bytes: burst_bytes as f64,
            debts: BTreeMap::new(),
            repaid_at_s: 0,
        }
    }

    /// Tells whether the account may write now. If not, this schedules a wakeup to check again.
    pub(super) fn allows(&mut self, timer: &mut Deadlines, account: &Account) -> bool {
        let available_at = self.available_at(timer.now(), account);
        timer.is_due(available_at)
    }

    /// Returns `now` if the device may write. Otherwise returns when to check again.
    fn available_at(&mut self, now: Duration, account: &Account) -> Duration {
        self.repay(now);

        let own_debt = self.debts.get(account).copied().unwrap_or(0.0);
        let total_debt: f64 = self.debts.values().sum();
        let excess = own_debt + total_debt - self.burst_bytes;
        if excess < 0.0 {
            return now;
        }

        // The excess falls fastest if this device is the only debtor, because its debt counts
        // twice.
        let wait_s = excess / (2.0 * self.bytes_per_s);
        Duration::from_secs(self.repaid_at_s + wait_s.min(DAY_S) as u64 + 1)
    }

    pub(super) fn spend(&mut self, now: Duration, account: &Account, bytes: u64) {
        self.repay(now);
        *self.debts.entry(account.clone()).or_default() += bytes as f64;
    }

    /// Divides the bytes that have accrued since the last call equally among the debtors.
    fn repay(&mut self, now: Duration) {
        let mut remaining =
            now.as_secs().saturating_sub(self.repaid_at_s) as f64 * self.bytes_per_s;
        self.repaid_at_s = now.as_secs();

        while remaining > 0.0 && !self.debts.is_empty() {
            let share = remaining / self.debts.len() as f64;

            // What a small debt does not need goes to the other debtors in the next round.
            remaining = 0.0;
            for debt in self.debts.values_mut() {
                if share > *debt {
                    remaining += share - *debt;
                }
                *debt -= share;
            }
            self.debts.retain(|_, debt| *debt > 0.0);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn noisy_devices_stay_within_the_budget_and_do_not_throttle_a_quiet_device() {
        let per_day = 4 << 20;
        let burst = 1 << 20;
        let block = 4096;
        let mut budget = WriteBudget::new(per_day, burst);
        let bell = Account::Device("bell".to_owned());

        let mut written = 0;
        for now in (0..86_400).map(Duration::from_secs) {
            let mut writers = vec!["gas", "water", "power"];
            let rings = now.as_secs() % 3600 < 10;
            if rings {
                assert_eq!(budget.available_at(now, &bell), now, "the bell is throttled");
                writers.push("bell");
            }

            for name in writers {
                let account = Account::Device(name.to_owned());
                if budget.available_at(now, &account) == now {
                    budget.spend(now, &account, block);
                    written += block;
                }
            }
        }

        assert!((per_day..=per_day + burst).contains(&written), "{written}");
    }
}
