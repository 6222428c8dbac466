//! The times at which members got their roles. They are only for display.
//!
//! A member's row has the time by the clock of the board that proposed the role, and no command can
//! change it. So that board remembers its timestamps, and publishes a correction if its clock is
//! set later (see `requests::role_times`).

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use solder_base::types::NodeId;

use super::core::Core;
use crate::clock::{self, BootInstant};

/// Enough for a hundred boards that each join and are promoted.
const STAMPS_MAX: usize = 256;

/// Belongs to the process, because a founder takes its timestamp before it has an engine.
static STAMPS: Mutex<Vec<RoleStamp>> = Mutex::new(Vec::new());

/// A timestamp that this board has issued.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RoleStamp {
    /// The Unix time in the member's row.
    pub(crate) issued_s: u64,
    /// The Unix time after the latest correction.
    pub(crate) published_s: u64,
    pub(crate) at: BootInstant,
}

impl RoleStamp {
    /// The Unix time by the current clock, if it differs from the published time.
    pub(crate) fn correction_s(&self) -> Option<u64> {
        let current_s = clock::booted_at_s() + self.at.uptime()?.as_secs();
        clock::is_step(self.published_s, current_s).then_some(current_s)
    }
}

pub(crate) fn stamps() -> MutexGuard<'static, Vec<RoleStamp>> {
    STAMPS.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Returns the Unix time for a role that begins now.
pub(crate) fn issue_stamp() -> u64 {
    let now_s = clock::unix_time().as_secs();
    let mut stamps = stamps();
    stamps.retain(|stamp| stamp.issued_s != now_s);
    if stamps.len() >= STAMPS_MAX {
        stamps.remove(0);
    }
    stamps.push(RoleStamp { issued_s: now_s, published_s: now_s, at: BootInstant::after(Duration::ZERO) });
    now_s
}

impl Core {
    /// The Unix time at which a member got its role, or 0 if that is unknown.
    pub(crate) fn role_since_s(&self, id: NodeId) -> u64 {
        let issued_s = self.member_table.row(id).map_or(0, |row| row.since_s);
        self.tokens.role_times().get(&issued_s).copied().unwrap_or(issued_s)
    }
}
