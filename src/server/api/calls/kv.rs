//! RPC handlers for etcd's KV service: range, put, delete range, transaction and compaction.
//!
//! A response can be as large as the store, so it is never held in memory whole. The handlers read rows in slices and
//! send each slice as it arrives.

use solder_base::types::{
    Command, DeleteOutcome, Error, KeyRange, KeyRev, Outcome, Revision, TxnOp, TxnPart, TxnRequest,
};
use solder_client::rpc::{self, RequestOp, ResponseHeader, member};
use solder_core::store::{self, RangeDone};
use solder_node::member::RangeReader;

use super::{Answer, Api, Caller, Fault, Need, Needs, OfUsers, Refusal, Serve, ServeInto, convert};
use crate::api::rights::named_client;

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
        let reader = Box::new(api.member.range(request, serializable).await?);
        let header = api.header_at(reader.revision());
        respond(api, header, Body::Range(reader), answer).await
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

    async fn serve(self, api: &Api, _: &Caller, answer: &mut Answer<'_, '_>) -> Result<(), Fault> {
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

    async fn serve(self, api: &Api, _: &Caller, answer: &mut Answer<'_, '_>) -> Result<(), Fault> {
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

    async fn serve(self, api: &Api, _: &Caller) -> Result<rpc::CompactionResponse, Fault> {
        let revision = Revision(self.revision);
        api.member.compact(revision, self.physical).await.map_err(Refusal::of_write)?;
        Ok(rpc::CompactionResponse { header: Some(api.header()) })
    }
}

/// The fields after the header of a response that can contain rows. This file encodes them as JSON, and `rows` encodes
/// them as protobuf.
pub(super) enum Body<'a> {
    Range(Box<RangeReader>),
    /// Where to read the previous value, if the client asked for it.
    Put(Option<KeyRev>),
    Delete(&'a DeleteOutcome),
    Txn {
        succeeded: bool,
        parts: &'a [TxnPart],
    },
}

impl<'a> Body<'a> {
    /// The response to one operation of a transaction. Its header has only a revision.
    pub(super) async fn of_part(api: &Api, part: &'a TxnPart) -> Result<(ResponseHeader, Body<'a>), Error> {
        let (revision, body) = match part {
            TxnPart::Range { revision, range } => {
                (*revision, Body::Range(api.member.range_at(range.clone()).await?.into()))
            }
            TxnPart::Put(put) => (put.revision, Body::Put(put.prev)),
            TxnPart::Delete(delete) => (delete.revision, Body::Delete(delete)),
            TxnPart::Txn { succeeded, parts } => (Revision(0), Body::Txn { succeeded: *succeeded, parts }),
        };
        Ok((ResponseHeader { revision: revision.0, ..Default::default() }, body))
    }

    /// The protobuf number and the JSON key of this kind of response in a ResponseOp.
    pub(super) fn field(&self) -> (u32, &'static str) {
        match self {
            Body::Range(_) => (1, "\"response_range\":"),
            Body::Put(_) => (2, "\"response_put\":"),
            Body::Delete(_) => (3, "\"response_delete_range\":"),
            Body::Txn { .. } => (4, "\"response_txn\":"),
        }
    }
}

/// Writes a response in the client's encoding.
async fn respond(
    api: &Api,
    header: ResponseHeader,
    body: Body<'_>,
    answer: &mut Answer<'_, '_>,
) -> Result<(), Fault> {
    #[cfg(feature = "grpc")]
    if let Some(grpc) = answer.as_grpc() {
        let (mut plan, is_range) = (super::rows::Plan::response(header), matches!(body, Body::Range(_)));
        let share = plan.body(api, body).await?;
        if is_range {
            grpc.keep(share);
        }
        return plan.send(api, grpc).await;
    }
    write_json(api, header, body, answer).await
}

async fn write_json(
    api: &Api,
    header: ResponseHeader,
    body: Body<'_>,
    answer: &mut Answer<'_, '_>,
) -> Result<(), Fault> {
    answer.out.push(b'{');
    member(&mut answer.out, "\"header\":", &header);
    match body {
        Body::Range(mut reader) => {
            let RangeDone { count, more } = write_rows("\"kvs\":[", &mut reader, answer).await?;
            member(&mut answer.out, "\"more\":", &more);
            member(&mut answer.out, "\"count\":", &count);
        }
        Body::Put(None) => {}
        Body::Put(Some(prev)) => {
            answer.keep(None);
            let (record, share) = api.member.record(prev).await?;
            answer.keep(share);
            rpc::key(&mut answer.out, "\"prev_kv\":");
            answer.row(convert::key_value_at(record.as_record())).await?;
        }
        Body::Delete(delete) => {
            member(&mut answer.out, "\"deleted\":", &delete.deleted);
            if let Some(prev) = &delete.prev {
                answer.keep(None);
                write_rows("\"prev_kvs\":[", &mut api.member.range_at(prev.clone()).await?, answer).await?;
            }
        }
        Body::Txn { succeeded, parts } => {
            member(&mut answer.out, "\"succeeded\":", &succeeded);
            Box::pin(write_parts(api, parts, answer)).await?;
        }
    }
    answer.out.push(b'}');
    Ok(())
}

/// Writes a field with KeyValues; it is absent if there are none. `opening` is its key and the opening bracket.
async fn write_rows(
    opening: &str,
    reader: &mut RangeReader,
    answer: &mut Answer<'_, '_>,
) -> Result<RangeDone, Fault> {
    let mut any = false;
    loop {
        let slice = reader.next().await?;
        answer.keep(reader.take_share());
        for row in slice.rows.iter() {
            // A comma, and before the first row also the field's name.
            rpc::key(&mut answer.out, if any { "" } else { opening });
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

/// Writes the responses of a transaction. They nest as deep as the request, which the store limits.
async fn write_parts(api: &Api, parts: &[TxnPart], answer: &mut Answer<'_, '_>) -> Result<(), Fault> {
    for (index, part) in parts.iter().enumerate() {
        if matches!(part, TxnPart::Range { .. }) {
            answer.keep(None);
        }
        let (header, body) = Body::of_part(api, part).await?;
        rpc::key(&mut answer.out, if index == 0 { "\"responses\":[{" } else { "{" });
        rpc::key(&mut answer.out, body.field().1);
        write_json(api, header, body, answer).await?;
        answer.out.push(b'}');
        answer.spill().await?;
    }
    if !parts.is_empty() {
        answer.out.push(b']');
    }
    Ok(())
}
