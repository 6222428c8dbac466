//! Ends a NOSPACE alarm that a quota has caused, on boards that run without an operator.
//!
//! An alarm does not record its cause, so a voter acts only if it has seen the store nearly fill
//! the quota. The alarm ends well below the quota, so that the next put does not raise it again.
//! Only pages in use count against a quota, so no defragmentation is needed.

use std::future::pending;

use async_io::Timer;
use solder_base::signal::within;
use solder_base::types::{AlarmAction, AlarmKind, AlarmRequest, Command, Error, NodeId};

use super::auto_compaction::try_compact;
use crate::board::options::QuotaRecovery;
use crate::engine::Engine;

/// Never returns.
pub(super) async fn run(engine: &Engine) {
    let recovery = engine.options().storage.quota_recovery;
    if recovery == QuotaRecovery::Manual {
        return pending().await;
    }

    loop {
        let member = engine.wait_for_quota_alarm().await;
        while engine.has_no_space_alarm(member) {
            if let Err(error) = try_recover(engine, member, recovery).await {
                log::debug!("cannot clear the NOSPACE alarm, and will retry: {error}");
            }
            Timer::after(engine.heartbeat_interval()).await;
        }
    }
}

/// Clears the alarm if the data fits soon. Otherwise compacts the history, if that is allowed.
async fn try_recover(
    engine: &Engine,
    member: NodeId,
    recovery: QuotaRecovery,
) -> Result<(), Error> {
    // The wait also lets reads and watchers get past the revision before it is compacted.
    let revision = engine.revision();
    let is_over = || engine.is_well_below_quota_of(member) || !engine.has_no_space_alarm(member);
    within(engine.request_timeout(), engine.wait_on_ticks(is_over)).await;

    // A member that is behind knows neither the current alarms nor the size of the data.
    engine.read_barrier().await?;
    if !engine.has_no_space_alarm(member) {
        return Ok(());
    }

    if engine.is_well_below_quota_of(member) {
        let kind = AlarmKind::NoSpace;
        let request = AlarmRequest { action: AlarmAction::Deactivate, member, kind };
        engine.propose(&Command::Alarm(request)).await?;
    } else if recovery == QuotaRecovery::CompactAndDisarm
        && revision > engine.compacted_revision()
        && try_compact(engine, revision).await
    {
        log::info!("compacted the history at revision {revision}, because the store is full");
    }
    Ok(())
}
