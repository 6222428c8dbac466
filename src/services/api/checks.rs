//! Fetches an instance's checks from its board. The key of an instance with one check has only the
//! overall health, so no other board knows the kind of that check.

use solder_api::Api;
use solder_api::auth::Caller;
use solder_api::codec::{ApiError, ApiResult, Code};
use solder_auth::Need;
use solder_base::types::KeyRange;
use solder_member::Member;
use solder_service_runtime::{CheckState, InstanceId, ServicesHandle};

/// The request is `[SERVICE, ID]`, and the response is a list of [`CheckState`].
const TOPIC: &str = "service-checks";

pub(crate) fn serve(member: &Member, agent: ServicesHandle) {
    member.board_calls().serve_topic(TOPIC, move |(service, id)| {
        let agent = agent.clone();
        async move { Some(agent.checks(InstanceId { service, id }).await) }
    });
}

/// The list is empty if no member has registered the instance, because a client wrote its key.
pub async fn fetch(
    api: &Api,
    caller: &Caller,
    board: &str,
    id: &InstanceId,
) -> ApiResult<Vec<CheckState>> {
    api.require(caller, Need::Read(KeyRange::single(id.key(board)))).await?;

    let linearizable = false;
    let members = api.member.membership().list(linearizable).await?;
    let Some(owner) = members.iter().find(|member| member.name == board) else {
        return Ok(Vec::new());
    };

    let timeout = api.member.call_timeouts().query;
    let call = api.member.board_calls().call_topic(owner.id, TOPIC, [&id.service, &id.id], timeout);
    call.await.map_err(|error| {
        ApiError::new(Code::Unavailable, format!("cannot get the checks from {board}: {error}"))
    })
}
