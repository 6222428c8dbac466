//! RPC handlers for etcd's KV service: range, put, delete range, transaction and compaction.
//!
//! A response can be as large as the store, so it is never held in memory whole. The handlers read rows in slices and
//! send each slice as it arrives.

use solder_base::types::{Command, Error, KeyRange, Outcome, Revision, TxnOp, TxnPart, TxnRequest};
use solder_client::rpc::{self, RequestOp};
use solder_core::store::{self};

use super::{
    Answer, Api, Caller, Fault, HandlerResult, Need, Needs, OfUsers, Refusal, Serve, ServeInto, convert,
    response::{Body, respond},
};
use crate::api::key_rules;

impl ServeInto for rpc::RangeRequest {
    fn needs(&self) -> Needs {
        Needs::read(&self.key, &self.range_end)
    }

    async fn serve(self, api: &Api, _: &Caller, answer: &mut Answer<'_, '_>) -> HandlerResult {
        let serializable = self.serializable;
        if api.member.only_listens() && !serializable {
            return Err(Error::IsLearner.into());
        }
        let request = convert::range(self);
        store::check_range(&request)?;
        let reader = Box::new(api.member.range(request, serializable).await?);
        let header = api.header_at(reader.revision());
        respond(api, header, Body::Range(reader), answer).await
    }
}

impl ServeInto for rpc::PutRequest {
    fn needs(&self) -> Needs {
        let needs = Needs::of_put(&self.key).with_lease(self.lease, true);
        let needs = needs.join(key_rules::value_needs(&self.key, &self.value));
        if self.prev_kv { needs.and(Need::Read(KeyRange::single(self.key.clone()))) } else { needs }
    }

    async fn serve(self, api: &Api, caller: &Caller, answer: &mut Answer<'_, '_>) -> HandlerResult {
        let put = convert::put(self);
        let command = match key_rules::companion_op(api, caller, &put) {
            None => Command::Put(put),
            Some(op) => {
                Command::Txn(TxnRequest { success: vec![op, TxnOp::Put(put)], ..TxnRequest::default() })
            }
        };
        let applied = api.propose(command).await?;
        let put = match &applied.outcome {
            Outcome::Put(put) => Some(put),
            Outcome::Txn(txn) => txn.parts.last().and_then(|part| match part {
                TxnPart::Put(put) => Some(put),
                _ => None,
            }),
            _ => None,
        };
        let Some(put) = put else { panic!("a put led to {:?}", applied.outcome) };
        let header = api.header_at(put.revision);
        if put.prev.is_none() {
            answer.message(&rpc::PutResponse { header: Some(header), prev_kv: None });
            return Ok(());
        }
        // Boxed, because few puts ask for the previous value.
        Box::pin(respond(api, header, Body::Put(put.prev), answer)).await.map_err(Fault::after_write)
    }
}

impl ServeInto for rpc::DeleteRangeRequest {
    fn needs(&self) -> Needs {
        let range = KeyRange { key: self.key.clone(), range_end: self.range_end.clone() };
        let needs = Needs::of(Need::Delete(range.clone()));
        if self.prev_kv { needs.and(Need::Read(range)) } else { needs }
    }

    async fn serve(self, api: &Api, _: &Caller, answer: &mut Answer<'_, '_>) -> HandlerResult {
        let applied = api.propose(Command::DeleteRange(convert::delete_range(self))).await?;
        let Outcome::Delete(delete) = &applied.outcome else {
            panic!("a delete led to {:?}", applied.outcome)
        };
        respond(api, api.header_at(delete.revision), Body::Delete(delete), answer)
            .await
            .map_err(Fault::after_write)
    }
}

impl ServeInto for rpc::TxnRequest {
    /// Requires the permissions for both branches, whatever the comparisons yield. An empty transaction still needs a
    /// valid credential, because its response reveals the revision.
    fn needs(&self) -> Needs {
        let compared = self.compare.iter().map(|compare| Needs::read(&compare.key, &compare.range_end));
        let done = self.success.iter().chain(&self.failure).map(|op| match op {
            RequestOp::None => Needs::default(),
            RequestOp::Range(range) => range.needs(),
            RequestOp::Put(put) => put.needs(),
            RequestOp::DeleteRange(delete) => delete.needs(),
            RequestOp::Txn(txn) => txn.needs(),
        });
        compared.chain(done).fold(Needs::of(Need::Known), Needs::join)
    }

    async fn serve(self, api: &Api, _: &Caller, answer: &mut Answer<'_, '_>) -> HandlerResult {
        let txn = convert::txn(self, api.options.txn_ops_max)?;
        let writes = txn.writes();
        let applied = api.propose(Command::Txn(txn)).await?;
        let Outcome::Txn(txn) = &applied.outcome else { panic!("a txn led to {:?}", applied.outcome) };
        let body = Body::Txn { succeeded: txn.succeeded, parts: &txn.parts };
        let written = respond(api, api.header_at(txn.revision), body, answer).await;
        if writes { written.map_err(Fault::after_write) } else { written }
    }
}

impl Serve for rpc::CompactionRequest {
    fn needs(&self) -> Needs {
        Needs::of(Need::Write(KeyRange::all())).for_users(OfUsers::RoleRoot)
    }

    async fn serve(self, api: &Api, _: &Caller) -> HandlerResult<rpc::CompactionResponse> {
        let revision = Revision(self.revision);
        api.member.compact(revision, self.physical).await.map_err(Refusal::of_write)?;
        Ok(rpc::CompactionResponse { header: Some(api.header()) })
    }
}
