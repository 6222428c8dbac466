//! The RPC that runs a maintenance request on another member. The member that receives the RPC
//! authorizes it and sends it on as a topic. The other member runs it in `serve_relayed`.

use std::time::Duration;

use serde_json::Value;
use solder_base::signal::within;
use solder_base::types::{Error, NodeId};
use solder_client::rpc::{self, RelayAction, RelayRequest, RelayResponse};

use super::{Api, ApiError, ApiResult, Caller, HandlerError, HandlerResult, Needs, UnaryHandler};
use crate::board_calls::{self, MAINTENANCE};
use crate::codec::text::bad_request;

/// etcdctl's default timeout for a command.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(5);

impl UnaryHandler for RelayRequest {
    fn needs(&self) -> Needs {
        match self.action {
            RelayAction::Health | RelayAction::Status | RelayAction::Metrics => {
                rpc::StatusRequest {}.needs()
            }
            RelayAction::HashKv => rpc::HashKVRequest::default().needs(),
            RelayAction::Defragment => rpc::DefragmentRequest {}.needs(),
            RelayAction::MoveLeader => rpc::MoveLeaderRequest::default().needs(),
            RelayAction::None | RelayAction::Unknown(_) => Needs::manage(),
        }
    }

    async fn serve(self, api: &Api, _: &Caller) -> HandlerResult<RelayResponse> {
        if matches!(self.action, RelayAction::None | RelayAction::Unknown(_)) {
            let reason = "unknown action. Use HEALTH, STATUS, HASHKV, DEFRAGMENT, MOVE_LEADER or \
                          METRICS";
            return Err(bad_request(reason).into());
        }

        let target = NodeId(self.id);
        let timeout = match self.timeout_ms {
            0 => DEFAULT_TIMEOUT,
            timeout_ms => Duration::from_millis(timeout_ms.into()),
        };
        let request = String::from_utf8_lossy(&rpc::encode(&self)).into_owned();

        let call = board_calls::send(&api.member, target, MAINTENANCE, request, timeout);
        let json = call.await.map_err(ApiError::from)?;
        let mut response: RelayResponse =
            rpc::decode(json.to_string().as_bytes()).map_err(ApiError::unknown)?;

        // The client's next request to this member should find the new leader.
        if self.action == RelayAction::MoveLeader {
            within(api.member.call_timeouts().details, api.member.ready()).await;
        }

        response.header = Some(api.header());
        Ok(response)
    }
}

/// Runs a `RelayRequest` that another member has authorized and sent to this member.
/// `read_metrics` returns the response to `RelayAction::Metrics`.
pub(crate) async fn serve_relayed(
    api: &Api,
    request: &str,
    read_metrics: fn(&Api) -> String,
) -> ApiResult<Value> {
    let response = match run(api, rpc::decode(request.as_bytes())?, read_metrics).await {
        Ok(response) => response,
        Err(HandlerError::Api(error)) => return Err(error),
        Err(HandlerError::Closed) => return Err(ApiError::stopped()),
    };
    serde_json::from_slice(&rpc::encode(&response)).map_err(ApiError::unknown)
}

async fn run(
    api: &Api,
    request: RelayRequest,
    read_metrics: fn(&Api) -> String,
) -> HandlerResult<RelayResponse> {
    let caller = &Caller::board();
    let mut response = RelayResponse::default();

    match request.action {
        RelayAction::Health => {
            if !api.member.health().is_current() {
                return Err(Error::NoLeader.into());
            }
            // Listing the alarms is a linearizable read, so it succeeds only with a quorum.
            response.alarms = rpc::AlarmRequest::default().serve(api, caller).await?.alarms;
            response.conditions = api.member.health().conditions();
        }
        RelayAction::Status => {
            response.status = Some(rpc::StatusRequest {}.serve(api, caller).await?);
            response.conditions = api.member.health().conditions();
        }
        RelayAction::HashKv => {
            let hash = rpc::HashKVRequest { revision: request.revision };
            response.hash = Some(hash.serve(api, caller).await?);
        }
        RelayAction::Defragment => {
            rpc::DefragmentRequest {}.serve(api, caller).await?;
        }
        RelayAction::MoveLeader => {
            rpc::MoveLeaderRequest { target_id: request.target_id }.serve(api, caller).await?;
        }
        RelayAction::Metrics => response.metrics = read_metrics(api),
        RelayAction::None | RelayAction::Unknown(_) => {
            return Err(board_calls::unsupported().into());
        }
    }
    Ok(response)
}
