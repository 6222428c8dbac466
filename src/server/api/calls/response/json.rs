//! Encodes KV responses as JSON. Rows are sent slice by slice, as they are read.

use solder_client::rpc;

use super::{
    Api, Encoder, Field, HandlerResult, KeyRev, RangeAt, RangeReader, RangeTotals, Responder,
    ResponseHeader, Value,
};
use crate::api::calls::convert;

/// Opens a response object and writes its header.
pub(super) fn begin(out: &mut Vec<u8>, header: &ResponseHeader) {
    out.push(b'{');
    rpc::member(out, "\"header\":", header);
}

impl Encoder for Responder<'_, '_> {
    type Parent = ();

    fn scalar(&mut self, Field(_, key): Field, value: impl Value + Into<u64>) {
        rpc::member(&mut self.out, key, &value);
    }

    async fn rows(
        &mut self,
        field: Field,
        mut reader: Box<RangeReader>,
    ) -> HandlerResult<RangeTotals> {
        write_rows(field.1, &mut reader, self).await
    }

    async fn prev_row(&mut self, api: &Api, Field(_, key): Field, at: KeyRev) -> HandlerResult {
        self.hold_share(None);
        let (record, share) = api.member.record(at).await?;
        self.hold_share(share);
        rpc::key(&mut self.out, key);
        self.write_row(convert::key_value_ref(record.as_record())).await
    }

    async fn prev_rows(
        &mut self,
        api: &Api,
        Field(_, key): Field,
        range: &RangeAt,
    ) -> HandlerResult {
        self.hold_share(None);
        write_rows(key, &mut api.member.range_at(range.clone()).await?, self).await.map(drop)
    }

    fn release_rows(&mut self) {
        self.hold_share(None);
    }

    fn begin_op(&mut self, is_first: bool, Field(_, key): Field, header: ResponseHeader) {
        rpc::key(&mut self.out, if is_first { "\"responses\":[{" } else { "{" });
        rpc::key(&mut self.out, key);
        begin(&mut self.out, &header);
    }

    async fn end_op(&mut self, (): (), _: Field) -> HandlerResult {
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
    let mut any = false;
    loop {
        let slice = reader.next().await?;
        responder.hold_share(reader.take_share());
        for row in slice.rows.iter() {
            // A comma, and before the first row also the field's name.
            rpc::key(&mut responder.out, if any { "" } else { opening });
            any = true;
            responder.write_row(convert::key_value_ref(row)).await?;
        }
        if let Some(done) = slice.end {
            if any {
                responder.out.push(b']');
            }
            return Ok(done);
        }
        drop(slice);
        responder.flush_if_full().await?;
        responder.hold_share(None);
    }
}
