//! Rejects writes and raises the NOSPACE alarm when the store reaches a quota. `policy::quotas`
//! decides whose quota applies.

use solder_base::types::{AlarmKind, Command, Error};

use crate::engine::Engine;
use crate::engine::policy::quotas;

/// Fails with `NoSpace` if the command is a transaction and a NOSPACE alarm is active, if the
/// database cannot grow, or if `bytes` would exceed the quota. Exceeding the quota also raises
/// the alarm.
pub(super) async fn check_quota(
    engine: &Engine,
    command: &Command,
    bytes: u64,
) -> Result<(), Error> {
    // The store enforces the alarm when it applies a command, but overlooks nested puts. So
    // transactions must be rejected here.
    let has_alarm = engine.policies().alarms.has(AlarmKind::NoSpace);
    if (has_alarm && matches!(command, Command::Txn(_))) || !engine.view().has_disk_space() {
        return Err(Error::NoSpace);
    }

    if quotas::exceeded_by(&engine.view(), bytes).is_none() {
        return Ok(());
    }
    if has_alarm {
        return Err(Error::NoSpace);
    }
    // Boxed, because few writes get here.
    Box::pin(enforce_quota(engine, bytes)).await
}

/// Background task that raises the alarm when applied writes have exceeded the quota.
pub(crate) async fn watch_quota(engine: &Engine) {
    let exceeded = engine.policies().quotas.exceeded();
    loop {
        exceeded.notified().await;
        // No client waits for the result. If the alarm is lost, the next write signals again.
        let _ = enforce_quota(engine, 0).await;
    }
}

/// Raises the alarm and fails, unless the up-to-date store has space for `more_bytes`.
async fn enforce_quota(engine: &Engine, more_bytes: u64) -> Result<(), Error> {
    // A member that is behind may have yet to apply the compaction that has freed the space.
    if !engine.view().is_leader() {
        engine.read_barrier().await.map_err(|_| Error::NoSpace)?;
    }
    let Some(member) = quotas::exceeded_by(&engine.view(), more_bytes) else { return Ok(()) };

    let alarm =
        engine.with_policies(|policies, view| policies.alarms.begin_quota_alarm(view, member));
    if let Some(alarm) = alarm
        && let Err(error) = engine.propose_encoded(&alarm, alarm.encode()).await
    {
        log::debug!("cannot raise the NOSPACE alarm: {error}");
    }
    Err(Error::NoSpace)
}
