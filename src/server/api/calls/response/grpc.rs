//! Encodes gRPC responses that contain rows, without holding a large response in memory.
//!
//! In protobuf, every message and nested message is preceded by its length, so encoding takes two
//! passes. The first pass builds a `MessagePlan`: it encodes small results completely, and only
//! measures large ones. The second pass sends the plan, and reads the rows of large results again
//! as it reaches them.

use solder_base::budget::BudgetPermit;
use solder_client::rpc::proto::Writer;
use solder_client::rpc::{self, Message};

use super::{Api, Encoder, Field, HandlerResult, KeyRev, RangeAt, RangeReader, RangeTotals, Value};
use crate::api::calls::convert;
use crate::api::codec::GrpcCall;

/// Rows up to this size are encoded in the first pass, and encoded parts up to this size are
/// merged.
const INLINE_BYTES_MAX: usize = 16 << 10;

/// The fields of a message, in the order in which they are sent.
pub(super) struct MessagePlan {
    segments: Vec<Segment>,
    /// The encoded size, excluding the gRPC message prefix.
    bytes: usize,
    /// Rows up to this size are encoded in the first pass.
    inline_bytes_max: usize,
    /// The memory share of a range that was encoded in the first pass.
    pub(super) share: Option<BudgetPermit>,
}

enum Segment {
    Bytes(Vec<u8>),
    /// Rows to read again and encode with this field number. Until then, the reader protects them
    /// from compaction.
    Rows(u32, Box<RangeReader>),
    Row(u32, KeyRev),
}

impl MessagePlan {
    /// Starts the plan of a response with its header.
    pub(super) fn response(header: rpc::ResponseHeader) -> MessagePlan {
        let segments = vec![Segment::Bytes(GrpcCall::new_message())];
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
        self.write(|out| out.nested(1, &|out| header.put_fields(out)));
        self
    }

    /// Appends fields.
    fn write(&mut self, write: impl FnOnce(&mut Writer)) {
        let out = match self.segments.pop() {
            Some(Segment::Bytes(out)) => out,
            other => {
                self.segments.extend(other);
                Vec::new()
            }
        };
        let (before, mut writer) = (out.len(), Writer::after(out));
        write(&mut writer);
        self.bytes += writer.out.len() - before;
        self.segments.push(Segment::Bytes(writer.out));
    }

    /// Appends a message as a field.
    fn nest(&mut self, field: u32, message: MessagePlan) {
        self.write(|out| out.begin(field, message.bytes));
        for segment in message.segments {
            match (segment, self.segments.last_mut()) {
                (Segment::Bytes(small), Some(Segment::Bytes(out)))
                    if small.len() <= INLINE_BYTES_MAX =>
                {
                    out.extend_from_slice(&small);
                }
                (segment, _) => self.segments.push(segment),
            }
        }
        self.bytes += message.bytes;
    }

    /// Sends the response. While it waits, it must not hold a resource that other requests are
    /// waiting for.
    pub(super) async fn send(mut self, api: &Api, grpc: &mut GrpcCall<'_>) -> HandlerResult {
        if let Some(Segment::Bytes(first)) = self.segments.first_mut() {
            GrpcCall::set_length(first, self.bytes);
        }
        let mut out = Writer::default();
        for segment in self.segments {
            match segment {
                // The first piece starts with the gRPC message prefix.
                Segment::Bytes(bytes) if out.out.is_empty() => out = Writer::after(bytes),
                Segment::Bytes(bytes) => out.out.extend_from_slice(&bytes),
                Segment::Row(field, at) => {
                    let (record, share) = api.member.record(at).await?;
                    grpc.hold_share(share);
                    out.nested(field, &|out| {
                        convert::key_value_ref(record.as_record()).put_fields(out)
                    });
                    drop(record);
                    grpc.send(std::mem::take(&mut out.out)).await?;
                    grpc.hold_share(None);
                }
                Segment::Rows(field, measured) => {
                    let mut reader = api.member.range_at(measured.range().clone()).await?;
                    drop(measured);
                    let mut is_done = false;
                    while !is_done {
                        let slice = reader.next().await?;
                        grpc.hold_share(reader.take_share());
                        for row in slice.rows.iter() {
                            out.nested(field, &|out| convert::key_value_ref(row).put_fields(out));
                        }
                        is_done = slice.end.is_some();
                        drop(slice);
                        grpc.send(std::mem::take(&mut out.out)).await?;
                        grpc.hold_share(None);
                    }
                }
            }
        }
        Ok(grpc.send(out.out).await?)
    }
}

impl Encoder for MessagePlan {
    type Parent = MessagePlan;

    fn scalar(&mut self, Field(field, _): Field, value: impl Value + Into<u64>) {
        self.write(|out| out.given(field, value.into()));
    }

    async fn rows(
        &mut self,
        Field(field, _): Field,
        mut reader: Box<RangeReader>,
    ) -> HandlerResult<RangeTotals> {
        let (mut bytes, mut is_first) = (0, true);
        loop {
            let slice = reader.next().await?;
            let rows = || slice.rows.iter().map(convert::key_value_ref);
            bytes += rows().map(|row| row_bytes(field, row)).sum::<usize>();
            match slice.end {
                Some(done) if is_first && bytes <= self.inline_bytes_max => {
                    self.write(|out| {
                        rows().for_each(|row| out.nested(field, &|out| row.put_fields(out)))
                    });
                    self.share = reader.take_share();
                    return Ok(done);
                }
                Some(done) => {
                    drop(reader.take_share());
                    self.segments.push(Segment::Rows(field, reader));
                    self.bytes += bytes;
                    return Ok(done);
                }
                None => is_first = false,
            }
        }
    }

    async fn prev_row(&mut self, api: &Api, Field(field, _): Field, at: KeyRev) -> HandlerResult {
        let (record, _share) = api.member.record(at).await?;
        let row = convert::key_value_ref(record.as_record());
        let bytes = row_bytes(field, row);
        if bytes <= self.inline_bytes_max.min(INLINE_BYTES_MAX) {
            self.write(|out| out.nested(field, &|out| row.put_fields(out)));
        } else {
            self.segments.push(Segment::Row(field, at));
            self.bytes += bytes;
        }
        Ok(())
    }

    async fn prev_rows(&mut self, api: &Api, field: Field, range: &RangeAt) -> HandlerResult {
        self.inline_bytes_max = self.inline_bytes_max.min(INLINE_BYTES_MAX);
        self.rows(field, api.member.range_at(range.clone()).await?.into()).await?;
        self.share = None;
        Ok(())
    }

    fn begin_op(&mut self, _: bool, _: Field, header: rpc::ResponseHeader) -> MessagePlan {
        std::mem::replace(self, self.child().with_header(header))
    }

    async fn end_op(&mut self, parent: MessagePlan, Field(field, _): Field) -> HandlerResult {
        const RESPONSES: u32 = 3;
        let response = std::mem::replace(self, parent);
        let mut op = self.child();
        op.nest(field, response);
        self.nest(RESPONSES, op);
        Ok(())
    }
}

fn row_bytes(field: u32, row: rpc::KeyValueAt<'_>) -> usize {
    Writer::count(|out| out.nested(field, &|out| row.put_fields(out)))
}
