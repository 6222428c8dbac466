//! Confirms to another board that the reports in the store are still true.
//!
//! A report is written only when its device changes, so its age says nothing. A board that reads
//! the device therefore keeps asking the device's board. This *check* bypasses the store, and
//! writes nothing:
//!
//! ```text
//!   house --> tank   ["wet"]
//!   house <-- tank   {"start":3,"now_ms":81200,"revisions":{"wet":417}}
//! ```
//!
//! If `house` has the report of revision 417, it knows that the value was true when it asked. No
//! failure on the way can fake that: not a dead board, a stalled disk or a link that loses entries.
//! `freshness` is the side that asks.
//!
//! Setting a reading to the same value renews it without a new report. So the response also says
//! how long each reading has left, as in `"expires_in_ms":{"level":7300}`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use solder_base::types::LeaseId;

/// A request to confirm the reports of some devices of one board.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReportCheck {
    pub board: String,
    pub devices: Vec<String>,
    /// The leases of those reports, for a board that cannot confirm them.
    pub leases: BTreeSet<LeaseId>,
    pub sent_at: Duration,
}

/// The result of a [`ReportCheck`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CheckResult {
    Confirmed(ConfirmedReports),
    /// The board runs no devices, so it cannot confirm reports. But it is not offline, the leases
    /// are alive, and this board has everything that the cluster has committed.
    Alive,
    /// Like `Alive`, but no member has the board's name. Either a program writes its reports, or
    /// the board has been removed.
    NotAMember,
    /// One of the leases has expired. A cluster that rejects all writes cannot delete its keys.
    LeaseExpired,
    NoResponse,
}

/// A board's response to a check. Boards of different versions exchange it as JSON.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub struct ConfirmedReports {
    /// See `ReportClock`.
    pub start: u64,
    pub now_ms: u64,
    /// The revision of each report that is true now, by the name of its device.
    pub revisions: BTreeMap<String, i64>,
    /// When the readings among those devices reach their `max-age`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub expires_in_ms: BTreeMap<String, u64>,
}
