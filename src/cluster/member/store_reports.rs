//! Exchanges the size and the limits of the members' stores. Members ask each other once per
//! connection, so an idle cluster sends and writes nothing for this.
//!
//! ```text
//!   topic "store"  -->  {"used_bytes":9,"limits":{"quota_bytes":10,"copy_bytes_max":15}}
//!   "OwnStatus"    -->  {"Ok":{"dbUsedBytes":9,"dbQuotaBytes":10, ..}}        version 0.3
//! ```

use std::future::ready;
use std::time::Duration;

use async_io::Timer;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use solder_base::signal::join_all;
use solder_base::types::NodeId;

use super::{BoardCallError, Member};
use crate::engine::StoreLimits;

const TOPIC: &str = "store";

/// A member that connects during a request is asked only afterwards, so this is short.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Deserialize, Serialize)]
pub(super) struct StoreReport {
    pub(super) used_bytes: u64,
    limits: StoreLimits,
    /// The store is damaged, is being copied, or has lost writes.
    #[serde(default)]
    pub(super) is_incomplete: bool,
}

impl StoreReport {
    /// Reads the status of a board with version 0.3, which does not include the size of its map.
    fn from_board_status(json: &str) -> Option<StoreReport> {
        let response: Value = serde_json::from_str(json).ok()?;
        let used_bytes = response["Ok"]["dbUsedBytes"].as_u64()?;
        let quota_bytes = response["Ok"]["dbQuotaBytes"].as_u64()?;

        let limits = StoreLimits { quota_bytes, copy_bytes_max: u64::MAX };
        Some(StoreReport { used_bytes, limits, is_incomplete: false })
    }
}

impl Member {
    pub(super) fn serve_store_reports(&self) {
        let engine = self.engine.clone();
        let limits = StoreLimits::new(&engine.options().storage);
        self.board_calls().serve_topic(TOPIC, move |()| {
            let node = engine.raft();
            let is_incomplete =
                engine.check_intact().is_err() || node.is_catching_up() || node.is_rolled_back();
            ready(Some(StoreReport { used_bytes: engine.store_bytes(), limits, is_incomplete }))
        });
    }

    pub(super) async fn fetch_store_report(
        &self,
        id: NodeId,
    ) -> Result<StoreReport, BoardCallError> {
        let calls = self.board_calls();
        match calls.call_topic(id, TOPIC, (), REQUEST_TIMEOUT).await {
            Err(BoardCallError::Unsupported) => {
                let status =
                    calls.call(id, json!("OwnStatus").to_string(), REQUEST_TIMEOUT).await?;
                StoreReport::from_board_status(&status).ok_or(BoardCallError::Unsupported)
            }
            result => result,
        }
    }

    /// Background task that asks each member for its limits when it connects.
    pub(super) async fn collect_limits(&self) {
        loop {
            let members = self.engine.wait_for_unknown_limits().await;
            join_all(members.into_iter().map(|id| self.fetch_limits(id))).await;
            Timer::after(self.engine.heartbeat_interval()).await;
        }
    }

    async fn fetch_limits(&self, id: NodeId) {
        match self.fetch_store_report(id).await {
            Ok(report) => self.engine.record_limits(id, Some(report.limits)),
            Err(BoardCallError::Unsupported) => self.engine.record_limits(id, None),
            // The member is starting, busy or offline, and is asked again.
            Err(_) => {}
        }
    }
}
