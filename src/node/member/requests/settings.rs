//! Validates changes to the cluster settings.

use solder_base::types::limits::{self, REPLACE_AFTER_S_MAX, REPLACE_AFTER_S_MIN};
use solder_base::types::{AutopilotChange, ClusterRow, Error, NodeId};
use solder_core::autopilot::Contact;

use crate::member::engine::core::autopilot::REPLACE_AFTER_S;

/// A change to the cluster settings. Fields that are `None` stay unchanged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClusterSettingsChange {
    pub heartbeat_ms: Option<u32>,
    pub election_ms: Option<u32>,
    pub voters_max: Option<u32>,
    pub replace_after_s: Option<u32>,
    pub learners_max: Option<u32>,
    /// The number of boards that a forming cluster waits for.
    pub size: Option<u32>,
}

/// Since when a member has its role, and why.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberRole {
    pub id: NodeId,
    /// Unix seconds; 0: not known.
    pub since_s: u64,
    pub contact: Contact,
    pub why: String,
}

impl ClusterSettingsChange {
    pub(super) fn timeouts_ms(&self, current: &ClusterRow) -> Option<(u32, u32)> {
        let is_given = self.heartbeat_ms.is_some() || self.election_ms.is_some();
        let heartbeat_ms = self.heartbeat_ms.unwrap_or(current.heartbeat_ms);
        is_given.then(|| (heartbeat_ms, self.election_ms.unwrap_or(current.election_ms)))
    }

    /// The change for autopilot. When it is switched on, its other settings get their defaults.
    pub(super) fn autopilot(&self, current: &ClusterRow) -> Result<Option<AutopilotChange>, Error> {
        let Self { voters_max, replace_after_s, learners_max, .. } = *self;
        check_range("voters", voters_max, 0, limits::VOTERS_MAX)?;
        check_range("replaceAfter", replace_after_s, REPLACE_AFTER_S_MIN, REPLACE_AFTER_S_MAX)?;
        check_range("maxLearners", learners_max, 1, limits::LEARNERS_MAX)?;
        let is_enabling = voters_max.is_some_and(|voters| voters > 0);
        let with_default = |given: Option<u32>, current: u32, default_value: u32| {
            given.or((is_enabling && current == 0).then_some(default_value))
        };
        let change = AutopilotChange {
            voters_max,
            replace_after_s: with_default(
                replace_after_s,
                current.replace_after_s,
                REPLACE_AFTER_S,
            ),
            learners_max: with_default(
                learners_max,
                current.learners_max,
                limits::LEARNERS_WITH_AUTOPILOT,
            ),
            forming: None,
        };
        Ok((change != AutopilotChange::default()).then_some(change))
    }
}

fn check_range(name: &'static str, given: Option<u32>, least: u32, most: u32) -> Result<(), Error> {
    let invalid = given.filter(|given| !(least..=most).contains(given));
    invalid.map_or(Ok(()), |given| Err(Error::OutOfRange { name, given, least, most }))
}

pub(super) fn check_timeouts_ms(heartbeat: u32, election: u32) -> Result<(), Error> {
    let is_valid = heartbeat > 0
        && (1..=limits::ELECTION_MS_MAX).contains(&election)
        && u64::from(election) >= u64::from(limits::ELECTION_HEARTBEATS_MIN) * u64::from(heartbeat);
    if is_valid { Ok(()) } else { Err(Error::BadTimeouts { heartbeat, election }) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timeouts_are_validated() {
        for (heartbeat, election) in [(1, 5), (100, 1000), (10_000, 50_000)] {
            assert_eq!(check_timeouts_ms(heartbeat, election), Ok(()));
        }
        let text =
            |heartbeat, election| check_timeouts_ms(heartbeat, election).unwrap_err().to_string();
        assert_eq!(text(0, 1000), "--heartbeat-interval must be >0 (set to 0ms)");
        assert_eq!(text(100, 0), "--election-timeout must be >0 (set to 0ms)");
        assert_eq!(
            text(100, 50_001),
            "--election-timeout[50001ms] is too long, and should be set less than 50000ms"
        );
        assert_eq!(
            text(u32::MAX, 1000),
            "--election-timeout[1000ms] should be at least as 5 times as --heartbeat-interval[4294967295ms]"
        );
    }

    #[test]
    fn enabling_autopilot_sets_defaults() {
        let current = ClusterRow::default();
        let change =
            ClusterSettingsChange { voters_max: Some(5), ..ClusterSettingsChange::default() };
        let all = AutopilotChange {
            voters_max: Some(5),
            replace_after_s: Some(600),
            learners_max: Some(100),
            forming: None,
        };
        assert_eq!(change.autopilot(&current), Ok(Some(all)));
        let current = ClusterRow { replace_after_s: 60, learners_max: 7, ..current };
        let voters = AutopilotChange { voters_max: Some(5), ..AutopilotChange::default() };
        assert_eq!(change.autopilot(&current), Ok(Some(voters)));
        let off = ClusterSettingsChange { voters_max: Some(0), ..change };
        assert_eq!(
            off.autopilot(&current),
            Ok(Some(AutopilotChange { voters_max: Some(0), ..voters }))
        );
        assert_eq!(ClusterSettingsChange::default().autopilot(&current), Ok(None));
        let text =
            |change: ClusterSettingsChange| change.autopilot(&current).unwrap_err().to_string();
        let default = ClusterSettingsChange::default();
        assert_eq!(
            text(ClusterSettingsChange { voters_max: Some(10), ..default }),
            "voters is 10, but must be from 0 to 9"
        );
        assert_eq!(
            text(ClusterSettingsChange { replace_after_s: Some(1), ..default }),
            "replaceAfter is 1, but must be from 5 to 2592000"
        );
        assert_eq!(
            text(ClusterSettingsChange { learners_max: Some(1001), ..default }),
            "maxLearners is 1001, but must be from 1 to 1000"
        );
    }
}
