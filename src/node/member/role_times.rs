//! Corrects the role timestamps that this board issued before its clock was set.
//!
//! The timestamps survive a restart as JSON in systemd's `RUNTIME_DIRECTORY`, which is in memory.
//! After a reboot they are of no use, because the board cannot tell how long it was off.

use std::path::PathBuf;
use std::time::Duration;
use std::{env, fs};

use async_io::Timer;
use solder_base::system::write_atomic;
use solder_base::types::{Error, LeaseId};

use super::Member;
use crate::clock;
use crate::engine::internal_keys::{delete_key, put};
use crate::engine::role_times::{ROLE_TIME_PREFIX, RoleStamp, stamps, wait_for_stamps};
use crate::threads::token_feed::ACCESS_PREFIX;

/// How often to look for a step of the clock. The check does no I/O.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

impl Member {
    /// Background task that saves this board's timestamps and publishes their corrections.
    pub async fn correct_role_times(self) {
        let path =
            env::var_os("RUNTIME_DIRECTORY").map(|dir| PathBuf::from(dir).join("role-times"));
        let text = path.as_ref().and_then(|path| fs::read(path).ok()).unwrap_or_default();
        let mut saved: Vec<RoleStamp> = serde_json::from_slice(&text).unwrap_or_default();
        stamps().splice(..0, saved.iter().cloned());
        wait_for_stamps().await;

        loop {
            let current = stamps().clone();
            if let Some(path) = path.clone().filter(|_| current != saved) {
                let text = serde_json::to_string(&current).expect("timestamps serialize");
                match smol::unblock(move || write_atomic(&path, &text)).await {
                    Ok(()) => saved.clone_from(&current),
                    Err(error) => log::debug!("cannot save the times of role changes: {error}"),
                }
            }

            for stamp in current {
                let Some(corrected_s) = stamp.correction_s() else { continue };
                correct_founding_time(&self, stamp.issued_s, corrected_s);
                if let Err(error) = publish(&self, stamp.issued_s, corrected_s).await {
                    log::debug!("cannot correct the time of a role change yet: {error}");
                    break;
                }
            }
            Timer::after(CHECK_INTERVAL).await;
        }
    }
}

/// The founding time enters the founder's row at its first invitation, which may be boots later.
fn correct_founding_time(member: &Member, issued_s: u64, corrected_s: u64) {
    let engine = &member.engine;
    let is_founding = engine.identity().founded_s == issued_s;
    if is_founding
        && engine.saved_identity(|identity| clock::is_step(identity.founded_s, corrected_s))
        && let Err(error) = engine.update_identity(|identity| identity.founded_s = corrected_s)
    {
        log::debug!("cannot correct the founding time: {error}");
    }
}

/// Publishes a correction if a member's row has this timestamp, and deletes unused corrections.
async fn publish(member: &Member, issued_s: u64, corrected_s: u64) -> Result<(), Error> {
    // Roles are shown only with autopilot. Any other cluster must keep etcd's revisions.
    if !member.membership().has_autopilot() {
        return Ok(());
    }

    let engine = &member.engine;
    let since_s = |id| Some(engine.member_table().row(id)?.since_s);
    let in_use: Vec<u64> = engine.membership().members().filter_map(since_s).collect();
    if !in_use.contains(&issued_s) {
        return Ok(());
    }

    let key = |issued_s: &u64| format!("{ACCESS_PREFIX}{ROLE_TIME_PREFIX}{issued_s}");
    let mut ops =
        vec![put(key(&issued_s), corrected_s.to_string().into_bytes().into(), LeaseId::NONE)];
    for corrected in engine.role_time_corrections().keys() {
        if !in_use.contains(corrected) {
            ops.push(delete_key(&key(corrected)));
        }
    }
    engine.internal_write(ops).await?;

    for stamp in stamps().iter_mut().filter(|stamp| stamp.issued_s == issued_s) {
        stamp.published_s = corrected_s;
    }
    Ok(())
}
