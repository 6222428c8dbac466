//! Traces a call whose request has the header `Solder-Trace`. The response has the same header,
//! with the lines of the timeline as a JSON array. The body and the status are those of an untraced
//! call.

use std::future::poll_fn;
use std::pin::pin;
use std::rc::Rc;

use serde_json::json;
use solder_auth::Need;
use solder_client::internal::TRACE_HEADER;
use solder_http::{Closed, Exchange};

use super::Api;
use super::auth::Caller;
use super::calls::Endpoint;
use super::codec::status;

/// Returns whether to trace this call. A stream or a lock is never traced: it has no single
/// timeline, and would keep its trace for hours.
pub(super) fn is_requested(endpoint: &Endpoint, exchange: &Exchange<'_>) -> bool {
    exchange.header(TRACE_HEADER).is_some()
        && !endpoint.is_long_lived()
        && !exchange.wants_websocket()
}

/// Serves a call and records its timeline. If tracing is not possible, the call is still served,
/// and the header gives the reason.
pub(super) async fn serve(
    api: &Api,
    endpoint: &'static Endpoint,
    caller: &Caller,
    exchange: &mut Exchange<'_>,
) -> Result<(), Closed> {
    // The timeline names members, so it needs the permission to list them. A separate instance
    // checks that, because a successful check enables the instance's writes.
    let may_list = api.for_client(api.client_ip).require(caller, Need::Authenticated).await.is_ok();
    let trace = if may_list { api.member.start_trace().map(Rc::new) } else { None };

    // The timeline is complete only when the response starts, so the header is computed then.
    let header_trace = trace.clone();
    exchange.late_header = Some(Box::new(move |response_status| {
        let lines = match header_trace {
            Some(trace) => trace.finish(response_status == status::OK),
            None if may_list => vec!["No timeline: too many requests are being traced".to_owned()],
            None => vec!["No timeline: tracing needs a valid credential".to_owned()],
        };
        (TRACE_HEADER, json!(lines).to_string())
    }));

    // Other requests run between two polls, so the trace records only during a poll of this call.
    let mut serving = pin!(api.serve_call(endpoint, caller, exchange));
    let Some(trace) = trace else { return serving.await };
    poll_fn(|context| trace.record(|| serving.as_mut().poll(context))).await
}
