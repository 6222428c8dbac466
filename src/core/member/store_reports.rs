//! Exchanges the size and the limits of the members' stores.
//!
//! ```text
//!   topic "store"  -->  {"used_bytes":9,"limits":{"quota_bytes":10,"copy_bytes_max":15}}
//! ```

use std::future::ready;

use solder_base::types::NodeId;
use solder_engine::{Engine, StoreReport};
use solder_replica::BoardCallError;

use crate::Member;

const TOPIC: &str = "store";

impl Member {
    pub(super) fn serve_store_reports(&self) {
        let engine = self.engine.clone();
        self.board_calls()
            .serve_topic(TOPIC, move |()| ready(Some(engine.read(Engine::store_report))));
    }

    pub(super) async fn fetch_store_report(
        &self,
        id: NodeId,
    ) -> Result<StoreReport, BoardCallError> {
        self.board_calls().call_topic(id, TOPIC, (), self.engine.timing().calls().board_call).await
    }
}
