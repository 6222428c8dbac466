//! Keys: range, put, deleterange, txn, compaction.
//!
//! Nothing that can be as large as the store is held in memory: rows are read in slices and written as they arrive.

#[cfg(feature = "grpc")]
use super::rows::Plan;
use super::{Serve, ServeInto, convert};
use crate::{
    api::{
        Api,
        forms::{Answer, Fault, Refusal},
        rights::{Caller, Needs, OfUsers, named_client},
    },
    auth::Need,
    member::RangeReader,
    rpc::{self, RequestOp, member},
    store::{self, RangeDone},
    types::{
        Command, DeleteOutcome, Error, KeyRange, KeyRev, Outcome, PutOutcome, Revision, TxnOp, TxnOutcome,
        TxnPart, TxnRequest,
    },
};

const HEADER: &str = "\"header\":";

impl ServeInto for rpc::RangeRequest {
    fn needs(&self) -> Needs {
        Needs::read(&self.key, &self.range_end)
    }

    async fn serve(self, api: &Api, _: &Caller, answer: &mut Answer<'_, '_>) -> Result<(), Fault> {
        let serializable = self.serializable;
        if api.member.only_listens() && !serializable {
            return Err(Error::IsLearner.into());
        }
        let request = convert::range(self);
        store::check_range(&request)?;
        let mut reader = api.member.range(request, serializable).await?;
        let header = api.header_at(reader.revision());
        #[cfg(feature = "grpc")]
        if let Some(grpc) = answer.as_grpc() {
            let mut plan = Plan::response(header);
            grpc.keep(plan.range(reader).await?);
            return plan.send(api, grpc).await;
        }
        write_range(header, &mut reader, answer).await
    }
}

impl ServeInto for rpc::PutRequest {
    fn needs(&self) -> Needs {
        let needs = Needs::of_put(&self.key).with_value(&self.key, &self.value).with_lease(self.lease, true);
        if self.prev_kv { needs.and(Need::Read(KeyRange::single(self.key.clone()))) } else { needs }
    }

    async fn serve(self, api: &Api, caller: &Caller, answer: &mut Answer<'_, '_>) -> Result<(), Fault> {
        let put = convert::put(self);
        let command = match named_client(api, caller, &put) {
            None => Command::Put(put),
            Some(client) => {
                Command::Txn(TxnRequest { success: vec![client, TxnOp::Put(put)], ..TxnRequest::default() })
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
        write_put(api, api.header_at(put.revision), put.prev, answer).await.map_err(Fault::after_write)
    }
}

impl ServeInto for rpc::DeleteRangeRequest {
    fn needs(&self) -> Needs {
        let range = KeyRange { key: self.key.clone(), range_end: self.range_end.clone() };
        let needs = Needs::of(Need::Delete(range.clone()));
        if self.prev_kv { needs.and(Need::Read(range)) } else { needs }
    }

    async fn serve(self, api: &Api, _: &Caller, answer: &mut Answer<'_, '_>) -> Result<(), Fault> {
        let applied = api.propose(Command::DeleteRange(convert::delete_range(self))).await?;
        let Outcome::Delete(delete) = &applied.outcome else {
            panic!("a delete led to {:?}", applied.outcome)
        };
        write_delete(api, api.header_at(delete.revision), delete, answer).await.map_err(Fault::after_write)
    }
}

impl ServeInto for rpc::TxnRequest {
    /// All that it might do, whichever way its comparisons end. Without any operation, it still tells the revision.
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

    async fn serve(self, api: &Api, _: &Caller, answer: &mut Answer<'_, '_>) -> Result<(), Fault> {
        let txn = convert::txn(self, api.options.txn_ops_max)?;
        let writes = txn.writes();
        let applied = api.propose(Command::Txn(txn)).await?;
        let Outcome::Txn(txn) = &applied.outcome else { panic!("a txn led to {:?}", applied.outcome) };
        let TxnOutcome { revision, succeeded, parts } = txn;
        let written = write_txn(api, api.header_at(*revision), *succeeded, parts, answer).await;
        if writes { written.map_err(Fault::after_write) } else { written }
    }
}

impl Serve for rpc::CompactionRequest {
    fn needs(&self) -> Needs {
        Needs::of(Need::Write(KeyRange::all())).for_users(OfUsers::RoleRoot)
    }

    async fn serve(self, api: &Api, _: &Caller) -> Result<rpc::CompactionResponse, Fault> {
        let revision = Revision(self.revision);
        api.member.compact(revision, self.physical).await.map_err(Refusal::of_write)?;
        Ok(rpc::CompactionResponse { header: Some(api.header()) })
    }
}

/// A PutResponse, with the previous value from the place that the outcome names.
async fn write_put(
    api: &Api,
    header: rpc::ResponseHeader,
    prev: Option<KeyRev>,
    answer: &mut Answer<'_, '_>,
) -> Result<(), Fault> {
    let Some(prev) = prev else {
        answer.message(&rpc::PutResponse { header: Some(header), prev_kv: None });
        return Ok(());
    };
    #[cfg(feature = "grpc")]
    if let Some(grpc) = answer.as_grpc() {
        let mut plan = Plan::response(header);
        plan.put(api, Some(prev)).await?;
        return plan.send(api, grpc).await;
    }
    answer.keep(None);
    let (record, share) = api.member.record(prev).await?;
    answer.keep(share);
    answer.out.push(b'{');
    member(&mut answer.out, HEADER, &header);
    rpc::key(&mut answer.out, "\"prev_kv\":");
    answer.row(convert::key_value_at(record.as_record())).await?;
    answer.out.push(b'}');
    Ok(())
}

/// A RangeResponse.
async fn write_range(
    header: rpc::ResponseHeader,
    reader: &mut RangeReader,
    answer: &mut Answer<'_, '_>,
) -> Result<(), Fault> {
    answer.out.push(b'{');
    member(&mut answer.out, HEADER, &header);
    let RangeDone { count, more } = write_rows("\"kvs\":", reader, answer).await?;
    member(&mut answer.out, "\"more\":", &more);
    member(&mut answer.out, "\"count\":", &count);
    answer.out.push(b'}');
    Ok(())
}

/// Writes a field with KeyValues; it is absent if there are none.
async fn write_rows(
    name: &str,
    reader: &mut RangeReader,
    answer: &mut Answer<'_, '_>,
) -> Result<RangeDone, Fault> {
    let mut any = false;
    loop {
        let slice = reader.next().await?;
        answer.keep(reader.take_share());
        for row in slice.rows.iter() {
            if any {
                answer.out.push(b',');
            } else {
                rpc::key(&mut answer.out, name);
                answer.out.push(b'[');
            }
            any = true;
            answer.row(convert::key_value_at(row)).await?;
        }
        if let Some(done) = slice.end {
            if any {
                answer.out.push(b']');
            }
            return Ok(done);
        }
        drop(slice);
        answer.spill().await?;
        answer.keep(None);
    }
}

/// A DeleteRangeResponse.
async fn write_delete(
    api: &Api,
    header: rpc::ResponseHeader,
    delete: &DeleteOutcome,
    answer: &mut Answer<'_, '_>,
) -> Result<(), Fault> {
    #[cfg(feature = "grpc")]
    if let Some(grpc) = answer.as_grpc() {
        let mut plan = Plan::response(header);
        plan.delete(api, delete).await?;
        return plan.send(api, grpc).await;
    }
    answer.out.push(b'{');
    member(&mut answer.out, HEADER, &header);
    member(&mut answer.out, "\"deleted\":", &delete.deleted);
    if let Some(prev) = &delete.prev {
        answer.keep(None);
        let mut reader = api.member.range_at(prev.clone()).await?;
        write_rows("\"prev_kvs\":", &mut reader, answer).await?;
    }
    answer.out.push(b'}');
    Ok(())
}

/// Writes a TxnResponse. It nests as deep as the request, which the store limits.
async fn write_txn(
    api: &Api,
    header: rpc::ResponseHeader,
    succeeded: bool,
    parts: &[TxnPart],
    answer: &mut Answer<'_, '_>,
) -> Result<(), Fault> {
    #[cfg(feature = "grpc")]
    if let Some(grpc) = answer.as_grpc() {
        let mut plan = Plan::response(header);
        plan.txn(api, succeeded, parts).await?;
        return plan.send(api, grpc).await;
    }
    answer.out.push(b'{');
    member(&mut answer.out, HEADER, &header);
    member(&mut answer.out, "\"succeeded\":", &succeeded);
    for (index, part) in parts.iter().enumerate() {
        if index == 0 {
            rpc::key(&mut answer.out, "\"responses\":");
            answer.out.push(b'[');
        } else {
            answer.out.push(b',');
        }
        write_part(api, part, answer).await?;
        answer.spill().await?;
    }
    if !parts.is_empty() {
        answer.out.push(b']');
    }
    answer.out.push(b'}');
    Ok(())
}

/// Writes a ResponseOp. Inner headers have only a revision.
async fn write_part(api: &Api, part: &TxnPart, answer: &mut Answer<'_, '_>) -> Result<(), Fault> {
    let inner = |revision: Revision| rpc::ResponseHeader { revision: revision.0, ..Default::default() };
    match part {
        TxnPart::Range { revision, range } => {
            answer.keep(None);
            let mut reader = api.member.range_at(range.clone()).await?;
            answer.out.extend_from_slice(b"{\"response_range\":");
            write_range(inner(*revision), &mut reader, answer).await?;
        }
        TxnPart::Put(PutOutcome { revision, prev }) => {
            answer.out.extend_from_slice(b"{\"response_put\":");
            write_put(api, inner(*revision), *prev, answer).await?;
        }
        TxnPart::Delete(delete) => {
            answer.out.extend_from_slice(b"{\"response_delete_range\":");
            write_delete(api, inner(delete.revision), delete, answer).await?;
        }
        TxnPart::Txn { succeeded, parts } => {
            answer.out.extend_from_slice(b"{\"response_txn\":");
            let header = rpc::ResponseHeader::default();
            Box::pin(write_txn(api, header, *succeeded, parts, answer)).await?;
        }
    }
    answer.out.push(b'}');
    Ok(())
}
