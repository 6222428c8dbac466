//! Writes the KV responses that can contain rows: range, put, delete range and transaction.
//!
//! `encode` walks a response once, and passes its fields to an `Encoder`. The JSON encoder sends them as it goes. The
//! protobuf encoder has to measure them first.

#[cfg(feature = "grpc")]
mod grpc;
mod json;

use solder_base::types::{DeleteOutcome, Error, KeyRev, RangeAt, Revision, TxnPart};
use solder_client::rpc::{ResponseHeader, Value};
use solder_core::store::RangeDone;
use solder_node::member::RangeReader;

use super::{Answer, Api, HandlerResult};

/// The fields after the header of a response that can contain rows.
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
    async fn of_part(api: &Api, part: &'a TxnPart) -> Result<(ResponseHeader, Body<'a>), Error> {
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

    /// The field of a ResponseOp that holds this kind of response.
    fn field(&self) -> Field {
        match self {
            Body::Range(_) => Field(1, "\"response_range\":"),
            Body::Put(_) => Field(2, "\"response_put\":"),
            Body::Delete(_) => Field(3, "\"response_delete_range\":"),
            Body::Txn { .. } => Field(4, "\"response_txn\":"),
        }
    }
}

/// A field's protobuf number, and the JSON text that precedes its value.
#[derive(Clone, Copy)]
pub(super) struct Field(pub(super) u32, pub(super) &'static str);

/// Encodes the fields of one response. A field with a zero value, or without rows, is omitted.
trait Encoder {
    /// What the encoder needs to continue with a transaction after the response to one of its operations.
    type Parent;

    fn scalar(&mut self, field: Field, value: impl Value + Into<u64>);

    /// Writes the rows of a range request.
    async fn rows(&mut self, field: Field, reader: Box<RangeReader>) -> HandlerResult<RangeDone>;

    /// Reads and writes the row that a put has replaced.
    async fn prev_row(&mut self, api: &Api, field: Field, at: KeyRev) -> HandlerResult;

    /// Reads and writes the rows that a delete has removed.
    async fn prev_rows(&mut self, api: &Api, field: Field, range: &RangeAt) -> HandlerResult;

    /// Releases the memory share of the rows that were written last, before more rows are read.
    fn release_rows(&mut self) {}

    /// Starts the response to an operation of a transaction. Later fields belong to it, until `end_op`.
    fn begin_op(&mut self, is_first: bool, field: Field, header: ResponseHeader) -> Self::Parent;

    async fn end_op(&mut self, parent: Self::Parent, field: Field) -> HandlerResult;

    /// Ends a transaction's list of responses, which is not empty.
    fn end_ops(&mut self) {}
}

/// Writes a response in the client's encoding.
pub(super) async fn respond(
    api: &Api,
    header: ResponseHeader,
    body: Body<'_>,
    answer: &mut Answer<'_, '_>,
) -> HandlerResult {
    #[cfg(feature = "grpc")]
    if let Some(grpc) = answer.as_grpc() {
        let (mut plan, is_range) = (grpc::Plan::response(header), matches!(body, Body::Range(_)));
        encode(api, body, &mut plan).await?;
        if is_range {
            grpc.keep(plan.share.take());
        }
        return plan.send(api, grpc).await;
    }
    json::begin(&mut answer.out, &header);
    encode(api, body, answer).await?;
    answer.out.push(b'}');
    Ok(())
}

async fn encode(api: &Api, body: Body<'_>, encoder: &mut impl Encoder) -> HandlerResult {
    match body {
        Body::Range(reader) => {
            let RangeDone { count, more } = encoder.rows(Field(2, "\"kvs\":["), reader).await?;
            encoder.scalar(Field(3, "\"more\":"), more);
            encoder.scalar(Field(4, "\"count\":"), count);
        }
        Body::Put(None) => {}
        Body::Put(Some(prev)) => encoder.prev_row(api, Field(2, "\"prev_kv\":"), prev).await?,
        Body::Delete(delete) => {
            encoder.scalar(Field(2, "\"deleted\":"), delete.deleted);
            if let Some(prev) = &delete.prev {
                encoder.prev_rows(api, Field(3, "\"prev_kvs\":["), prev).await?;
            }
        }
        Body::Txn { succeeded, parts } => {
            encoder.scalar(Field(2, "\"succeeded\":"), succeeded);
            Box::pin(encode_ops(api, parts, encoder)).await?;
        }
    }
    Ok(())
}

/// Writes the responses of a transaction. They nest as deep as the request, which the store limits.
async fn encode_ops(api: &Api, parts: &[TxnPart], encoder: &mut impl Encoder) -> HandlerResult {
    for (index, part) in parts.iter().enumerate() {
        if matches!(part, TxnPart::Range { .. }) {
            encoder.release_rows();
        }
        let (header, body) = Body::of_part(api, part).await?;
        let field = body.field();
        let parent = encoder.begin_op(index == 0, field, header);
        encode(api, body, encoder).await?;
        encoder.end_op(parent, field).await?;
    }
    if !parts.is_empty() {
        encoder.end_ops();
    }
    Ok(())
}
