//! Makes all members use the same heartbeat interval and election timeout.
//!
//! A follower with shorter timeouts than its leader would start needless elections. So the first
//! leader stores its timeouts in the cluster settings, and every member adopts them.
//!
//! A board's *profile* holds the defaults for its kind of hardware, with longer timeouts for slow
//! boards. Stored timeouts are *automatic* if they came from a profile. When a slower board becomes
//! a voter, it raises automatic timeouts to its own. It leaves other timeouts alone, and only
//! suggests the change, because an operator may have chosen them.
//!
//! Timeouts from an operator's own profile count as automatic only if the election timeout is ten
//! heartbeat intervals.

use std::time::Duration;

use solder_base::types::{CallTimeouts, ClusterChange, Command, Timeouts};
use solder_client::rpc::Condition;
use solder_client::rpc::conditions::TIMEOUTS_BELOW_PROFILE;

use super::{EngineState, LogProgress};
use crate::engine::replica_options::replica_options;

/// The election timeout of a board without a profile.
const ELECTION_DEFAULT_MS: u32 = 1000;

impl EngineState {
    pub(crate) fn call_timeouts(&self) -> CallTimeouts {
        self.options.timing.calls()
    }

    /// This leader's timeouts, if the cluster has none, or if it is the only member and its
    /// timeouts differ.
    pub(super) fn timeouts_to_store(&self) -> Option<Timeouts> {
        let (heartbeat_ms, election_ms) = self.options.timeouts_ms();
        if let Some(stored) = self.member_table.cluster.timeouts_ms() {
            let is_alone = self.membership().members().count() == 1;
            if !is_alone || stored == (heartbeat_ms, election_ms) {
                return None;
            }
        }

        let is_automatic = self.options.timing.profile_timeouts_ms.is_some();
        Some(Timeouts { heartbeat_ms, election_ms, is_automatic })
    }

    /// The timeouts of this voter's profile, if the cluster's election timeout is shorter.
    fn longer_profile_timeouts(&self) -> Option<Timeouts> {
        let (_, stored_election_ms) = self.member_table.cluster.timeouts_ms()?;
        let (heartbeat_ms, election_ms) = self.options.timing.profile_timeouts_ms?;
        if election_ms <= stored_election_ms || !self.is_voter(self.id()) {
            return None;
        }

        Some(Timeouts { heartbeat_ms, election_ms, is_automatic: true })
    }

    /// Raises automatic timeouts to those of this voter's profile. If two voters do so concurrently
    /// and the shorter timeouts win, the other voter proposes again. A member that is behind waits,
    /// because an operator may have set the timeouts in an entry that it has not applied yet.
    pub(super) fn raise_timeouts(&self) -> Option<Command> {
        let timeouts = self.longer_profile_timeouts()?;

        // `replay_until` is the first index after the entries that the WAL held at startup.
        let LogProgress { applied, replay_until, .. } = self.storage.progress;
        let is_replayed = applied.next() >= replay_until;
        let is_up_to_date = is_replayed && applied >= self.replica.node().leader_commit();
        if !is_up_to_date || !self.member_table.cluster.timeouts.is_automatic {
            return None;
        }

        Some(Command::UpdateCluster(ClusterChange { timeouts: Some(timeouts), level: None }))
    }

    /// Suggests the timeouts of this voter's profile where it may not raise them. The default
    /// election timeout is never suggested, because only an operator can have chosen a shorter one.
    pub(crate) fn profile_timeouts_condition(&self) -> Option<Condition> {
        let Timeouts { heartbeat_ms, election_ms, .. } = self.longer_profile_timeouts()?;
        if election_ms <= ELECTION_DEFAULT_MS || self.member_table.cluster.timeouts.is_automatic {
            return None;
        }

        let details = "the cluster's timeouts are shorter than this voter's profile recommends";
        let flags = format!("--heartbeat-interval {heartbeat_ms} --election-timeout {election_ms}");
        Some(TIMEOUTS_BELOW_PROFILE.with(details, format!("run `solder cluster set {flags}`")))
    }

    /// Adopts the cluster's timeouts, whatever settings this board was started with.
    pub(super) fn adopt_timeouts(&mut self, heartbeat_ms: u32, election_ms: u32) {
        let heartbeat = Duration::from_millis(heartbeat_ms.into());
        let election = Duration::from_millis(election_ms.into());
        let current = &self.options.timing;
        if current.heartbeat == heartbeat && current.election == election {
            return;
        }

        log::info!(
            "using the cluster's timeouts (heartbeat {heartbeat:?}, election {election:?}) instead \
             of this board's ({:?}, {:?}). `solder cluster set` changes them for all members",
            current.heartbeat,
            current.election
        );

        self.options.set_timeouts(heartbeat, election);
        self.replica.set_timeouts(&replica_options(&self.options, self.id()));
        self.leases.set_election_timeout(election);
        self.peers.table_dirty = true;
    }
}
