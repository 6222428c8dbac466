//! The times at which members became voters or learners. They are only for display.
//!
//! The board that proposes a role puts its Unix time into the member's *row*, its record in the
//! member table. A board without a real-time clock may be days off until NTP sets its clock, and
//! the row's time cannot be changed afterwards.
//!
//! So the board remembers each timestamp together with its uptime at that moment (`RoleStamp`).
//! Once the clock is set, the boot time plus that uptime gives the true time. `solder_member`
//! stores it as a *correction* in a hidden key, and `Members::role_since_s` applies it.

use std::sync::{LazyLock, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use smol::channel::{Receiver, Sender, bounded};

use crate::clock::{self, BootInstant};

/// Enough for a hundred boards that each join and are promoted.
const STAMPS_MAX: usize = 256;

/// Belongs to the process, because a board that founds a cluster takes its timestamp before it has
/// an engine.
static STAMPS: Mutex<Vec<RoleStamp>> = Mutex::new(Vec::new());

/// Wakes `wait_for_stamps`.
static ISSUED: LazyLock<(Sender<()>, Receiver<()>)> = LazyLock::new(|| bounded(1));

/// A timestamp that this board has issued.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RoleStamp {
    /// The Unix time in the member's row.
    pub issued_s: u64,
    /// The Unix time after the latest correction.
    pub published_s: u64,
    /// The boot and the uptime at which the timestamp was issued.
    pub(crate) at: BootInstant,
}

impl RoleStamp {
    /// The Unix time by the current clock, if it differs so much from the published time that the
    /// clock must have been set. `None` for a timestamp from another boot.
    pub fn correction_s(&self) -> Option<u64> {
        let current_s = clock::booted_at_s() + self.at.uptime()?.as_secs();
        clock::is_step(self.published_s, current_s).then_some(current_s)
    }
}

pub fn stamps() -> MutexGuard<'static, Vec<RoleStamp>> {
    STAMPS.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Returns once this board has a timestamp. Most boards never issue any.
pub async fn wait_for_stamps() {
    let (_, receiver) = &*ISSUED;
    while stamps().is_empty() {
        receiver.recv().await.expect("a static channel stays open");
    }
}

/// Returns the Unix time for a role that begins now, and remembers it for a later correction.
pub fn issue_stamp() -> u64 {
    let now_s = clock::unix_time().as_secs();
    remember_stamp(now_s);
    now_s
}

/// Remembers the current Unix time for a later correction.
pub fn remember_stamp(now_s: u64) {
    let mut stamps = stamps();
    stamps.retain(|stamp| stamp.issued_s != now_s);
    if stamps.len() >= STAMPS_MAX {
        stamps.remove(0);
    }
    stamps.push(RoleStamp {
        issued_s: now_s,
        published_s: now_s,
        at: BootInstant::after(Duration::ZERO),
    });

    // If the channel is full, a wake-up is already pending.
    let (sender, _) = &*ISSUED;
    let _ = sender.try_send(());
}
