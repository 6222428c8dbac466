//! The RPC that runs a maintenance request on another member. The member that receives the RPC
//! authorizes it and sends it on as a `BoardCall`. The other member runs it in `serve_relayed`.

use std::time::Duration;

use serde_json::Value;
use solder_base::signal::within;
use solder_base::types::{Error, NodeId};
use solder_client::rpc::conditions::{ALARM_CORRUPT, ALARM_NOSPACE};
use solder_client::rpc::{self, RelayAction, RelayRequest, RelayResponse, v3_6};
use solder_raft_store::replica::BoardCallError;

use super::{
    Api, ApiError, ApiResult, Caller, Code, HandlerError, HandlerResult, Needs, UnaryHandler,
};
use crate::board_calls::{self, BoardCall, CallFailure};
use crate::codec::text::bad_request;

/// etcdctl's default timeout for a command.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(5);

/// How long to wait for this member to learn of a leadership transfer that has succeeded.
const NEW_LEADER_TIMEOUT: Duration = Duration::from_secs(1);

impl UnaryHandler for RelayRequest {
    fn needs(&self) -> Needs {
        match self.action {
            RelayAction::Health | RelayAction::Status | RelayAction::Metrics => {
                v3_6::StatusRequest {}.needs()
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
        let call = BoardCall::Maintenance(String::from_utf8_lossy(&rpc::encode(&self)).into());

        let mut response = match board_calls::send(&api.member, target, &call, timeout).await {
            Ok(json) => rpc::decode(json.to_string().as_bytes()).map_err(ApiError::unknown)?,
            Err(failure) if failure.is_unsupported() && self.action == RelayAction::Health => {
                health_of_older_member(api, target, timeout).await?
            }
            Err(failure) => return Err(ApiError::from(failure).into()),
        };

        // The client's next request to this member should find the new leader.
        if self.action == RelayAction::MoveLeader {
            within(NEW_LEADER_TIMEOUT, api.member.ready()).await;
        }

        response.header = Some(api.header());
        Ok(response)
    }
}

/// Judges a member by its conditions, because its version cannot run a check for another member.
async fn health_of_older_member(
    api: &Api,
    target: NodeId,
    timeout: Duration,
) -> ApiResult<RelayResponse> {
    let conditions = match within(timeout, api.member.board_calls().conditions(target)).await {
        Some(conditions) => conditions.ok_or_else(board_calls::unsupported)?,
        None => return Err(CallFailure::from(BoardCallError::Timeout).into()),
    };

    let target_id = target.to_string();
    let problem = conditions.iter().find(|condition| {
        let is_alarm = condition.is(ALARM_NOSPACE) || condition.is(ALARM_CORRUPT);
        let is_stale = condition.makes_stale() && condition.member == target_id;
        condition.blocks_writes() || is_alarm || is_stale
    });
    if let Some(problem) = problem {
        return Err(ApiError::new(Code::Unavailable, problem.to_string()));
    }

    let mut response = RelayResponse::default();
    response.conditions = conditions;
    Ok(response)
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
    let caller = &Caller::Trusted;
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
            // Decoding drops the fields that etcd 3.6 has added.
            let status = v3_6::StatusRequest {}.serve(api, caller).await?;
            response.status = Some(rpc::decode(&rpc::encode(&status)).map_err(ApiError::unknown)?);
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
