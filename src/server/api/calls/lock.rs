//! RPC handlers for etcd's lock service. The algorithm is in `recipes`.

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
        _: &Caller,
        responder: &mut Responder<'_, '_>,
    ) -> HandlerResult {
        responder.hold_share(None);
        // Boxed, so that this future's memory is freed before the wait.
        let entry = Box::pin(api.enqueue(&self.name, self.lease, Bytes::new())).await?;
        let revision = entry.wait(ApiError::session_expired(), responder).await?;
        let (header, key) = (Some(api.header_at(revision)), entry.position.key.clone());
        responder.write_message(&rpc::LockResponse { header, key });
        Ok(())
    }
}

impl UnaryHandler for rpc::UnlockRequest {
    fn needs(&self) -> Needs {
        Needs::of(Need::Delete(KeyRange::single(self.key.clone())))
    }

    async fn serve(self, api: &Api, _: &Caller) -> HandlerResult<rpc::UnlockResponse> {
        let delete = DeleteRangeRequest { range: KeyRange::single(self.key), prev_kv: false };
        let applied = api.propose(Command::DeleteRange(delete)).await?;
        let Outcome::Delete(delete) = &applied.outcome else {
            panic!("unexpected result of a delete: {:?}", applied.outcome)
        };
        Ok(rpc::UnlockResponse { header: Some(api.header_at(delete.revision)) })
    }
}
