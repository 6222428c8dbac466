//! Encodes KV responses as JSON.
//!
//! The store returns rows (key-value pairs) in slices, and each slice is sent as it is read. A
//! slice may come with a share, which is a reservation in the server's memory budget. The encoder
//! releases each share before it waits for the next share.
//!
//! The parent module walks the response, and calls the `Encoder` methods below, which write JSON
//! text by hand. `rpc::key` appends any text, after a comma unless an object has just been opened.
//! `rpc::member` appends a name and a value, unless the value is a default. In a transaction:
//!
//! ```text
//!   "responses":[{"response_range":{"header":{..}  ,"kvs":[..]  ,"count":"1"  }}      ]
//!   begin_op                                       rows         scalar        end_op  end_ops
//! ```

use solder_client::rpc;

use super::{
    Api, Encoder, Field, HandlerResult, KeyRev, RangeAt, RangeReader, RangeTotals, RecordBuffer,
    Responder, ResponseHeader, Value,
};
use crate::calls::convert;

/// Opens a response object and writes its header.
pub(super) fn begin(out: &mut Vec<u8>, header: &ResponseHeader) {
    out.push(b'{');
    rpc::member(out, "\"header\":", header);
}

impl Encoder for Responder<'_, '_> {
    /// JSON needs no saved state to continue a transaction after one of its operations.
    type Parent = ();

    fn scalar(&mut self, field: Field, value: impl Value + Into<u64>) {
        rpc::member(&mut self.out, field.json, &value);
    }

    async fn rows(
        &mut self,
        field: Field,
        mut reader: Box<RangeReader>,
    ) -> HandlerResult<RangeTotals> {
        write_rows(field.json, &mut reader, self).await
    }

    async fn prefetched_rows(&mut self, field: Field, rows: &RecordBuffer) -> HandlerResult {
        write_slice(field.json, rows, self).await?;
        if !rows.is_empty() {
            self.out.push(b']');
        }
        Ok(())
    }

    async fn prev_row(&mut self, api: &Api, field: Field, at: KeyRev) -> HandlerResult {
        self.hold_share(None);
        let (record, share) = api.member.record(at).await?;
        self.hold_share(share);

        rpc::key(&mut self.out, field.json);
        self.write_row(convert::key_value_ref(record.as_record())).await
    }

    async fn prev_rows(&mut self, api: &Api, field: Field, range: &RangeAt) -> HandlerResult {
        self.hold_share(None);
        let mut reader = api.member.range_at(range.clone()).await?;
        write_rows(field.json, &mut reader, self).await?;
        Ok(())
    }

    fn release_rows(&mut self) {
        self.hold_share(None);
    }

    fn begin_op(&mut self, is_first: bool, field: Field, header: ResponseHeader) {
        let opening = if is_first { "\"responses\":[{" } else { "{" };
        rpc::key(&mut self.out, opening);
        rpc::key(&mut self.out, field.json);
        begin(&mut self.out, &header);
    }

    async fn end_op(&mut self, _parent: (), _: Field) -> HandlerResult {
        // Close the response, and the object that wraps it in the list.
        self.out.extend_from_slice(b"}}");
        self.flush_if_full().await
    }

    fn end_ops(&mut self) {
        self.out.push(b']');
    }
}

/// Writes a field with KeyValues; it is absent if there are none. `opening` is its key and the
/// opening bracket.
async fn write_rows(
    opening: &str,
    reader: &mut RangeReader,
    responder: &mut Responder<'_, '_>,
) -> HandlerResult<RangeTotals> {
    let mut is_list_open = false;
    loop {
        let slice = reader.next().await?;
        responder.hold_share(reader.take_share());

        write_slice(if is_list_open { "" } else { opening }, &slice.rows, responder).await?;
        is_list_open |= !slice.rows.is_empty();

        if let Some(totals) = slice.end {
            if is_list_open {
                responder.out.push(b']');
            }
            return Ok(totals);
        }

        // Free the rows before waiting for the client.
        drop(slice);
        responder.flush_if_full().await?;
        responder.hold_share(None);
    }
}

/// Writes rows as items of a list, with `opening` before the first row.
async fn write_slice(
    mut opening: &str,
    rows: &RecordBuffer,
    responder: &mut Responder<'_, '_>,
) -> HandlerResult {
    for row in rows.iter() {
        rpc::key(&mut responder.out, opening);
        opening = "";
        responder.write_row(convert::key_value_ref(row)).await?;
    }
    Ok(())
}
