//! Serves the requests that other boards send over the peer connections (see `board_calls`).

use std::rc::Rc;

use serde_json::json;

use super::board_calls::{ANONYMOUS_CLIENTS, MAINTENANCE, STATUS, serve_topic};
use super::monitoring::metrics;
use super::{Api, calls, overview};

/// Serves the other boards' requests for as long as `api` exists.
pub fn serve_board_calls(api: &Rc<Api>) {
    serve_topic(api, STATUS, async |api, ()| Ok(json!(overview::boards::own_report(api))));
    serve_topic(api, MAINTENANCE, async |api, request: String| {
        calls::serve_relayed(api, &request, metrics::performance_samples).await
    });
    serve_topic(api, ANONYMOUS_CLIENTS, async |api, ()| {
        Ok(json!(overview::anonymous_clients::on_this_board(api).await))
    });

    for extension in &api.extensions {
        extension.serve_topics(api);
    }
    api.member.board_calls().mark_started();
}
