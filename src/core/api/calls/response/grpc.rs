//! Encodes gRPC responses that contain rows, without holding a large response in memory.
//!
//! In protobuf, every message and nested message is preceded by its length, so encoding takes two
//! passes. The first pass builds a `MessagePlan`: it encodes small results completely, and only
//! measures large ones. The second pass sends the plan, and reads the rows of large results again
//! as it reaches them.
//!
//! A row is a key-value pair, and the store returns rows in slices. A share is a reservation in the
//! server's memory budget.
//!
//! For example, a range of 10 MB has this plan. The second pass reads at the same revision, so it
//! gets the rows that were measured:
//!
//! ```text
//!   Encoded(gRPC prefix, header)   DeferredRows(10 MB)   Encoded(more, count)
//! ```
//!
//! The parent module drives the first pass through the `Encoder` trait, and then calls `send`.

use std::mem;

use solder_base::budget::BudgetPermit;
use solder_client::rpc::proto::Writer;
use solder_client::rpc::{self, Message};
use solder_mvcc::store::{RangeSlice, RecordBuffer, RecordRef};

use super::{
    Api, Encoder, Error, Field, HandlerResult, KeyRev, RANGE_COUNT, RANGE_KVS, RANGE_MORE, RangeAt,
    RangeReader, RangeTotals, Value,
};
use crate::calls::convert;
use crate::codec::GrpcCall;

/// Rows up to this size are encoded in the first pass, and encoded parts up to this size are
/// merged.
const INLINE_BYTES_MAX: usize = 16 << 10;

/// A larger value is sent from its slice, because a copy may need new pages from the kernel.
const COPIED_VALUE_BYTES_MAX: usize = 32 << 10;

/// The field number of the header in every response.
const HEADER_FIELD: u32 = 1;

/// The field number of the list of responses in a TxnResponse.
const TXN_RESPONSES_FIELD: u32 = 3;

/// The field number of the RangeResponse in a RangeStreamResponse.
const CHUNK_FIELD: u32 = 1;

/// The fields of a message, in the order in which they are sent.
pub(super) struct MessagePlan {
    segments: Vec<Segment>,
    /// The encoded size, excluding the gRPC message prefix.
    bytes: usize,
    /// Rows up to this size are encoded in the first pass.
    inline_bytes_max: usize,
    /// The memory share of a range whose rows are in the plan.
    pub(super) share: Option<BudgetPermit>,
}

/// Consecutive fields of a message.
enum Segment {
    Encoded(Vec<u8>),
    /// The only slice of a range, if it has a large value.
    Rows {
        field: u32,
        rows: RecordBuffer,
    },
    /// Rows to read again and encode with this field number. Until then, the reader that measured
    /// them protects them from compaction.
    DeferredRows {
        field: u32,
        measured: Box<RangeReader>,
        bytes: usize,
    },
    /// A single large row to read again.
    DeferredRow {
        field: u32,
        at: KeyRev,
    },
}

impl MessagePlan {
    /// Starts the plan of a response with its header.
    pub(super) fn response(header: rpc::ResponseHeader) -> MessagePlan {
        // The top-level plan keeps the share of its rows, so it needs no limit of its own: it
        // encodes any range that the store returns in a single slice.
        let segments = vec![Segment::Encoded(GrpcCall::new_message())];
        MessagePlan { segments, bytes: 0, inline_bytes_max: usize::MAX, share: None }
            .with_header(header)
    }

    /// Starts the plan of a nested message. Its rows have no share of the memory budget, so they
    /// are encoded in the first pass only while their total size is small.
    fn child(&self) -> MessagePlan {
        let inline_bytes_max =
            self.inline_bytes_max.min(INLINE_BYTES_MAX).saturating_sub(self.bytes);
        MessagePlan { segments: Vec::new(), bytes: 0, inline_bytes_max, share: None }
    }

    fn with_header(mut self, header: rpc::ResponseHeader) -> MessagePlan {
        self.write(|out| out.nested(HEADER_FIELD, &|out| header.put_fields(out)));
        self
    }

    /// Appends the fields that `encode` writes. They extend the last segment if it holds bytes.
    fn write(&mut self, encode: impl FnOnce(&mut Writer)) {
        let buffer = match self.segments.pop_if(|last| matches!(last, Segment::Encoded(_))) {
            Some(Segment::Encoded(buffer)) => buffer,
            _ => Vec::new(),
        };
        let old_length = buffer.len();

        let mut writer = Writer::after(buffer);
        encode(&mut writer);

        self.bytes += writer.out.len() - old_length;
        self.segments.push(Segment::Encoded(writer.out));
    }

    fn write_rows(&mut self, field: u32, rows: &RecordBuffer) {
        self.write(|out| {
            for row in rows.iter() {
                encode_row(out, field, row);
            }
        });
    }

    /// Appends `message` as a field: its tag and length, and then its segments. Small encoded
    /// segments are merged, so that a transaction of small results stays one buffer.
    fn nest(&mut self, field: u32, message: MessagePlan) {
        self.write(|out| out.begin(field, message.bytes));

        for mut segment in message.segments {
            // A transaction may have many sorted ranges, and must not keep all of them at once.
            if let Segment::DeferredRows { measured, .. } = &mut segment {
                measured.suspend();
            }

            if let Segment::Encoded(bytes) = &segment
                && bytes.len() <= INLINE_BYTES_MAX
                && let Some(Segment::Encoded(last)) = self.segments.last_mut()
            {
                last.extend_from_slice(bytes);
            } else {
                self.segments.push(segment);
            }
        }
        self.bytes += message.bytes;
    }

    /// The second pass: sends the segments in order. Each slice's share is released before the next
    /// slice is read, because requests that hold one share and wait for another could deadlock.
    pub(super) async fn send(mut self, api: &Api, grpc: &mut GrpcCall<'_>) -> HandlerResult {
        // The first segment starts with the gRPC message prefix.
        if let Some(Segment::Encoded(first)) = self.segments.first_mut() {
            GrpcCall::set_length(first, self.bytes);
        }

        let mut writer = Writer::default();
        for segment in self.segments {
            match segment {
                // Take over the buffer instead of copying it.
                Segment::Encoded(bytes) if writer.out.is_empty() => writer = Writer::after(bytes),
                Segment::Encoded(bytes) => writer.out.extend_from_slice(&bytes),
                Segment::DeferredRow { field, at } => {
                    send_row(api, field, at, &mut writer, grpc).await?
                }
                Segment::Rows { field, rows } => {
                    for row in rows.iter() {
                        write_row(field, row, &mut writer, grpc).await?;
                    }
                }
                Segment::DeferredRows { field, measured, bytes } => {
                    send_rows(field, measured, bytes, &mut writer, grpc).await?;
                }
            }
        }

        grpc.send(writer.out).await?;
        Ok(())
    }
}

/// Sends the rows as one RangeStreamResponse. `end` has the fields that only the last chunk has.
pub(in crate::calls) async fn send_range_chunk(
    rows: RecordBuffer,
    end: Option<(rpc::ResponseHeader, RangeTotals)>,
    grpc: &mut GrpcCall<'_>,
) -> HandlerResult {
    let mut end_fields = Writer::default();
    if let Some((header, totals)) = end {
        end_fields.nested(HEADER_FIELD, &|out| header.put_fields(out));
        end_fields.given(RANGE_MORE.number, totals.more.into());
        end_fields.given(RANGE_COUNT.number, totals.count);
    }

    let bytes = rows.iter().map(row_bytes).sum::<usize>() + end_fields.out.len();
    let mut writer = Writer::after(GrpcCall::new_message());
    writer.begin(CHUNK_FIELD, bytes);
    GrpcCall::set_length(
        &mut writer.out,
        Writer::count(|out| out.begin(CHUNK_FIELD, bytes)) + bytes,
    );

    for row in rows.iter() {
        write_row(RANGE_KVS.number, row, &mut writer, grpc).await?;
    }
    writer.out.extend_from_slice(&end_fields.out);

    // Free the rows before waiting for the client.
    drop(rows);
    Ok(grpc.send(writer.out).await?)
}

/// Reads one row, and sends it after the bytes that are already in `writer`.
async fn send_row(
    api: &Api,
    field: u32,
    at: KeyRev,
    writer: &mut Writer,
    grpc: &mut GrpcCall<'_>,
) -> HandlerResult {
    let (record, share) = api.member.record(at).await?;
    grpc.hold_share(share);
    write_row(field, record.as_record(), writer, grpc).await?;

    // Free the row before waiting for the client.
    drop(record);
    grpc.send(mem::take(&mut writer.out)).await?;
    grpc.hold_share(None);
    Ok(())
}

/// Reads a measured range again, and sends it after the bytes that are already in `writer`.
async fn send_rows(
    field: u32,
    mut reader: Box<RangeReader>,
    mut unsent_bytes: usize,
    writer: &mut Writer,
    grpc: &mut GrpcCall<'_>,
) -> HandlerResult {
    reader.rewind().await?;

    // Any slices after the last row would only count keys again.
    while unsent_bytes > 0 {
        let slice = reader.next().await?;
        grpc.hold_share(reader.take_share());
        for row in slice.rows.iter() {
            let bytes = write_row(field, row, writer, grpc).await?;
            unsent_bytes = unsent_bytes.checked_sub(bytes).ok_or(Error::Corrupt)?;
        }

        // Free the rows before waiting for the client.
        drop(slice);
        grpc.send(mem::take(&mut writer.out)).await?;
        grpc.hold_share(None);
    }
    Ok(())
}

/// Like `encode_row`, but sends a large value immediately. Returns the encoded size of the row.
async fn write_row(
    field: u32,
    row: RecordRef<'_>,
    writer: &mut Writer,
    grpc: &mut GrpcCall<'_>,
) -> HandlerResult<usize> {
    if !has_large_value(row) {
        let old_length = writer.out.len();
        encode_row(writer, field, row);
        return Ok(writer.out.len() - old_length);
    }

    let key_value = convert::key_value_ref(row);
    writer.begin(field, Writer::count(|writer| key_value.put_fields(writer)));
    key_value.put_before_value(writer);
    grpc.send(mem::take(&mut writer.out)).await?;
    grpc.send(row.value).await?;
    key_value.put_after_value(writer);
    Ok(row_bytes(row))
}

impl Encoder for MessagePlan {
    type Parent = MessagePlan;

    /// `Writer::given` omits a value of zero, as protobuf does for defaults.
    fn scalar(&mut self, field: Field, value: impl Value + Into<u64>) {
        self.write(|out| out.given(field.number, value.into()));
    }

    /// Measures the rows. Encodes them immediately if they are small enough and fit in one slice.
    async fn rows(
        &mut self,
        field: Field,
        mut reader: Box<RangeReader>,
    ) -> HandlerResult<RangeTotals> {
        let field = field.number;
        let RangeSlice { rows, end } = reader.first_slice().await?;
        let mut bytes: usize = rows.iter().map(row_bytes).sum();

        if let Some(totals) = end
            && bytes <= self.inline_bytes_max
        {
            if rows.iter().any(has_large_value) {
                self.segments.push(Segment::Rows { field, rows });
                self.bytes += bytes;
            } else {
                self.write_rows(field, &rows);
            }
            self.share = reader.take_share();
            return Ok(totals);
        }

        // The second pass reads the rows again, with new shares.
        drop(rows);
        drop(reader.take_share());

        let (rest_bytes, totals) = match end {
            Some(totals) => (0, totals),
            None => reader.measure_rest(row_bytes).await?,
        };
        bytes += rest_bytes as usize;
        if bytes > 0 {
            self.segments.push(Segment::DeferredRows { field, measured: reader, bytes });
            self.bytes += bytes;
        }
        Ok(totals)
    }

    async fn prefetched_rows(&mut self, field: Field, rows: &RecordBuffer) -> HandlerResult {
        self.write_rows(field.number, rows);
        Ok(())
    }

    async fn prev_row(&mut self, api: &Api, field: Field, at: KeyRev) -> HandlerResult {
        let (record, _share) = api.member.record(at).await?;
        let bytes = row_bytes(record.as_record());

        if bytes <= self.inline_bytes_max.min(INLINE_BYTES_MAX) {
            self.write(|out| encode_row(out, field.number, record.as_record()));
        } else {
            self.segments.push(Segment::DeferredRow { field: field.number, at });
            self.bytes += bytes;
        }
        Ok(())
    }

    async fn prev_rows(&mut self, api: &Api, field: Field, range: &RangeAt) -> HandlerResult {
        // These rows keep no share, so encode them in the first pass only if they are small.
        self.inline_bytes_max = self.inline_bytes_max.min(INLINE_BYTES_MAX);

        let reader = Box::new(api.member.range_at(range.clone()).await?);
        self.rows(field, reader).await?;
        self.share = None;
        Ok(())
    }

    /// Turns `self` into the plan of the nested response, and returns the enclosing plan.
    fn begin_op(&mut self, _: bool, _: Field, header: rpc::ResponseHeader) -> MessagePlan {
        let child = self.child().with_header(header);
        mem::replace(self, child)
    }

    /// Turns `self` back into the enclosing plan, and appends the finished nested response to it.
    async fn end_op(&mut self, parent: MessagePlan, field: Field) -> HandlerResult {
        let response = mem::replace(self, parent);

        // Each response in the list is wrapped in a ResponseOp message.
        let mut op = self.child();
        op.nest(field.number, response);
        self.nest(TXN_RESPONSES_FIELD, op);
        Ok(())
    }
}

/// Encodes a row as a field of type KeyValue.
fn encode_row(writer: &mut Writer, field: u32, row: RecordRef<'_>) {
    let key_value = convert::key_value_ref(row);
    writer.nested(field, &|writer| key_value.put_fields(writer));
}

/// The encoded size of a row. It is equal in all fields, because their tags have one byte.
fn row_bytes(row: RecordRef<'_>) -> usize {
    Writer::count(|writer| encode_row(writer, RANGE_KVS.number, row))
}

fn has_large_value(row: RecordRef<'_>) -> bool {
    row.value.len() > COPIED_VALUE_BYTES_MAX
}
