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

use solder_base::types::{ClusterChange, Command, Timeouts};
use solder_client::rpc::Condition;
use solder_client::rpc::conditions::TIMEOUTS_BELOW_PROFILE;

use crate::options::TimingOptions;
use crate::spine::LogProgress;
use crate::view::View;

/// The election timeout of a board without a profile.
const ELECTION_DEFAULT_MS: u32 = 1000;

/// This leader's timeouts, if the cluster has none.
pub(super) fn timeouts_to_store(view: &View) -> Option<Timeouts> {
    if view.member_table.cluster.timeouts_ms().is_some() {
        return None;
    }

    let (heartbeat_ms, election_ms) = view.timing.timeouts_ms();
    let is_automatic = view.timing.profile_timeouts_ms.is_some();
    Some(Timeouts { heartbeat_ms, election_ms, is_automatic })
}

/// The timeouts of this voter's profile, if the cluster's election timeout is shorter.
fn longer_profile_timeouts(view: &View) -> Option<Timeouts> {
    let (_, stored_election_ms) = view.member_table.cluster.timeouts_ms()?;
    let (heartbeat_ms, election_ms) = view.timing.profile_timeouts_ms?;
    if election_ms <= stored_election_ms || !view.is_voter(view.id()) {
        return None;
    }

    Some(Timeouts { heartbeat_ms, election_ms, is_automatic: true })
}

/// Raises automatic timeouts to those of this voter's profile. If two voters do so concurrently
/// and the shorter timeouts win, the other voter proposes again. A member that is behind waits,
/// because an operator may have set the timeouts in an entry that it has not applied yet.
pub(super) fn raise_timeouts(view: &View) -> Option<Command> {
    let timeouts = longer_profile_timeouts(view)?;

    // `replay_until` is the first index after the entries that the WAL held at startup.
    let LogProgress { applied, replay_until, .. } = view.storage.progress;
    let is_replayed = applied.next() >= replay_until;
    let is_up_to_date = is_replayed && applied >= view.node().leader_commit();
    if !is_up_to_date || !view.member_table.cluster.timeouts.is_automatic {
        return None;
    }

    Some(Command::UpdateCluster(ClusterChange { timeouts: Some(timeouts), level: None }))
}

/// Suggests the timeouts of this voter's profile where it may not raise them. The default
/// election timeout is never suggested, because only an operator can have chosen a shorter one.
pub(crate) fn profile_condition(view: &View) -> Option<Condition> {
    let Timeouts { heartbeat_ms, election_ms, .. } = longer_profile_timeouts(view)?;
    if election_ms <= ELECTION_DEFAULT_MS || view.member_table.cluster.timeouts.is_automatic {
        return None;
    }

    let details = "the cluster's timeouts are shorter than this voter's profile recommends";
    let flags = format!("--heartbeat-interval {heartbeat_ms} --election-timeout {election_ms}");
    Some(TIMEOUTS_BELOW_PROFILE.with(details, format!("run `solder cluster set {flags}`")))
}

/// The timing to switch to, if the cluster's timeouts differ from this member's. They apply
/// whatever settings this board was started with.
pub(crate) fn timing_to_adopt(view: &View) -> Option<TimingOptions> {
    let (heartbeat_ms, election_ms) = view.member_table.cluster.timeouts_ms()?;
    let heartbeat = Duration::from_millis(heartbeat_ms.into());
    let election = Duration::from_millis(election_ms.into());
    let current = view.timing;
    if current.heartbeat == heartbeat && current.election == election {
        return None;
    }

    log::info!(
        "using the cluster's timeouts (heartbeat {heartbeat:?}, election {election:?}) instead \
         of this board's ({:?}, {:?}). `solder cluster set` changes them for all members",
        current.heartbeat,
        current.election
    );
    Some(current.with_timeouts(heartbeat, election))
}
