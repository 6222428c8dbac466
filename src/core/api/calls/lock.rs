//! RPC handlers for etcd's lock service. The algorithm is in `recipes`.
//!
//! Each client that wants a lock puts a key under the lock's name, attached to its lease. The
//! client with the oldest key holds the lock, and unlocks by deleting that key.

use solder_base::types::{Bytes, Command, DeleteRangeRequest, KeyRange, Outcome};
use solder_client::rpc;

use super::{
    Api, ApiError, Caller, HandlerResult, Need, Needs, RawUnaryHandler, Responder, UnaryHandler,
    queue,
};

impl RawUnaryHandler for rpc::LockRequest {
    fn needs(&self) -> Needs {
        queue::needs(&self.name, self.lease)
    }

    /// Responds when the client has acquired the lock.
    async fn serve(
        self,
        api: &Api,
        caller: &Caller,
        responder: &mut Responder<'_, '_>,
    ) -> HandlerResult {
        // Boxed, so that this future's memory is freed before the wait.
        let entry = Box::pin(api.enqueue(caller, &self.name, self.lease, Bytes::new())).await?;

        // Release the request's reservation in the memory budget, because the wait may be long.
        responder.hold_share(None);
        let revision = entry.wait(ApiError::session_expired(), responder).await?;

        responder.write_message(&rpc::LockResponse {
            header: Some(api.header_at(revision)),
            key: entry.position.key.clone(),
        });
        Ok(())
    }
}

impl UnaryHandler for rpc::UnlockRequest {
    fn needs(&self) -> Needs {
        Needs::of(Need::Delete(KeyRange::single(self.key.clone())))
    }

    async fn serve(self, api: &Api, caller: &Caller) -> HandlerResult<rpc::UnlockResponse> {
        let delete = DeleteRangeRequest { range: KeyRange::single(self.key), prev_kv: false };
        let applied = api.write(caller, Command::DeleteRange(delete)).await?;
        let Outcome::Delete(delete) = &applied.outcome else {
            panic!("unexpected result of a delete: {:?}", applied.outcome)
        };

        Ok(rpc::UnlockResponse { header: Some(api.header_at(delete.revision)) })
    }
}
