//! Decides what a check's health keeps across a restart or a reload.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{CheckHealth, heartbeat_ttl};
use crate::Status;
use crate::definition::Check;

/// No instance is removed so soon after a start. It may have recovered while Solder was stopped.
const DEREGISTRATION_GRACE: Duration = Duration::from_secs(15);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum SavedDeadlines {
    All,
    /// Only deadlines from the previous process. Steady heartbeats then change nothing.
    Inherited,
}

/// The health of a check. A timer whose deadline is missing starts again.
#[derive(Hash, Deserialize, Serialize)]
pub(crate) struct SavedCheck {
    pub(crate) id: String,
    is_heartbeat: bool,
    status: Status,
    output: String,
    expires_at_ms: Option<u64>,
    deregisters_at_ms: Option<u64>,
}

#[derive(Clone, Copy)]
pub(crate) struct Restart {
    /// The current time, counted from the origin of the saved deadlines.
    pub(crate) previous_now: Duration,
    pub(crate) is_reboot: bool,
}

impl Restart {
    fn time_left(self, deadline_ms: Option<u64>, full: Duration) -> Duration {
        let Some(deadline) = deadline_ms.map(Duration::from_millis) else { return full };
        deadline.saturating_sub(self.previous_now).min(full)
    }
}

impl CheckHealth {
    /// Returns `None` if the first probe after a restart will tell everything.
    pub(crate) fn save(&self, check: &Check, deadlines: SavedDeadlines) -> Option<SavedCheck> {
        let (output, expires_at, deregisters_at) = match deadlines {
            SavedDeadlines::All => {
                // On probation, the latest output is that of a pass.
                let is_on_probation = self.is_critical() && self.passing_since.is_some();
                let output = if is_on_probation { &self.first_output } else { &self.latest_output };
                (output, self.expires_at, self.deregisters_at(check))
            }
            SavedDeadlines::Inherited => {
                let expires_at = self.expires_at.filter(|_| self.is_expiry_inherited);
                (&self.first_output, expires_at, self.inherited_deregistration)
            }
        };

        let is_heartbeat = check.probe.is_heartbeat();
        if !is_heartbeat && deregisters_at.is_none() {
            return None;
        }
        Some(SavedCheck {
            id: check.id.clone(),
            is_heartbeat,
            status: self.status?,
            output: output.clone(),
            expires_at_ms: expires_at.map(to_millis),
            deregisters_at_ms: deregisters_at.map(to_millis),
        })
    }

    /// Returns the health of a check that existed before this process started.
    pub(crate) fn resume(
        check: &Check,
        saved: Option<(Restart, &SavedCheck)>,
        now: Duration,
    ) -> CheckHealth {
        let is_heartbeat = check.probe.is_heartbeat();
        let ttl = if is_heartbeat { heartbeat_ttl(check) } else { Duration::ZERO };
        let mut health = CheckHealth::new(check, now);
        health.is_expiry_inherited = true;

        // After an upgrade or a restore, a live service may take a whole TTL to report.
        let mut deregister_in = check.deregister_after.map(|delay| ttl + delay);

        if let Some((restart, saved)) = saved
            && saved.is_heartbeat == is_heartbeat
        {
            health.status = Some(saved.status);
            health.first_output.clone_from(&saved.output);
            health.latest_output.clone_from(&saved.output);
            health.expires_at =
                is_heartbeat.then(|| now + restart.time_left(saved.expires_at_ms, ttl));
            deregister_in =
                check.deregister_after.map(|delay| saved.deregister_in(restart, ttl, delay));
        }

        health.inherited_deregistration =
            deregister_in.filter(|_| health.is_critical()).map(|left| now + left);
        health
    }

    /// Returns the health of a heartbeat check whose settings have changed from `old` to `new`.
    pub(crate) fn reconfigured(&self, old: &Check, new: &Check) -> CheckHealth {
        let moved =
            |deadline: Duration| (deadline + heartbeat_ttl(new)).saturating_sub(heartbeat_ttl(old));
        CheckHealth { expires_at: self.expires_at.map(moved), ..self.clone() }
    }
}

impl SavedCheck {
    fn deregister_in(&self, restart: Restart, ttl: Duration, delay: Duration) -> Duration {
        if self.deregisters_at_ms.is_none() {
            return delay;
        }

        // A reboot also restarts the service, which gets the full time to recover.
        let least = if restart.is_reboot { delay } else { DEREGISTRATION_GRACE };
        restart.time_left(self.deregisters_at_ms, ttl + delay).max(least)
    }
}

pub(crate) fn to_millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::super::tests::check;
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    /// A check with a TTL of 10 seconds.
    fn ttl_check() -> Check {
        let deregister_after = Some(60 * SECOND);
        Check { initial: Some(Status::Critical), deregister_after, ..check("heartbeat", 1) }
    }

    fn restart(health: &CheckHealth, deadlines: SavedDeadlines, at_s: u32) -> CheckHealth {
        let saved = health.save(&ttl_check(), deadlines).unwrap();
        let restart = Restart { previous_now: at_s * SECOND, is_reboot: false };
        CheckHealth::resume(&ttl_check(), Some((restart, &saved)), Duration::ZERO)
    }

    #[test]
    fn only_the_first_crash_after_a_heartbeat_extends_the_ttl() {
        let mut health = CheckHealth::new(&ttl_check(), Duration::ZERO);
        for _ in 0..2 {
            health.record_report(&ttl_check(), Duration::ZERO, Status::Passing, "");
            assert_eq!(restart(&health, SavedDeadlines::All, 4).expires_at, Some(6 * SECOND));

            for left_s in [10, 6, 2, 0] {
                health = restart(&health, SavedDeadlines::Inherited, 4);
                assert_eq!(health.expires_at, Some(left_s * SECOND));
            }
        }
    }

    #[test]
    fn deregistration_continues_but_leaves_time_to_report() {
        let check = ttl_check();
        let health = CheckHealth::new(&check, Duration::ZERO);
        for (at_s, left_s) in [(20, 40), (500, 15)] {
            let resumed = restart(&health, SavedDeadlines::All, at_s);
            assert_eq!(resumed.deregisters_at(&check), Some(left_s * SECOND));
        }

        let upgraded = CheckHealth::resume(&check, None, Duration::ZERO);
        assert_eq!(upgraded.deregisters_at(&check), Some(70 * SECOND));
    }
}
