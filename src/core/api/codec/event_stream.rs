//! What all watches over server-sent events (`text/event-stream`) have in common.

use std::time::Duration;

use solder_http::{Closed, Exchange, ResponseHead};

use super::text::{NO_SNIFF, SANDBOX};
use super::{UNBUFFERED, status};

pub const HEAD: ResponseHead<'static> = ResponseHead {
    status: status::OK,
    content_type: "text/event-stream",
    headers: &[("Cache-Control", "no-cache"), UNBUFFERED, NO_SNIFF, SANDBOX],
};

/// How often an idle stream sends a comment, so that proxies and clients keep it open.
pub const KEEP_ALIVE: Duration = Duration::from_secs(15);

/// Sends a comment, which people see and programs ignore.
pub async fn send_comment(exchange: &mut Exchange<'_>, text: &str) -> Result<(), Closed> {
    exchange.chunk(format!(": {text}\n\n").as_bytes()).await
}
