//! Serves the requests that other boards send over the peer connections (see `board_calls`).
//!
//! The sender has checked its client's permissions, so the handlers check none.

use std::rc::Rc;

use serde_json::{Value, json};

use super::board_calls::{BoardCall, RemoteError, unsupported};
use super::codec::ApiResult;
use super::monitoring::metrics;
use super::{Api, calls, overview};

/// Serves the other boards' requests for as long as `api` exists.
pub fn serve_board_calls(api: &Rc<Api>) {
    let weak_api = Rc::downgrade(api);
    api.member.board_calls().set_handler(move |body| {
        let api = weak_api.upgrade()?;
        Some(Box::pin(async move { respond(&api, &body).await }))
    });
}

async fn respond(api: &Api, body: &str) -> String {
    let result = handle(api, body).await.map_err(|error| RemoteError::from(api.explain(error)));
    serde_json::to_string(&result).expect("a JSON value can be encoded")
}

async fn handle(api: &Api, body: &str) -> ApiResult<Value> {
    match serde_json::from_str(body) {
        Ok(BoardCall::OwnStatus) => Ok(json!(overview::boards::own_report(api))),
        Ok(BoardCall::Maintenance(request)) => {
            calls::serve_relayed(api, &request, metrics::performance_samples).await
        }
        Ok(BoardCall::AnonymousClients) => {
            Ok(json!(overview::anonymous_clients::on_this_board(api).await))
        }
        Err(_) => match api.extensions.iter().find_map(|it| it.serve_board_call(api, body)) {
            Some(response) => response.await,
            // A newer version has sent the request.
            None => Err(unsupported()),
        },
    }
}
