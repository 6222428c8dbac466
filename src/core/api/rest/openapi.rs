//! `GET /openapi.json` returns the description of this API, which is `docs/openapi.json`.
//!
//! Every board of a version has the same description, so it needs the same permission as
//! `/version`. It is stored compressed, but sent as plain JSON, which every tool can read.

use std::io::Read as _;

use flate2::bufread::MultiGzDecoder;
use futures_lite::future;
use solder_http::{Closed, Exchange};

use crate::codec::text::{self, NO_SNIFF};

static COMPRESSED: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/openapi.json.gz"));

/// How much is decompressed at a time. A client that stops reading holds this and the decoder.
const CHUNK_BYTES: usize = 8 << 10;

pub(crate) async fn send(exchange: &mut Exchange<'_>) -> Result<(), Closed> {
    if !matches!(exchange.method(), "GET" | "HEAD") {
        return text::method_not_allowed(exchange, "GET, HEAD").await;
    }
    exchange.start(text::json_head(&[NO_SNIFF])).await?;

    let mut decoder = MultiGzDecoder::new(COMPRESSED);
    let mut chunk = vec![0; CHUNK_BYTES];
    loop {
        let bytes = decoder.read(&mut chunk).expect("the build script writes valid gzip");
        if bytes == 0 {
            return exchange.finish().await;
        }

        exchange.chunk(&chunk[..bytes]).await?;
        future::yield_now().await;
    }
}
