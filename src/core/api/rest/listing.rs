//! Sends all keys of a range, each as JSON (see `ndjson`). The range may be larger than the board's
//! memory, so it is read and sent in slices.

use solder_base::types::{KeyRange, RangeRequest};
use solder_event_loop::RangeReader;
use solder_http::{Closed, Exchange, ResponseHead};
use solder_mvcc::store::RecordRef;

use crate::codec::text::{NO_SNIFF, SANDBOX};
use crate::codec::{HandlerError, HandlerResult, status};
use crate::rest::ndjson;
use crate::rest::stale_keys::StaleKeys;
use crate::{Api, LARGE_VALUE_BYTES};

/// The number of bytes to buffer before sending.
const SLICE_BYTES: usize = 64 << 10;

/// How a response presents its keys.
pub(super) struct ListingFormat {
    pub(super) head: ResponseHead<'static>,
    /// What precedes and follows the JSON of each key.
    pub(super) prefix: &'static [u8],
    pub(super) suffix: &'static [u8],
}

const LINES: ListingFormat = ListingFormat {
    head: ResponseHead {
        status: status::OK,
        content_type: "application/x-ndjson",
        headers: &[NO_SNIFF, SANDBOX],
    },
    prefix: b"",
    suffix: b"\n",
};

/// Responds with one line for each key. If it cannot finish, the connection is closed.
pub(super) async fn send_lines(
    api: &Api,
    range: KeyRange,
    serializable: bool,
    exchange: &mut Exchange<'_>,
) -> HandlerResult {
    let stale = StaleKeys::read(api, &range).await;
    let request = RangeRequest { range, ..RangeRequest::default() };
    let reader = api.member.range(request, serializable).await?;

    let rest = match LINES.send_rows(reader, &stale, exchange).await {
        Ok(rest) => rest,
        Err(_) if exchange.has_responded() => return Err(HandlerError::Closed),
        Err(error) => return Err(error),
    };

    // A short listing is sent in one piece.
    if !exchange.has_responded() {
        return Ok(exchange.reply(LINES.head, &rest).await?);
    }
    exchange.chunk(&rest).await?;
    Ok(exchange.finish().await?)
}

impl ListingFormat {
    /// Sends the current rows of `reader`, except for the last ones, whose text it returns. The
    /// exchange still holds the memory share for that text.
    pub(super) async fn send_rows(
        &self,
        mut reader: RangeReader,
        stale: &StaleKeys<'_>,
        exchange: &mut Exchange<'_>,
    ) -> HandlerResult<Vec<u8>> {
        let mut out = Vec::new();
        loop {
            // Each slice of rows has a share of the server's memory budget. Release the previous
            // share before waiting for the next slice, and hold the new share while the rows are
            // sent.
            exchange.hold_memory(None);
            let slice = reader.next().await?;
            exchange.hold_memory(reader.take_share());

            for row in slice.rows.iter().filter(|row| !stale.contains(row)) {
                out.extend_from_slice(self.prefix);
                if row.value.len() < LARGE_VALUE_BYTES {
                    ndjson::write(&row, &mut out);
                } else {
                    self.write_large_row(&row, exchange, &mut out).await?;
                }
                out.extend_from_slice(self.suffix);
            }

            // Free the rows before waiting for a client that may be slow.
            drop(slice.rows);
            if slice.end.is_some() {
                return Ok(out);
            }
            self.flush(exchange, &mut out).await?;
        }
    }

    /// Writes a row in chunks, so that its whole text is never in memory.
    async fn write_large_row(
        &self,
        row: &RecordRef<'_>,
        exchange: &mut Exchange<'_>,
        out: &mut Vec<u8>,
    ) -> Result<(), Closed> {
        for chunk in ndjson::chunks(row) {
            out.extend(chunk);
            if out.len() >= SLICE_BYTES {
                self.flush(exchange, out).await?;
            }
        }
        Ok(())
    }

    /// Sends the buffer and frees it, because no share covers it during the wait for the next
    /// slice.
    async fn flush(&self, exchange: &mut Exchange<'_>, out: &mut Vec<u8>) -> Result<(), Closed> {
        exchange.ensure_started(self.head).await?;
        exchange.chunk(out).await?;
        *out = Vec::new();
        exchange.backpressure().wait().await;
        Ok(())
    }
}
