//! Runs queries and maintenance jobs on the store thread.
//!
//! A *query* is a closure that reads the store. Each query needs a permit, which bounds the store
//! thread's queue.

use solder_base::budget::BudgetPermit;
use solder_base::types::Error;
use solder_engine::storage::defragment::DefragmentError;
use solder_engine::storage::oneshot::{self, StoreReply};
use solder_engine::storage::store_worker::{StoreJob, StoreWorker};
use solder_engine::{Engine, Request};
use solder_mvcc::store::ReadError;

use super::range::reserve;
use crate::handle::EngineHandle;

impl EngineHandle {
    /// Runs a query on the store as it is now.
    pub async fn query<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut StoreWorker) -> Result<T, ReadError> + Send + 'static,
    ) -> Result<T, Error> {
        let _permit = self.query_permit().await?;
        self.with_request_timeout(self.wait_replayed()).await?;

        let (query, reply) = oneshot::query(work);
        self.submit(Request::ReadLocal(query));
        reply.get().await
    }

    /// Like `query`, but for a further slice of a long read. Other queries may overtake it.
    pub async fn scan<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut StoreWorker) -> Result<T, ReadError> + Send + 'static,
    ) -> Result<T, Error> {
        let _permit = self.query_permit().await?;

        let (query, reply) = oneshot::query(work);
        self.submit(Request::Store(StoreJob::Scan(query)));
        reply.get().await
    }

    /// Like `query`, but only once the store has everything that was acknowledged before this call.
    pub(super) async fn query_linearizable<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut StoreWorker) -> Result<T, ReadError> + Send + 'static,
    ) -> Result<T, Error> {
        let _permit = self.query_permit().await?;

        let (query, reply) = oneshot::query(work);
        self.submit(Request::Read(query));
        reply.get().await
    }

    /// Waits for a permit to query the store. The caller holds the permit until the result arrives.
    pub(super) async fn query_permit(&self) -> Result<BudgetPermit, Error> {
        self.check_serving()?;

        match self.budgets.queries.try_acquire(1) {
            Some(permit) => Ok(permit),
            // Waiting is rare. Boxing it keeps the future of every query small.
            None => Box::pin(reserve(&self.budgets.queries, 1)).await,
        }
    }

    /// Fails if this member is stopping or its data is corrupt.
    pub(super) fn check_serving(&self) -> Result<(), Error> {
        if self.is_stopping() {
            return Err(Error::NoLeader);
        }
        self.check_intact()
    }

    /// Waits until everything that was acknowledged before this call can be read here.
    pub async fn read_barrier(&self) -> Result<(), Error> {
        self.request(Request::Barrier).await
    }

    /// Like `read_barrier`, but takes no turn of the engine if this is the only member.
    pub async fn catch_up(&self) -> Result<(), Error> {
        if self.read(Engine::can_read_locally) {
            return Ok(());
        }
        self.read_barrier().await
    }

    /// Starts writing all pending changes to the database.
    pub fn flush(&self) {
        self.submit(Request::Store(StoreJob::FlushAll));
    }

    pub async fn defragment(&self) -> Result<(), DefragmentError> {
        if self.is_stopping() {
            return Err(Error::NoLeader.into());
        }

        let reply = StoreReply::new();
        self.submit(Request::Store(StoreJob::Defragment(reply.clone())));
        reply.get().await?
    }
}
