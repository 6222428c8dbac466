//! Corrects the role timestamps that this board issued before its clock was set.
//!
//! A *role timestamp* in a member's row says since when it has been a voter or a learner. A
//! *correction* is a hidden key that maps a wrong timestamp to the true time.
//!
//! A board without a real-time clock can be days off until NTP *steps* (sets) its clock. The board
//! therefore keeps the timestamps that it has issued in `stamps()`, each with its uptime at that
//! moment. After a step, the boot time plus that uptime gives the true time.
//!
//! The timestamps survive a restart as JSON in systemd's `RUNTIME_DIRECTORY`, which is in memory.
//! After a reboot they are of no use, because the board cannot tell how long it was off.

use std::path::PathBuf;
use std::time::Duration;
use std::{env, fs};

use async_io::Timer;
use solder_base::blocking::unblock;
use solder_base::system::write_atomic;
use solder_base::types::reserved::{ACCESS_PREFIX, ROLE_TIME_PREFIX};
use solder_base::types::{Error, LeaseId};
use solder_datadir::clock;
use solder_datadir::clock::role_times::{RoleStamp, stamps, wait_for_stamps};
use solder_event_loop::EngineHandle;
use solder_event_loop::internal_keys::{delete_key, put};

use crate::Member;

const FILE_NAME: &str = "role-times";

/// How often to look for a step of the clock. The check does no I/O.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

impl Member {
    /// Background task that saves this board's timestamps and publishes their corrections.
    pub async fn correct_role_times(self) {
        let mut file = StampFile::open();
        if let Some(file) = &file {
            // The saved timestamps are older than those of this process.
            stamps().splice(..0, file.saved.iter().cloned());
        }
        wait_for_stamps().await;

        loop {
            let current = stamps().clone();
            if let Some(file) = &mut file {
                file.save(&current).await;
            }

            if let Err(error) = apply_corrections(&self, &current).await {
                log::debug!("cannot correct the time of a role change yet: {error}");
            }
            Timer::after(CHECK_INTERVAL).await;
        }
    }
}

/// The file that keeps the timestamps across restarts.
struct StampFile {
    path: PathBuf,
    saved: Vec<RoleStamp>,
}

impl StampFile {
    /// Returns `None` without a runtime directory. A missing or damaged file counts as empty.
    fn open() -> Option<StampFile> {
        let dir = env::var_os("RUNTIME_DIRECTORY")?;
        let path = PathBuf::from(dir).join(FILE_NAME);

        let json = fs::read(&path).unwrap_or_default();
        let saved = serde_json::from_slice(&json).unwrap_or_default();
        Some(StampFile { path, saved })
    }

    /// Writes the file if the timestamps have changed.
    async fn save(&mut self, current: &[RoleStamp]) {
        if self.saved == current {
            return;
        }

        let path = self.path.clone();
        let json = serde_json::to_string(current).expect("timestamps serialize");
        match unblock(move || write_atomic(&path, &json)).await {
            Ok(()) => self.saved = current.to_vec(),
            Err(error) => log::debug!("cannot save the times of role changes: {error}"),
        }
    }
}

/// Corrects each timestamp that a step of the clock has shown to be wrong.
async fn apply_corrections(member: &Member, issued: &[RoleStamp]) -> Result<(), Error> {
    for stamp in issued {
        if let Some(corrected_s) = stamp.correction_s() {
            correct_founding_time(&member.engine, stamp.issued_s, corrected_s);
            publish(member, stamp.issued_s, corrected_s).await?;
        }
    }
    Ok(())
}

/// Corrects `founded_s` in `member.toml`, if that is the wrong timestamp. It is copied to the
/// founder's row only at the first invitation. That may be after a reboot, when it is too late to
/// compute a correction.
fn correct_founding_time(engine: &EngineHandle, issued_s: u64, corrected_s: u64) {
    let is_founding_time = engine.founding_stamp_s() == issued_s;
    let saved_s = engine.identity().founded_s;
    if !is_founding_time || !clock::is_step(saved_s, corrected_s) {
        return;
    }

    if let Err(error) = engine.update_identity(|identity| identity.founded_s = corrected_s) {
        log::debug!("cannot correct the founding time: {error}");
    }
}

/// Publishes a correction if a member's row has this timestamp, and deletes unused corrections.
async fn publish(member: &Member, issued_s: u64, corrected_s: u64) -> Result<(), Error> {
    // Roles are shown only with autopilot, which chooses the voters automatically. Any other
    // cluster must have the same revisions as etcd would, and this write would add a revision.
    if !member.membership().has_autopilot() {
        return Ok(());
    }

    let engine = &member.engine;
    let in_use = timestamps_in_use(engine);
    if !in_use.contains(&issued_s) {
        return Ok(());
    }

    let value = corrected_s.to_string().into_bytes();
    let mut ops = vec![put(correction_key(issued_s), value.into(), LeaseId::NONE)];
    for &timestamp_s in engine.status().role_time_corrections.keys() {
        if !in_use.contains(&timestamp_s) {
            ops.push(delete_key(&correction_key(timestamp_s)));
        }
    }
    engine.internal_keys().write(ops).await?;

    for stamp in stamps().iter_mut().filter(|stamp| stamp.issued_s == issued_s) {
        stamp.published_s = corrected_s;
    }
    Ok(())
}

/// The timestamps in the rows of the current members.
fn timestamps_in_use(engine: &EngineHandle) -> Vec<u64> {
    let table = engine.member_table();
    engine.membership().members().filter_map(|id| table.row(id)).map(|row| row.since_s).collect()
}

/// Corrections share the prefix of access tokens, whose keys every member reloads on each change.
fn correction_key(issued_s: u64) -> String {
    format!("{ACCESS_PREFIX}{ROLE_TIME_PREFIX}{issued_s}")
}
