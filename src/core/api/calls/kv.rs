//! RPC handlers for etcd's KV service: range, put, delete range, transaction and compaction.
//!
//! A response can be as large as the store, so it is never held in memory whole. The handlers read
//! rows in slices and send each slice as it arrives.
//!
//! The server checks a handler's `needs`, the permissions for the request, before it calls `serve`.
//! `Api::write` replicates a write through Raft, and returns once it is applied. Any later error
//! goes through `after_write`, so that the client does not repeat the write.

use solder_base::types::{Command, Error, KeyRange, OpOutcome, Outcome, PutOutcome, Revision};
use solder_client::rpc::{self, RequestOp};
use solder_mvcc::store;

use super::response::{ResponseBody, respond};
use super::{
    Api, ApiError, Caller, HandlerError, HandlerResult, LeaseAccess, Need, Needs, RawUnaryHandler,
    Responder, UnaryHandler, UserRule, convert,
};
use crate::key_rules::GuardedKeys;

impl RawUnaryHandler for rpc::RangeRequest {
    fn needs(&self) -> Needs {
        Needs::read(&self.key, &self.range_end)
    }

    async fn serve(
        self,
        api: &Api,
        _: &Caller,
        responder: &mut Responder<'_, '_>,
    ) -> HandlerResult {
        // As in etcd, a learner serves only reads that allow stale data. This does not apply if
        // Solder chooses the voters automatically.
        let serializable = self.serializable;
        if api.member.rejects_clients() && !serializable {
            return Err(Error::IsLearner.into());
        }

        let request = convert::range(self)?;
        store::check_range(&request)?;

        let reader = Box::new(api.member.range(request, serializable).await?);
        let header = api.header_at(reader.revision());
        respond(api, header, ResponseBody::Range(reader), responder).await
    }
}

impl RawUnaryHandler for rpc::PutRequest {
    fn needs(&self) -> Needs {
        self.needs_under(&GuardedKeys::default())
    }

    fn needs_under(&self, keys: &GuardedKeys) -> Needs {
        let needs =
            keys.put_needs(&self.key, &self.value).with_lease(self.lease, LeaseAccess::Write);

        if self.prev_kv { needs.and(Need::Read(KeyRange::single(self.key.clone()))) } else { needs }
    }

    async fn serve(
        self,
        api: &Api,
        caller: &Caller,
        responder: &mut Responder<'_, '_>,
    ) -> HandlerResult {
        let applied = api.write(caller, Command::Put(convert::put(self))).await?;
        let Some(put) = put_outcome(&applied.outcome) else {
            panic!("unexpected result of a put: {:?}", applied.outcome)
        };

        let header = api.header_at(put.revision);
        if put.prev.is_none() {
            responder.write_message(&rpc::PutResponse { header: Some(header), prev_kv: None });
            return Ok(());
        }

        // Boxed, because few puts ask for the previous value.
        let written = Box::pin(respond(api, header, ResponseBody::Put(put.prev), responder)).await;
        written.map_err(HandlerError::after_write)
    }
}

/// Returns the outcome of a put that was applied alone, or as a transaction for a device.
fn put_outcome(outcome: &Outcome) -> Option<&PutOutcome> {
    match outcome {
        Outcome::Put(put) => Some(put),
        Outcome::Txn(txn) => match txn.parts.last() {
            Some(OpOutcome::Put(put)) => Some(put),
            _ => None,
        },
        _ => None,
    }
}

impl RawUnaryHandler for rpc::DeleteRangeRequest {
    fn needs(&self) -> Needs {
        let range = KeyRange { key: self.key.clone(), range_end: self.range_end.clone() };
        let needs = Needs::of(Need::Delete(range.clone()));

        if self.prev_kv { needs.and(Need::Read(range)) } else { needs }
    }

    async fn serve(
        self,
        api: &Api,
        caller: &Caller,
        responder: &mut Responder<'_, '_>,
    ) -> HandlerResult {
        let command = Command::DeleteRange(convert::delete_range(self));
        let applied = api.write(caller, command).await?;
        let Outcome::Delete(delete) = &applied.outcome else {
            panic!("unexpected result of a delete: {:?}", applied.outcome)
        };

        let header = api.header_at(delete.revision);
        let written = respond(api, header, ResponseBody::Delete(delete), responder).await;
        written.map_err(HandlerError::after_write)
    }
}

impl RawUnaryHandler for rpc::TxnRequest {
    fn needs(&self) -> Needs {
        self.needs_under(&GuardedKeys::default())
    }

    /// Requires the permissions for both branches, whatever the comparisons yield. An empty
    /// transaction still needs a valid credential, because its response reveals the revision.
    fn needs_under(&self, keys: &GuardedKeys) -> Needs {
        let mut needs = Needs::of(Need::Authenticated);
        for compare in &self.compare {
            needs = needs.merge(Needs::read(&compare.key, &compare.range_end));
        }
        for op in self.success.iter().chain(&self.failure) {
            needs = needs.merge(op_needs(op, keys));
        }
        needs
    }

    async fn serve(
        self,
        api: &Api,
        caller: &Caller,
        responder: &mut Responder<'_, '_>,
    ) -> HandlerResult {
        let is_read = has_only_ranges(&self, |_| true);
        let serializable = has_only_ranges(&self, |range| range.serializable);
        let txn = convert::txn(self, api.options.txn_ops_max)?;
        let has_write = txn.has_write();

        let applied = if is_read {
            store::check_txn(&txn)?;
            if !serializable {
                api.member.read_barrier().await?;
            }
            // Boxed, so that this case does not enlarge the future of every transaction.
            Box::pin(api.member.serializable_txn(&txn)).await?
        } else {
            api.write(caller, Command::Txn(txn)).await?
        };
        let Outcome::Txn(txn) = &applied.outcome else {
            panic!("unexpected result of a txn: {:?}", applied.outcome)
        };

        let body = ResponseBody::Txn { succeeded: txn.succeeded, parts: &txn.parts };
        let written = respond(api, api.header_at(txn.revision), body, responder).await;
        if has_write { written.map_err(HandlerError::after_write) } else { written }
    }
}

/// Returns whether both branches have only ranges that pass the test.
///
/// Unlike in etcd, there must be at least one. A client that only compares, for example to check
/// that it still holds a lock, has not agreed to stale data.
fn has_only_ranges(txn: &rpc::TxnRequest, test: fn(&rpc::RangeRequest) -> bool) -> bool {
    let has_ops = !txn.success.is_empty() || !txn.failure.is_empty();
    let mut ops = txn.success.iter().chain(&txn.failure);
    has_ops && ops.all(|op| matches!(op, RequestOp::Range(range) if test(range)))
}

fn op_needs(op: &RequestOp, keys: &GuardedKeys) -> Needs {
    match op {
        RequestOp::None => Needs::default(),
        RequestOp::Range(range) => range.needs(),
        RequestOp::Put(put) => put.needs_under(keys),
        RequestOp::DeleteRange(delete) => delete.needs(),
        RequestOp::Txn(txn) => txn.needs_under(keys),
    }
}

impl UnaryHandler for rpc::CompactionRequest {
    fn needs(&self) -> Needs {
        Needs::of(Need::Write(KeyRange::all())).for_users(UserRule::RootRole)
    }

    async fn serve(self, api: &Api, _: &Caller) -> HandlerResult<rpc::CompactionResponse> {
        let revision = Revision(self.revision);
        api.member.compact(revision, self.physical).await.map_err(ApiError::from_write)?;
        Ok(rpc::CompactionResponse { header: Some(api.header()) })
    }
}
