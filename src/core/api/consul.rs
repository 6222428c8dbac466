//! `/v1`: Consul's discovery API. This file authorizes requests and sends responses. The calls
//! themselves are in `solder_service_runtime::consul`.

use futures_lite::future;
use solder_base::signal::within;
use solder_base::types::{Error, NodeId};
use solder_cluster::member::{Cluster, MemberInfo};
use solder_http::{Closed, Exchange, ResponseHead};
use solder_service_runtime::consul::{
    Body, Boxed, Consul, ConsulError, Membership, Outcome, Reply, Request, Response,
};
use solder_service_runtime::{DrainError, ServiceError, Status};

use crate::Api;
use crate::auth::Caller;
use crate::codec::text::{self, bad_request};
use crate::codec::{ApiError, Code, HandlerError, HandlerResult};
use crate::lists::{List, ListBody, ListKind};

/// Far more than the largest valid registration. The output of a check can be this long.
const BODY_BYTES_MAX: usize = 64 << 10;

/// Handles a request. `path` is what follows `/v1`.
pub(crate) async fn handle(
    api: &Api,
    caller: &Caller,
    path: &str,
    exchange: &mut Exchange<'_>,
) -> Result<(), Closed> {
    let result = serve(api, caller, path, exchange).await;
    api.consul_served.notify();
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
    let Some(services) = &api.services else {
        return Err(bad_request("services are not available on this board").into());
    };

    let body = exchange.body(BODY_BYTES_MAX).await?;
    let query = exchange.query().unwrap_or_default();
    let mut request = match Request::parse(exchange.method(), path, query, &body) {
        Err(ConsulError::WrongMethod { allowed }) => {
            return Ok(text::method_not_allowed(exchange, allowed).await?);
        }
        parsed => parsed?,
    };
    drop(body);

    let consul = Consul {
        cluster: Cluster::new(&api.member),
        membership: api,
        catalog: &api.catalog,
        services,
        cache: &api.consul,
    };
    // If the client loses a permission while it waits, `serve_until_revoked` ends the request.
    for need in consul.prepare(&mut request).await {
        // Boxed, so that a waiting query stays small.
        Box::pin(api.require(caller, need)).await?;
    }

    let reply = if request.is_blocking() {
        let responding = async { Ok(consul.respond(request).await?) };
        future::or(responding, interrupted(exchange)).await?
    } else {
        consul.respond(request).await?
    };
    Box::pin(send(api, caller, &consul, reply, exchange)).await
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
            let kind = if list.is_one_service() { ListKind::Service } else { ListKind::Catalog };
            let build = async { Ok(to_list(consul.build(list).await?).encode_rows().await) };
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

impl Membership for Api {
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

impl From<ConsulError> for ApiError {
    fn from(error: ConsulError) -> ApiError {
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
}
