//! `/v1`: Consul's discovery API. This file authorizes requests and sends responses. The calls
//! themselves are in `solder_service_runtime::consul`.

use futures_lite::future;
use solder_api::auth::Caller;
use solder_api::codec::text::{self};
use solder_api::codec::{ApiError, ApiResult, Code, HandlerError, HandlerResult, query};
use solder_api::lists::{List, ListBody, ListKind};
use solder_api::{Api, Credentials, ExtensionRoute};
use solder_auth::Need;
use solder_base::signal::{Boxed, within};
use solder_base::types::{Error, NodeId};
use solder_engine::MemberInfo;
use solder_http::{Closed, Exchange, RequestClass, ResponseHead};
use solder_member::Member;
use solder_service_runtime::consul::{
    Body, Consul, ConsulError, Membership, Outcome, Reply, Request, Response,
};
use solder_service_runtime::{DrainError, ServiceError, Status};

use super::{SERVICE_LIST, ServiceApi};

/// Far more than the largest valid registration. The output of a check can be this long.
const BODY_BYTES_MAX: usize = 64 << 10;

pub(super) fn route(exchange: &Exchange<'_>) -> ExtensionRoute {
    let query = query::parse_lenient(exchange.query());
    let has_value = |name| query.first(name).is_some_and(|value| !matches!(value, "" | "0"));
    let is_blocking = has_value("index") || has_value("hash");

    // Consul accepts the parameter too. Some clients send an empty token if they have none.
    let candidates = [query.first("token").map(str::as_bytes), exchange.header("x-consul-token")];
    let token = candidates.into_iter().flatten().find(|token| !token.is_empty());

    ExtensionRoute {
        // To Consul's clients, status 401 means that the server does not use tokens.
        credentials: Credentials::HeaderOr403,
        class: if is_blocking { RequestClass::LongWait } else { RequestClass::Ordinary },
        token: token.map(<[u8]>::to_vec),
        // The ID of an instance or a check may contain `//` or `..`.
        is_verbatim: true,
        has_json_errors: false,
    }
}

/// Handles a request. `path` is what follows `/v1`.
pub(crate) async fn handle(
    api: &Api,
    caller: &Caller,
    path: &str,
    exchange: &mut Exchange<'_>,
) -> Result<(), Closed> {
    let result = serve(api, caller, path, exchange).await;
    api.extension::<ServiceApi>().consul_served.notify();
    Box::pin(text::send_if_error(api, result, exchange)).await
}

async fn serve(
    api: &Api,
    caller: &Caller,
    path: &str,
    exchange: &mut Exchange<'_>,
) -> HandlerResult {
    if api.member.rejects_clients() {
        return Err(Error::IsLearner.into());
    }

    let body = exchange.body(BODY_BYTES_MAX).await?;
    let query = exchange.query().unwrap_or_default();
    let mut request = match Request::parse(exchange.method(), path, query, &body) {
        Err(ConsulError::WrongMethod { allowed }) => {
            return Ok(text::method_not_allowed(exchange, allowed).await?);
        }
        parsed => parsed.map_err(to_api_error)?,
    };
    drop(body);

    let ServiceApi { agent, catalog, consul: cache, .. } = api.extension();
    let consul = Consul {
        cluster: catalog.cluster().clone(),
        membership: &Members { member: &api.member },
        catalog,
        services: agent,
        cache,
    };
    // Boxed, so that a waiting query stays small.
    Box::pin(authorize(api, caller, consul.prepare(&mut request).await)).await?;

    let reply = if request.is_blocking() {
        let responding = async { Ok(consul.respond(request).await.map_err(to_api_error)?) };
        future::or(responding, interrupted(exchange)).await?
    } else {
        consul.respond(request).await.map_err(to_api_error)?
    };
    Box::pin(send(api, caller, &consul, reply, exchange)).await
}

async fn authorize(api: &Api, caller: &Caller, needs: Vec<Need>) -> ApiResult {
    let is_change = needs.contains(&Need::Mutate);
    for need in needs {
        api.require(caller, need).await?;
    }

    if is_change {
        api.begin_board_change(caller).await;
    }
    Ok(())
}

/// Fails when the client disconnects or the server stops.
async fn interrupted(exchange: &mut Exchange<'_>) -> HandlerResult<Reply> {
    exchange.closed().await;
    Err(if exchange.is_stopping() { ApiError::stopped().into() } else { HandlerError::Closed })
}

async fn send(
    api: &Api,
    caller: &Caller,
    consul: &Consul<'_>,
    reply: Reply,
    exchange: &mut Exchange<'_>,
) -> HandlerResult {
    match reply {
        Reply::Ready(response) => Ok(to_list(response).send(exchange).await?),
        Reply::Deferred(list) => {
            let kind = if list.is_one_service() { SERVICE_LIST } else { ListKind::CATALOG };
            let build = async {
                let response = consul.build(list).await.map_err(to_api_error)?;
                Ok(to_list(response).encode_rows().await)
            };
            api.send_list(kind, caller, exchange, build).await
        }
    }
}

fn to_list(response: Response) -> List {
    let code = match response.outcome {
        Outcome::Success | Outcome::Health(Status::Passing) => Code::Ok,
        Outcome::Health(Status::Warning) => Code::ResourceExhausted,
        Outcome::Health(Status::Critical) => Code::Unavailable,
        Outcome::NotFound => Code::NotFound,
    };
    let mut headers = vec![text::NO_SNIFF];
    headers.extend(response.headers.iter().map(|(name, value)| (*name, value.as_str())));
    let head = ResponseHead {
        status: code.status(),
        content_type: response.content_type,
        headers: &headers,
    };

    let body = match response.body {
        Body::Complete(bytes) => ListBody::Encoded(bytes.into()),
        Body::Streamed(rows) => ListBody::Rows(rows),
    };
    List::new(head, body)
}

struct Members<'a> {
    member: &'a Member,
}

impl Membership for Members<'_> {
    fn leader(&self) -> Option<NodeId> {
        self.member.maintenance().status().leader
    }

    fn members(&self) -> Boxed<'_, Result<Vec<MemberInfo>, Error>> {
        let linearizable = false;
        Box::pin(self.member.membership().list(linearizable))
    }

    fn offline(&self) -> Boxed<'_, Vec<NodeId>> {
        Box::pin(async {
            let report =
                within(self.member.call_timeouts().details, self.member.membership().contacts())
                    .await;
            let roles = report.and_then(Result::ok).unwrap_or_default();
            self.member.health().unreachable_members(&roles)
        })
    }
}

fn to_api_error(error: ConsulError) -> ApiError {
    let code = match error {
        ConsulError::Cluster(error) => return error.into(),
        ConsulError::Drain(DrainError::Cluster(error)) => return ApiError::from_write(error),

        ConsulError::UnknownPath
        | ConsulError::UnknownInstance { .. }
        | ConsulError::UnknownCheck { .. }
        | ConsulError::Drain(DrainError::UnknownInstance { .. })
        | ConsulError::Service(
            ServiceError::NotFound { .. } | ServiceError::CheckNotFound { .. },
        ) => Code::NotFound,
        ConsulError::Unsupported { .. } => Code::Unimplemented,
        ConsulError::Service(ServiceError::Stopping) => Code::Unavailable,
        ConsulError::UnknownDatacenter { .. } | ConsulError::Service(ServiceError::Save(_)) => {
            Code::Internal
        }
        _ => Code::InvalidArgument,
    };
    ApiError::new(code, error.to_string())
}
