//! etcd's `RangeStream`, which returns a range in chunks, so that a client need not hold all of it
//! in memory. It exists only in gRPC.
//!
//! Each slice of the store becomes one chunk, and all are read at one revision. The last chunk has
//! the header and the totals. It must also have rows, unless the whole range has none. A slice
//! does not show whether more rows follow, so the rows of a long range are counted first.

use solder_base::types::Error;
use solder_client::rpc::{RangeRequest, SortOrder, SortTarget};
use solder_event_loop::RangeReader;
use solder_mvcc::store::{self, RangeSlice, RangeTotals, RecordBuffer};

use super::response::send_range_chunk;
use super::{
    Api, ApiError, ApiResult, Caller, Code, HandlerResult, Needs, StreamHandler, StreamingCall,
    convert,
};

impl StreamHandler for RangeRequest {
    fn needs(&self) -> Needs {
        Needs::read(&self.key, &self.range_end)
    }

    async fn serve(api: &Api, caller: &Caller, call: &mut StreamingCall<'_, '_>) -> HandlerResult {
        let request: Self = call.single_request().await?;
        api.authorize_with(caller, || request.needs()).await?;

        let range = convert::range(request.clone())?;
        store::check_range(&range)?;
        check_streamable(&request)?;

        let mut reader = api.member.range(range, request.serializable).await?;
        let RangeSlice { rows, end } = reader.first_slice().await?;
        api.counters.ranges.update(|count| count + 1);

        match end {
            Some(totals) => send(api, rows, Some(totals), &mut reader, call).await?,
            None => send_all(api, rows, &mut reader, call).await?,
        }
        Ok(call.finish().await?)
    }
}

/// Rejects what etcd rejects, so that a client works with both servers.
fn check_streamable(request: &RangeRequest) -> ApiResult {
    let is_default_order = matches!(
        (request.sort_order, request.sort_target),
        (SortOrder::None, _) | (SortOrder::Ascend, SortTarget::Key)
    );
    let filters = [
        request.min_mod_revision,
        request.max_mod_revision,
        request.min_create_revision,
        request.max_create_revision,
    ];

    let unsupported = if !is_default_order {
        "custom sort orders"
    } else if filters != [0; 4] {
        "revision filters"
    } else {
        return Ok(());
    };
    Err(ApiError::new(Code::Unimplemented, format!("RangeStream does not support {unsupported}")))
}

/// Sends a range of several slices, of which `first` has been read.
async fn send_all(
    api: &Api,
    first: RecordBuffer,
    reader: &mut RangeReader,
    call: &mut StreamingCall<'_, '_>,
) -> HandlerResult {
    // The first slice is read again later, with a new share of the memory budget.
    let first_rows = first.len() as u64;
    drop((first, reader.take_share()));

    let (other_rows, totals) = reader.measure_rest(|_| 1).await?;
    let mut unsent_rows = first_rows + other_rows;
    if unsent_rows == 0 {
        return send(api, RecordBuffer::default(), Some(totals), reader, call).await;
    }

    reader.rewind().await?;
    while unsent_rows > 0 {
        let rows = reader.next().await?.rows;
        unsent_rows = unsent_rows.checked_sub(rows.len() as u64).ok_or(Error::Corrupt)?;
        send(api, rows, (unsent_rows == 0).then_some(totals), reader, call).await?;
    }
    Ok(())
}

/// Sends one chunk, and keeps its rows in the memory budget while it waits for the client.
async fn send(
    api: &Api,
    rows: RecordBuffer,
    totals: Option<RangeTotals>,
    reader: &mut RangeReader,
    call: &mut StreamingCall<'_, '_>,
) -> HandlerResult {
    let end = totals.map(|totals| (api.header_at(reader.revision()), totals));

    call.is_mid_message = true;
    let grpc = call.as_grpc().ok_or_else(ApiError::unimplemented)?;
    grpc.hold_share(reader.take_share());
    send_range_chunk(rows, end, grpc).await?;
    grpc.hold_share(None);
    call.is_mid_message = false;
    Ok(())
}
