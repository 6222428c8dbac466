//! Performs the engine's calls: its requests to other members, and its checks of the store.

use smol::LocalExecutor;
use solder_engine::{CallResult, Work};
use solder_mvcc::store::CheckSource;

use crate::Member;

impl Member {
    /// The background task. The calls run concurrently.
    pub(super) async fn perform_calls(&self) {
        let executor = LocalExecutor::new();
        let accept_loop = async {
            loop {
                let call = self.engine.next_call().await;
                let perform = async move {
                    let result = self.perform(call.work).await;
                    self.engine.finish_call(call, result.unwrap_or(CallResult::Failed));
                };
                executor.spawn(perform).detach();
            }
        };
        executor.run(accept_loop).await
    }

    async fn perform(&self, work: Work) -> Option<CallResult> {
        let checks = self.engine.checks();
        match work {
            Work::Compare(id) => self.exchange_statements(id).await.ok().map(CallResult::Statement),
            Work::FetchStoreReport(id) => {
                self.fetch_store_report(id).await.ok().map(CallResult::StoreReport)
            }
            Work::CheckStore => {
                checks.check_store(CheckSource::Cache).await.ok().map(|()| CallResult::CheckPassed)
            }
            Work::HashKeys(revision) => {
                checks.checked_hash_kv(revision).await.ok().map(CallResult::KeyHash)
            }
        }
    }
}
