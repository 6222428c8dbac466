//! Exchanges the size and the limits of the members' stores. Members ask each other once per
//! connection, so an idle cluster sends and writes nothing for this.
//!
//! ```text
//!   topic "store"  -->  {"used_bytes":9,"limits":{"quota_bytes":10,"copy_bytes_max":15}}
//! ```

use std::future::ready;

use async_io::Timer;
use serde::{Deserialize, Serialize};
use solder_base::signal::join_all;
use solder_base::types::NodeId;

use super::{BoardCallError, Member};
use crate::engine::StoreLimits;

const TOPIC: &str = "store";

#[derive(Deserialize, Serialize)]
pub(super) struct StoreReport {
    pub(super) used_bytes: u64,
    limits: StoreLimits,
    /// The store is damaged or in conflict, is being copied, or has lost writes.
    #[serde(default)]
    pub(super) is_incomplete: bool,
}

impl Member {
    pub(super) fn serve_store_reports(&self) {
        let engine = self.engine.clone();
        let limits = StoreLimits::new(&engine.options().storage);
        self.board_calls().serve_topic(TOPIC, move |()| {
            let node = engine.raft();
            let is_incomplete = engine.check_intact().is_err()
                || engine.policies().conflicts.is_in_conflict()
                || node.is_catching_up()
                || node.is_rolled_back();
            let used_bytes = engine.view().storage.usage.total_bytes();
            ready(Some(StoreReport { used_bytes, limits, is_incomplete }))
        });
    }

    pub(super) async fn fetch_store_report(
        &self,
        id: NodeId,
    ) -> Result<StoreReport, BoardCallError> {
        self.board_calls().call_topic(id, TOPIC, (), self.engine.timing().calls().board_call).await
    }

    /// Background task that asks each member for its limits when it connects.
    pub(super) async fn collect_limits(&self) {
        loop {
            let members = self.engine.find_on_ticks(|| self.members_without_limits()).await;
            join_all(members.into_iter().map(|id| self.fetch_limits(id))).await;
            Timer::after(self.engine.timing().heartbeat).await;
        }
    }

    /// The reachable members whose limits are unknown, if there are any.
    fn members_without_limits(&self) -> Option<Vec<NodeId>> {
        let mut members = Vec::from_iter(self.engine.view().peer_limits.awaited().clone());
        members.retain(|id| self.engine.connections.is_reachable(*id));
        if members.is_empty() { None } else { Some(members) }
    }

    async fn fetch_limits(&self, id: NodeId) {
        // After an error, the member is starting, busy or offline, and is asked again.
        if let Ok(report) = self.fetch_store_report(id).await {
            self.engine.record_limits(id, report.limits);
        }
    }
}
