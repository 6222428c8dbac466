//! Ends a NOSPACE alarm that a quota has caused, on boards that run without an operator.
//!
//! An alarm does not record its cause, so a voter acts only if it has seen the store nearly fill
//! the quota. The alarm ends well below the quota, so that the next put does not raise it again.
//! Only pages in use count against a quota, so no defragmentation is needed.

use std::future::pending;

use async_io::Timer;
use solder_base::signal::within;
use solder_base::types::{AlarmAction, AlarmKind, AlarmRequest, Command, Error, NodeId};
use solder_engine::Engine;
use solder_engine::options::QuotaRecovery;
use solder_event_loop::EngineHandle;

use crate::auto_compaction::try_compact;

/// Never returns.
pub(super) async fn run(engine: &EngineHandle) {
    let recovery = engine.options().storage.quota_recovery;
    if recovery == QuotaRecovery::Manual {
        return pending().await;
    }

    loop {
        let member = engine.find_on_ticks(|| find_quota_alarm(engine)).await;
        while has_alarm(engine, member) {
            if let Err(error) = try_recover(engine, member, recovery).await {
                log::debug!("cannot clear the NOSPACE alarm, and will retry: {error}");
            }
            Timer::after(engine.timing().heartbeat).await;
        }
    }
}

/// Clears the alarm if the data fits soon. Otherwise compacts the history, if that is allowed.
async fn try_recover(
    engine: &EngineHandle,
    member: NodeId,
    recovery: QuotaRecovery,
) -> Result<(), Error> {
    // The wait also lets reads and watchers get past the revision before it is compacted.
    let revision = engine.status().data.revision;
    let is_over = || is_well_below_quota_of(engine, member) || !has_alarm(engine, member);
    within(engine.timing().request_timeout, engine.wait_on_ticks(is_over)).await;

    // A member that is behind knows neither the current alarms nor the size of the data.
    engine.read_barrier().await?;
    if !has_alarm(engine, member) {
        return Ok(());
    }

    if is_well_below_quota_of(engine, member) {
        let kind = AlarmKind::NoSpace;
        let request = AlarmRequest { action: AlarmAction::Deactivate, member, kind };
        engine.propose(&Command::Alarm(request)).await?;
    } else if recovery == QuotaRecovery::CompactAndDisarm
        && revision > engine.status().data.compacted
        && try_compact(engine, revision).await
    {
        log::info!("compacted the history at revision {revision}, because the store is full");
    }
    Ok(())
}

/// The member whose quota has caused the alarm, if this member votes.
fn find_quota_alarm(engine: &EngineHandle) -> Option<NodeId> {
    engine.read(Engine::find_quota_alarm).filter(|_| engine.status().is_voter(engine.id()))
}

fn has_alarm(engine: &EngineHandle, member: NodeId) -> bool {
    engine.read(|engine| engine.has_alarm(member, AlarmKind::NoSpace))
}

fn is_well_below_quota_of(engine: &EngineHandle, member: NodeId) -> bool {
    engine.read(|engine| engine.is_well_below_quota_of(member))
}
