//! Traces a call whose request has the header `Solder-Trace`. The response has the same header,
//! with the lines of the timeline as a JSON array. The body and the status are those of an untraced
//! call.

use std::future::poll_fn;
use std::pin::pin;
use std::rc::Rc;

use serde_json::json;
use solder_client::client::TRACE_HEADER;
use solder_node::auth::Need;

use super::Api;
use super::auth::Caller;
use super::calls::Endpoint;
use crate::http::{Closed, Exchange};

/// A stream or a lock has no single timeline, and would keep its trace for hours.
pub(super) fn is_requested(endpoint: &Endpoint, exchange: &Exchange<'_>) -> bool {
    exchange.header(TRACE_HEADER).is_some()
        && !endpoint.is_long_lived()
        && !exchange.wants_websocket()
}

pub(super) async fn serve(
    api: &Api,
    endpoint: &'static Endpoint,
    caller: &Caller,
    exchange: &mut Exchange<'_>,
) -> Result<(), Closed> {
    // The timeline names members, so it needs the permission to list them. A separate instance
    // checks that, because a successful check enables the instance's writes.
    let may_list = api.for_client(api.client_ip).require(caller, Need::Authenticated).await.is_ok();
    let why = if may_list {
        "too many requests are being traced"
    } else {
        "tracing needs a valid credential"
    };
    let trace = may_list.then(|| api.member.start_trace()).flatten().map(Rc::new);
    let ended = trace.clone();
    let lines =
        move |is_ok| ended.map_or(vec![format!("No timeline: {why}")], |trace| trace.finish(is_ok));
    exchange.late_header =
        Some(Box::new(|code| (TRACE_HEADER, json!(lines(code == 200)).to_string())));
    let mut serving = pin!(api.serve_call(endpoint, caller, exchange));
    let Some(trace) = trace else { return serving.await };
    poll_fn(|context| trace.record(|| serving.as_mut().poll(context))).await
}
