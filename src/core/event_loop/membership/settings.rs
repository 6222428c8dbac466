//! Reads, validates and changes the settings that all members share: Raft's timeouts, autopilot's
//! limits, and the number of boards that a new (*forming*) cluster waits for.
//!
//! With *autopilot*, the leader chooses the voters. A `voters_max` of 0 switches it off.

use solder_base::types::limits::{self, REPLACE_AFTER_S_MAX, REPLACE_AFTER_S_MIN};
use solder_base::types::{
    AutopilotChange, ClusterChange, ClusterRow, Command, Error, Forming, Timeouts,
};
use solder_engine::{Engine, REPLACE_AFTER_S};

use super::MembershipHandle;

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

impl MembershipHandle<'_> {
    /// The *feature level* that all members support, which limits the kinds of command that may be
    /// proposed. 0: the cluster has none yet.
    pub fn cluster_level(self) -> u32 {
        self.engine.cluster_settings().level
    }

    /// The cluster's settings, with the timeouts that this member uses.
    pub async fn cluster_settings(self) -> Result<ClusterRow, Error> {
        self.engine.read_barrier().await?;
        Ok(self.local_settings())
    }

    fn local_settings(self) -> ClusterRow {
        let (heartbeat_ms, election_ms) = self.engine.timing().timeouts_ms();
        let timeouts = Timeouts { heartbeat_ms, election_ms, is_automatic: false };
        ClusterRow { timeouts, ..self.engine.cluster_settings() }
    }

    /// Changes cluster-wide settings, and returns the new settings. Fields that are `None` stay
    /// unchanged.
    ///
    /// Fails with `BadTimeouts`, `OutOfRange` or `AlreadyFormed` before anything is proposed. Fails
    /// with `NotCapable` if a member's version does not support the setting.
    pub async fn change_cluster_settings(
        self,
        change: ClusterSettingsChange,
    ) -> Result<ClusterRow, Error> {
        if change.sets_timeouts() {
            // The leader of a new cluster proposes its own timeouts. Wait for that, or it could
            // overwrite this change.
            let has_timeouts = || self.engine.cluster_settings().timeouts_ms().is_some();
            self.engine.wait_with_timeout(self.engine.timing().request_timeout, has_timeouts).await;
        }

        let current = self.cluster_settings().await?;
        let timeouts = change.timeouts(current.timeouts);
        if let Some(timeouts) = timeouts {
            check_timeouts_ms(timeouts.heartbeat_ms, timeouts.election_ms)?;
        }
        let autopilot = change.autopilot(&current)?;

        if let Some(size) = change.size {
            self.set_formation_size(size).await?;
        }
        if let Some(change) = autopilot.filter(|change| !is_in_effect(change, &current)) {
            self.propose(Command::Autopilot(change)).await?;
        }
        if timeouts.is_some_and(|timeouts| timeouts != self.engine.cluster_settings().timeouts) {
            self.propose(Command::UpdateCluster(ClusterChange { timeouts, level: None })).await?;
        }

        Ok(ClusterRow { timeouts: timeouts.unwrap_or(current.timeouts), ..self.local_settings() })
    }

    /// Lets the operator found the cluster with fewer boards than planned. Boards that have already
    /// joined remain members.
    async fn set_formation_size(self, size: u32) -> Result<(), Error> {
        // In this state the planned size is not stored yet, so `size` cannot be checked against it.
        if self.engine.cluster_settings().forming == Forming::NotReady {
            return Err(Error::AlreadyFormed);
        }
        let Some((_, planned_size)) = self.engine.read(Engine::missing_boards) else {
            return Err(Error::AlreadyFormed);
        };
        check_range("size", Some(size), 1, planned_size)?;

        let change =
            AutopilotChange { forming: Some(Forming::Boards(size)), ..AutopilotChange::default() };
        self.propose(Command::Autopilot(change)).await
    }
}

impl ClusterSettingsChange {
    fn sets_timeouts(&self) -> bool {
        self.heartbeat_ms.is_some() || self.election_ms.is_some()
    }

    /// The new timeouts, if the change sets at least one of them.
    fn timeouts(&self, current: Timeouts) -> Option<Timeouts> {
        if !self.sets_timeouts() {
            return None;
        }

        Some(Timeouts {
            heartbeat_ms: self.heartbeat_ms.unwrap_or(current.heartbeat_ms),
            election_ms: self.election_ms.unwrap_or(current.election_ms),
            is_automatic: false,
        })
    }

    /// The change for autopilot. When it is switched on, its other settings get their defaults.
    pub(super) fn autopilot(&self, current: &ClusterRow) -> Result<Option<AutopilotChange>, Error> {
        let Self { voters_max, replace_after_s, learners_max, .. } = *self;
        check_range("voters", voters_max, 0, limits::VOTERS_MAX)?;
        check_range("replaceAfter", replace_after_s, REPLACE_AFTER_S_MIN, REPLACE_AFTER_S_MAX)?;
        check_range("maxLearners", learners_max, 1, limits::LEARNERS_MAX)?;

        let mut change =
            AutopilotChange { voters_max, replace_after_s, learners_max, forming: None };
        if change == AutopilotChange::default() {
            return Ok(None);
        }

        // A stored value of 0 means that the setting has never been made.
        let is_enabling = voters_max.is_some_and(|voters| voters > 0);
        if is_enabling && current.replace_after_s == 0 {
            change.replace_after_s.get_or_insert(REPLACE_AFTER_S);
        }
        if is_enabling && current.learners_max == 0 {
            change.learners_max.get_or_insert(limits::LEARNERS_WITH_AUTOPILOT);
        }
        Ok(Some(change))
    }
}

fn is_in_effect(change: &AutopilotChange, current: &ClusterRow) -> bool {
    change.voters_max.is_none_or(|voters| voters == current.voters_max)
        && change.replace_after_s.is_none_or(|seconds| seconds == current.replace_after_s)
        && change.learners_max.is_none_or(|learners| learners == current.learners_max)
}

fn check_range(name: &'static str, given: Option<u32>, least: u32, most: u32) -> Result<(), Error> {
    if let Some(given) = given
        && !(least..=most).contains(&given)
    {
        return Err(Error::OutOfRange { name, given, least, most });
    }
    Ok(())
}

pub(super) fn check_timeouts_ms(heartbeat: u32, election: u32) -> Result<(), Error> {
    let election_min = u64::from(limits::ELECTION_HEARTBEATS_MIN) * u64::from(heartbeat);
    let election_range = election_min..=u64::from(limits::ELECTION_MS_MAX);

    if heartbeat == 0 || !election_range.contains(&u64::from(election)) {
        return Err(Error::BadTimeouts { heartbeat, election });
    }
    Ok(())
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
            "--election-timeout[1000ms] should be at least as 5 times as \
             --heartbeat-interval[4294967295ms]"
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
    }

    #[test]
    fn autopilot_settings_are_validated() {
        let current = ClusterRow { replace_after_s: 60, learners_max: 7, ..ClusterRow::default() };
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
