//! Writes the KV responses that can contain rows (key-value pairs): range, put, delete range and
//! transaction.
//!
//! `encode` walks a response once, and passes its fields to an `Encoder`. The JSON encoder sends
//! them as it goes. The protobuf encoder has to measure them first.

#[cfg(feature = "grpc")]
mod grpc;
mod json;

use solder_base::types::{DeleteOutcome, Error, KeyRev, OpOutcome, RangeAt, Revision};
use solder_client::rpc::{ResponseHeader, Value};
use solder_cluster::member::RangeReader;
use solder_raft_store::store::RangeTotals;

use super::{Api, HandlerResult, Responder};

/// The fields after the header of a response that can contain rows.
pub(super) enum ResponseBody<'a> {
    Range(Box<RangeReader>),
    /// Where to read the previous value, if the client asked for it.
    Put(Option<KeyRev>),
    Delete(&'a DeleteOutcome),
    Txn {
        succeeded: bool,
        parts: &'a [OpOutcome],
    },
}

impl<'a> ResponseBody<'a> {
    /// The response to one operation of a transaction. Its header has only a revision.
    async fn from_txn_part(
        api: &Api,
        part: &'a OpOutcome,
    ) -> Result<(ResponseHeader, Self), Error> {
        let (revision, body) = match part {
            OpOutcome::Range { revision, range } => {
                let reader = api.member.range_at(range.clone()).await?;
                (*revision, Self::Range(Box::new(reader)))
            }
            OpOutcome::Put(put) => (put.revision, Self::Put(put.prev)),
            OpOutcome::Delete(delete) => (delete.revision, Self::Delete(delete)),
            OpOutcome::Txn { succeeded, parts } => {
                (Revision(0), Self::Txn { succeeded: *succeeded, parts })
            }
        };

        let header = ResponseHeader { revision: revision.0, ..Default::default() };
        Ok((header, body))
    }

    /// The field of a ResponseOp that holds this kind of response.
    fn field(&self) -> Field {
        match self {
            ResponseBody::Range(_) => OP_RANGE,
            ResponseBody::Put(_) => OP_PUT,
            ResponseBody::Delete(_) => OP_DELETE,
            ResponseBody::Txn { .. } => OP_TXN,
        }
    }
}

/// A field of a response, in both encodings.
#[derive(Clone, Copy)]
pub(super) struct Field {
    /// The protobuf field number.
    pub(super) number: u32,
    /// The JSON text that precedes the value.
    pub(super) json: &'static str,
}

// The fields of etcd's responses, named after the message and the field.
const RANGE_KVS: Field = Field { number: 2, json: "\"kvs\":[" };
const RANGE_MORE: Field = Field { number: 3, json: "\"more\":" };
const RANGE_COUNT: Field = Field { number: 4, json: "\"count\":" };
const PUT_PREV_KV: Field = Field { number: 2, json: "\"prev_kv\":" };
const DELETE_DELETED: Field = Field { number: 2, json: "\"deleted\":" };
const DELETE_PREV_KVS: Field = Field { number: 3, json: "\"prev_kvs\":[" };
const TXN_SUCCEEDED: Field = Field { number: 2, json: "\"succeeded\":" };
const OP_RANGE: Field = Field { number: 1, json: "\"response_range\":" };
const OP_PUT: Field = Field { number: 2, json: "\"response_put\":" };
const OP_DELETE: Field = Field { number: 3, json: "\"response_delete_range\":" };
const OP_TXN: Field = Field { number: 4, json: "\"response_txn\":" };

/// Encodes the fields of one response. A field with a zero value, or without rows, is omitted.
trait Encoder {
    /// What the encoder needs to continue with a transaction after the response to one of its
    /// operations.
    type Parent;

    /// Writes a number or a boolean.
    fn scalar(&mut self, field: Field, value: impl Value + Into<u64>);

    /// Writes the rows of a range request.
    async fn rows(&mut self, field: Field, reader: Box<RangeReader>) -> HandlerResult<RangeTotals>;

    /// Reads and writes the row that a put has replaced.
    async fn prev_row(&mut self, api: &Api, field: Field, at: KeyRev) -> HandlerResult;

    /// Reads and writes the rows that a delete has removed.
    async fn prev_rows(&mut self, api: &Api, field: Field, range: &RangeAt) -> HandlerResult;

    /// Releases the memory budget that is reserved for the rows that were written last, before more
    /// rows are read.
    fn release_rows(&mut self) {}

    /// Starts the response to an operation of a transaction. Later fields belong to it, until
    /// `end_op`.
    fn begin_op(&mut self, is_first: bool, field: Field, header: ResponseHeader) -> Self::Parent;

    async fn end_op(&mut self, parent: Self::Parent, field: Field) -> HandlerResult;

    /// Ends a transaction's list of responses, which is not empty.
    fn end_ops(&mut self) {}
}

/// Writes a response in the client's encoding.
pub(super) async fn respond(
    api: &Api,
    header: ResponseHeader,
    body: ResponseBody<'_>,
    responder: &mut Responder<'_, '_>,
) -> HandlerResult {
    #[cfg(feature = "grpc")]
    if let Some(grpc) = responder.as_grpc() {
        let mut plan = grpc::MessagePlan::response(header);
        let is_range = matches!(body, ResponseBody::Range(_));
        encode(api, body, &mut plan).await?;

        // Only the plan of a range can hold many encoded rows, which stay in the memory budget
        // until they are sent.
        if is_range {
            grpc.hold_share(plan.share.take());
        }
        return plan.send(api, grpc).await;
    }

    json::begin(&mut responder.out, &header);
    encode(api, body, responder).await?;
    responder.out.push(b'}');
    Ok(())
}

/// Passes the fields after the header to `encoder`.
async fn encode(api: &Api, body: ResponseBody<'_>, encoder: &mut impl Encoder) -> HandlerResult {
    match body {
        ResponseBody::Range(reader) => {
            api.counters.ranges.update(|count| count + 1);
            let RangeTotals { count, more } = encoder.rows(RANGE_KVS, reader).await?;
            encoder.scalar(RANGE_MORE, more);
            encoder.scalar(RANGE_COUNT, count);
        }
        ResponseBody::Put(None) => {}
        ResponseBody::Put(Some(prev)) => encoder.prev_row(api, PUT_PREV_KV, prev).await?,
        ResponseBody::Delete(delete) => {
            encoder.scalar(DELETE_DELETED, delete.deleted);
            if let Some(prev) = &delete.prev {
                encoder.prev_rows(api, DELETE_PREV_KVS, prev).await?;
            }
        }
        ResponseBody::Txn { succeeded, parts } => {
            encoder.scalar(TXN_SUCCEEDED, succeeded);
            // Boxed, because the two functions are recursive.
            Box::pin(encode_ops(api, parts, encoder)).await?;
        }
    }
    Ok(())
}

/// Writes the responses of a transaction. They nest as deep as the request, which the store limits.
async fn encode_ops(api: &Api, parts: &[OpOutcome], encoder: &mut impl Encoder) -> HandlerResult {
    for (index, part) in parts.iter().enumerate() {
        if matches!(part, OpOutcome::Range { .. }) {
            encoder.release_rows();
        }
        let (header, body) = ResponseBody::from_txn_part(api, part).await?;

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
