//! Writes the KV responses that can contain rows (key-value pairs): range, put, delete range and
//! transaction.
//!
//! `encode` walks a response once, and passes its fields to an `Encoder`. The JSON encoder sends
//! them as it goes. The protobuf encoder has to measure them first.
//!
//! If all ranges of a transaction are small, they are *prefetched* with one query to the store.
//! With a query for each range, a transaction of 100 gets (`txn-gets` in `benches/operations.py`)
//! takes over three times the CPU time.

#[cfg(feature = "grpc")]
mod grpc;
mod json;

use std::vec;

use solder_base::types::{DeleteOutcome, Error, KeyRev, OpOutcome, RangeAt, Revision};
use solder_client::rpc::{ResponseHeader, Value};
use solder_event_loop::RangeReader;
use solder_mvcc::store::{RangeSlice, RangeTotals, RecordBuffer};

#[cfg(feature = "grpc")]
pub(super) use self::grpc::send_range_chunk;
use super::{Api, HandlerResult, Responder};

/// The results of a transaction's remaining ranges, in order. Empty if they were not prefetched.
type Prefetched = vec::IntoIter<RangeSlice>;

/// The fields after the header of a response that can contain rows.
pub(super) enum ResponseBody<'a> {
    Range(Box<RangeReader>),
    PrefetchedRange(RangeSlice),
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
        prefetched: &mut Prefetched,
    ) -> Result<(ResponseHeader, Self), Error> {
        let (revision, body) = match part {
            OpOutcome::Range { revision, range } => {
                let body = match prefetched.next() {
                    Some(slice) => Self::PrefetchedRange(slice),
                    None => Self::Range(Box::new(api.member.range_at(range.clone()).await?)),
                };
                (*revision, body)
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
            ResponseBody::Range(_) | ResponseBody::PrefetchedRange(_) => OP_RANGE,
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
    #[cfg_attr(not(feature = "grpc"), expect(dead_code))]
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

    /// Writes rows whose memory is already reserved until the end of the response.
    async fn prefetched_rows(&mut self, field: Field, rows: &RecordBuffer) -> HandlerResult;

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
    let mut prefetched = match body {
        // Boxed, so that it does not enlarge the future of every response.
        ResponseBody::Txn { parts, .. } if parts.len() > 1 => {
            Box::pin(prefetch(api, parts, responder)).await?
        }
        _ => Prefetched::default(),
    };

    #[cfg(feature = "grpc")]
    if let Some(grpc) = responder.as_grpc() {
        let mut plan = grpc::MessagePlan::response(header);
        let is_range = matches!(body, ResponseBody::Range(_));
        encode(api, body, &mut prefetched, &mut plan).await?;

        // The rows in the plan of a range stay in the memory budget until they are sent.
        if is_range {
            grpc.hold_share(plan.share.take());
        }
        return plan.send(api, grpc).await;
    }

    json::begin(&mut responder.out, &header);
    encode(api, body, &mut prefetched, responder).await?;
    responder.out.push(b'}');
    Ok(())
}

/// Reads either all ranges of a transaction or none. The response holds their memory to its end, so
/// it must read nothing else: requests that hold memory and wait for more could deadlock.
async fn prefetch(
    api: &Api,
    parts: &[OpOutcome],
    responder: &Responder<'_, '_>,
) -> Result<Prefetched, Error> {
    let mut ranges = Vec::new();
    for part in parts {
        match part {
            OpOutcome::Range { range, .. } => ranges.push(range),
            OpOutcome::Put(put) if put.prev.is_none() => {}
            OpOutcome::Delete(delete) if delete.prev.is_none() => {}
            _ => return Ok(Prefetched::default()),
        }
    }

    if ranges.len() > 1
        && let Some((slices, share)) = api.member.small_ranges_at(&ranges).await?
    {
        responder.hold_share(share);
        return Ok(slices.into_iter());
    }
    Ok(Prefetched::default())
}

/// Passes the fields after the header to `encoder`.
async fn encode(
    api: &Api,
    body: ResponseBody<'_>,
    prefetched: &mut Prefetched,
    encoder: &mut impl Encoder,
) -> HandlerResult {
    match body {
        ResponseBody::Range(reader) => {
            let totals = encoder.rows(RANGE_KVS, reader).await?;
            finish_range(api, totals, encoder);
        }
        ResponseBody::PrefetchedRange(slice) => {
            encoder.prefetched_rows(RANGE_KVS, &slice.rows).await?;
            finish_range(api, slice.end.expect("a prefetched range is complete"), encoder);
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
            Box::pin(encode_ops(api, parts, prefetched, encoder)).await?;
        }
    }
    Ok(())
}

fn finish_range(api: &Api, totals: RangeTotals, encoder: &mut impl Encoder) {
    api.counters.ranges.update(|count| count + 1);
    encoder.scalar(RANGE_MORE, totals.more);
    encoder.scalar(RANGE_COUNT, totals.count);
}

/// Writes the responses of a transaction. They nest as deep as the request, which the store limits.
async fn encode_ops(
    api: &Api,
    parts: &[OpOutcome],
    prefetched: &mut Prefetched,
    encoder: &mut impl Encoder,
) -> HandlerResult {
    for (index, part) in parts.iter().enumerate() {
        if matches!(part, OpOutcome::Range { .. }) && prefetched.as_slice().is_empty() {
            encoder.release_rows();
        }
        let (header, body) = ResponseBody::from_txn_part(api, part, prefetched).await?;

        let field = body.field();
        let parent = encoder.begin_op(index == 0, field, header);
        encode(api, body, prefetched, encoder).await?;
        encoder.end_op(parent, field).await?;
    }

    if !parts.is_empty() {
        encoder.end_ops();
    }
    Ok(())
}
