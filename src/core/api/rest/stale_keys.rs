//! Finds the keys in which an offline board has reported its devices.
//!
//! Those keys stay in the store until their lease expires. `/kv` promises current values, so it
//! treats them as if they had expired already. A board that is cut off knows no current report.

use std::collections::BTreeSet;
use std::future::pending;
use std::time::Instant;

use async_io::Timer;
use solder_base::types::{AlarmKind, KeyRange};
use solder_mvcc::store::RecordRef;

use crate::Api;
use crate::key_rules::KeyRules;

/// The keys in one range that are out of date.
#[derive(Default)]
pub(super) struct StaleKeys<'a> {
    /// `None`: the range has no reports.
    rules: Option<&'a dyn KeyRules>,
    /// The boards in the range whose reports are out of date.
    boards: BTreeSet<String>,
    is_cut_off: bool,
    /// When to read these again.
    expires_at: Option<Instant>,
}

impl<'a> StaleKeys<'a> {
    pub(super) async fn read(api: &'a Api, range: &KeyRange) -> StaleKeys<'a> {
        let Some((rules, _)) = api.guarded_keys.rules_for_range(range) else {
            return StaleKeys::default();
        };
        if range.is_single() && rules.reporter_of(&range.key).is_none() {
            return StaleKeys::default();
        }

        // No board can publish a change during a CORRUPT alarm.
        let cluster = api.member.cluster();
        let is_cut_off = !cluster.is_current() || cluster.alarm() == Some(AlarmKind::Corrupt);
        if !is_cut_off {
            cluster.refresh_absences().await;
        }

        let offline = cluster.offline_members();
        let mut boards = BTreeSet::new();
        for (id, board) in cluster.named_members() {
            let keys = KeyRange::prefix(format!("{}{board}/", rules.prefix()).as_bytes());
            if (is_cut_off || offline.contains(&id)) && keys.intersection(range).is_some() {
                boards.insert(board);
            }
        }

        let expires_at = Some(Instant::now() + cluster.liveness_times().check_interval);
        StaleKeys { rules: Some(rules), boards, is_cut_off, expires_at }
    }

    /// A key without a lease is no report, but belongs to another program.
    pub(super) fn contains(&self, record: &RecordRef<'_>) -> bool {
        let reporter = || self.rules?.reporter_of(record.key);
        !record.lease.is_none() && reporter().is_some_and(|board| self.boards.contains(&board))
    }

    /// Tells whether a client that has the values without `earlier` needs them again. A board that
    /// was cut off catches up with old changes, which may include the reports of an offline board.
    pub(super) fn differs_from(&self, earlier: &StaleKeys<'_>) -> bool {
        self.boards != earlier.boards
            || (self.is_cut_off != earlier.is_cut_off && !self.boards.is_empty())
    }

    /// Waits until a board may have gone offline or come back. Cancel-safe.
    pub(super) async fn expired(&self) {
        let Some(expires_at) = self.expires_at else { return pending().await };
        Timer::at(expires_at).await;
    }
}
