//! Encodes gRPC responses that contain rows, without holding a large response in memory.
//!
//! In protobuf, every message and nested message is preceded by its length, so encoding takes two passes. The first
//! pass builds a `Plan`: it encodes small results completely, and only measures large ones. The second pass sends the
//! plan, and reads the rows of large results again as it reaches them.

use solder_base::budget::Share;
use solder_client::rpc::{self, Message, proto::Writer};

use super::{Api, Encoder, Field, HandlerResult, KeyRev, RangeAt, RangeDone, RangeReader, Value};
use crate::api::{calls::convert, forms::Grpc};

/// Rows up to this size are encoded in the first pass, and encoded parts up to this size are merged.
const WHOLE_BYTES: usize = 16 << 10;

/// The fields of a message, in the order in which they are sent.
pub(super) struct Plan {
    pieces: Vec<Piece>,
    /// The encoded size, excluding the gRPC message prefix.
    bytes: usize,
    /// Rows up to this size are encoded in the first pass.
    whole_bytes: usize,
    /// The memory share of a range that was encoded in the first pass.
    pub(super) share: Option<Share>,
}

enum Piece {
    Bytes(Vec<u8>),
    /// Rows to read again and encode with this field number. Until then, the reader protects them from compaction.
    Rows(u32, Box<RangeReader>),
    Row(u32, KeyRev),
}

impl Plan {
    /// Starts the plan of a response with its header.
    pub(super) fn response(header: rpc::ResponseHeader) -> Plan {
        let pieces = vec![Piece::Bytes(Grpc::begin(0))];
        Plan { pieces, bytes: 0, whole_bytes: usize::MAX, share: None }.with(header)
    }

    /// Starts the plan of a nested message. Its rows have no share of the memory budget, so they are encoded in the
    /// first pass only while their total size is small.
    fn inner(&self) -> Plan {
        let whole_bytes = self.whole_bytes.min(WHOLE_BYTES).saturating_sub(self.bytes);
        Plan { pieces: Vec::new(), bytes: 0, whole_bytes, share: None }
    }

    fn with(mut self, header: rpc::ResponseHeader) -> Plan {
        self.write(|out| out.nested(1, &|out| header.put_fields(out)));
        self
    }

    /// Appends fields.
    fn write(&mut self, write: impl FnOnce(&mut Writer)) {
        let out = match self.pieces.pop() {
            Some(Piece::Bytes(out)) => out,
            other => {
                self.pieces.extend(other);
                Vec::new()
            }
        };
        let (before, mut writer) = (out.len(), Writer::after(out));
        write(&mut writer);
        self.bytes += writer.out.len() - before;
        self.pieces.push(Piece::Bytes(writer.out));
    }

    /// Appends a message as a field.
    fn nest(&mut self, field: u32, message: Plan) {
        self.write(|out| out.begin(field, message.bytes));
        for piece in message.pieces {
            match (piece, self.pieces.last_mut()) {
                (Piece::Bytes(small), Some(Piece::Bytes(out))) if small.len() <= WHOLE_BYTES => {
                    out.extend_from_slice(&small);
                }
                (piece, _) => self.pieces.push(piece),
            }
        }
        self.bytes += message.bytes;
    }

    /// Sends the response. While it waits, it must not hold a resource that other requests are waiting for.
    pub(super) async fn send(mut self, api: &Api, grpc: &mut Grpc<'_>) -> HandlerResult {
        if let Some(Piece::Bytes(begun)) = self.pieces.first_mut() {
            Grpc::announce(begun, self.bytes);
        }
        let mut out = Writer::default();
        for piece in self.pieces {
            match piece {
                // The first piece starts with the gRPC message prefix.
                Piece::Bytes(bytes) if out.out.is_empty() => out = Writer::after(bytes),
                Piece::Bytes(bytes) => out.out.extend_from_slice(&bytes),
                Piece::Row(field, at) => {
                    let (record, share) = api.member.record(at).await?;
                    grpc.keep(share);
                    out.nested(field, &|out| convert::key_value_at(record.as_record()).put_fields(out));
                    drop(record);
                    grpc.part(std::mem::take(&mut out.out)).await?;
                    grpc.keep(None);
                }
                Piece::Rows(field, read) => {
                    let mut reader = api.member.range_at(read.range().clone()).await?;
                    drop(read);
                    let mut is_read = false;
                    while !is_read {
                        let slice = reader.next().await?;
                        grpc.keep(reader.take_share());
                        for row in slice.rows.iter() {
                            out.nested(field, &|out| convert::key_value_at(row).put_fields(out));
                        }
                        is_read = slice.end.is_some();
                        drop(slice);
                        grpc.part(std::mem::take(&mut out.out)).await?;
                        grpc.keep(None);
                    }
                }
            }
        }
        Ok(grpc.part(out.out).await?)
    }
}

impl Encoder for Plan {
    type Parent = Plan;

    fn scalar(&mut self, Field(field, _): Field, value: impl Value + Into<u64>) {
        self.write(|out| out.given(field, value.into()));
    }

    async fn rows(
        &mut self,
        Field(field, _): Field,
        mut reader: Box<RangeReader>,
    ) -> HandlerResult<RangeDone> {
        let (mut bytes, mut is_first) = (0, true);
        loop {
            let slice = reader.next().await?;
            let rows = || slice.rows.iter().map(convert::key_value_at);
            bytes += rows().map(|row| row_bytes(field, row)).sum::<usize>();
            match slice.end {
                Some(done) if is_first && bytes <= self.whole_bytes => {
                    self.write(|out| rows().for_each(|row| out.nested(field, &|out| row.put_fields(out))));
                    self.share = reader.take_share();
                    return Ok(done);
                }
                Some(done) => {
                    drop(reader.take_share());
                    self.pieces.push(Piece::Rows(field, reader));
                    self.bytes += bytes;
                    return Ok(done);
                }
                None => is_first = false,
            }
        }
    }

    async fn prev_row(&mut self, api: &Api, Field(field, _): Field, at: KeyRev) -> HandlerResult {
        let (record, _share) = api.member.record(at).await?;
        let row = convert::key_value_at(record.as_record());
        let bytes = row_bytes(field, row);
        if bytes <= self.whole_bytes.min(WHOLE_BYTES) {
            self.write(|out| out.nested(field, &|out| row.put_fields(out)));
        } else {
            self.pieces.push(Piece::Row(field, at));
            self.bytes += bytes;
        }
        Ok(())
    }

    async fn prev_rows(&mut self, api: &Api, field: Field, range: &RangeAt) -> HandlerResult {
        self.whole_bytes = self.whole_bytes.min(WHOLE_BYTES);
        self.rows(field, api.member.range_at(range.clone()).await?.into()).await?;
        self.share = None;
        Ok(())
    }

    fn begin_op(&mut self, _: bool, _: Field, header: rpc::ResponseHeader) -> Plan {
        std::mem::replace(self, self.inner().with(header))
    }

    async fn end_op(&mut self, parent: Plan, Field(field, _): Field) -> HandlerResult {
        const RESPONSES: u32 = 3;
        let response = std::mem::replace(self, parent);
        let mut op = self.inner();
        op.nest(field, response);
        self.nest(RESPONSES, op);
        Ok(())
    }
}

fn row_bytes(field: u32, row: rpc::KeyValueAt<'_>) -> usize {
    Writer::count(|out| out.nested(field, &|out| row.put_fields(out)))
}
