//! Rejects writes and raises the NOSPACE alarm when the store reaches a quota. `state::quotas`
//! decides whose quota applies.

use solder_base::types::{AlarmKind, Command, Error, NodeId};
use solder_replica::Event;

use crate::engine::{Engine, StoreLimits};

impl Engine {
    /// Fails with `NoSpace` if the command is a transaction and a NOSPACE alarm is active, if the
    /// database cannot grow, or if `bytes` would exceed the quota. Exceeding the quota also raises
    /// the alarm.
    pub(super) async fn check_quota(&self, command: &Command, bytes: u64) -> Result<(), Error> {
        // The store enforces the alarm when it applies a command, but overlooks nested puts. So
        // transactions must be rejected here.
        let has_alarm = self.state().has_alarm(AlarmKind::NoSpace);
        if (has_alarm && matches!(command, Command::Txn(_))) || !self.has_disk_space() {
            return Err(Error::NoSpace);
        }

        if self.state().quota_exceeded_by(bytes).is_none() {
            return Ok(());
        }
        if has_alarm {
            return Err(Error::NoSpace);
        }
        // Boxed, because few writes get here.
        Box::pin(self.enforce_quota(bytes)).await
    }

    /// Background task that raises the alarm when applied writes have exceeded the quota.
    pub(crate) async fn watch_quota(&self) {
        let exceeded = self.state().storage.quota.exceeded.clone();
        loop {
            exceeded.notified().await;
            // No client waits for the result. If the alarm is lost, the next write signals again.
            let _ = self.enforce_quota(0).await;
        }
    }

    /// Raises the alarm and fails, unless the up-to-date store has space for `more_bytes`.
    async fn enforce_quota(&self, more_bytes: u64) -> Result<(), Error> {
        // A member that is behind may have yet to apply the compaction that has freed the space.
        if !self.is_leader() {
            self.read_barrier().await.map_err(|_| Error::NoSpace)?;
        }
        let Some(member) = self.state().quota_exceeded_by(more_bytes) else { return Ok(()) };

        if let Some(alarm) = self.with_state(|state| state.begin_quota_alarm(member))
            && let Err(error) = self.propose_encoded(&alarm, alarm.encode()).await
        {
            log::debug!("cannot raise the NOSPACE alarm: {error}");
        }
        Err(Error::NoSpace)
    }

    /// Waits until this member votes and a quota has caused the alarm. Returns whose quota that is.
    pub(crate) async fn wait_for_quota_alarm(&self) -> NodeId {
        let find = || self.state().find_quota_alarm().filter(|_| self.is_voter(self.id()));
        self.find_on_ticks(find).await
    }

    pub(crate) fn has_no_space_alarm(&self, member: NodeId) -> bool {
        self.state().has_no_space_alarm(member)
    }

    pub(crate) fn is_well_below_quota_of(&self, member: NodeId) -> bool {
        self.state().nearly_fills_quota_of(member) == Some(false)
    }

    /// Waits until members are reachable whose limits are unknown, and returns these members.
    pub(crate) async fn wait_for_unknown_limits(&self) -> Vec<NodeId> {
        let find = || {
            let mut members = Vec::from_iter(self.state().storage.quota.peers.awaited().clone());
            members.retain(|id| self.is_reachable(*id));
            if members.is_empty() { None } else { Some(members) }
        };
        self.find_on_ticks(find).await
    }

    pub(crate) fn record_limits(&self, id: NodeId, limits: StoreLimits) {
        self.with_state(|state| state.storage.quota.peers.record(id, limits));
    }

    /// Asks the leader, at its next heartbeat, for a copy that replaces this member's full store.
    pub(crate) fn request_fresh_copy(&self) {
        self.with_state(|state| state.step(Event::FreshCopyFits));
    }
}
