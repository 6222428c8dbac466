//! `/services`: lists which services run on which boards, and registers services on this board.
//!
//! - `GET /services` and `GET /services/web` list the instances that this board knows, even without
//!   a leader. An instance is one service on one board.
//! - `PUT /services/web` with `port=8080&check=/health`, or the same as JSON, registers the service
//!   on this board.
//! - `DELETE /services/web` removes the service. With `?temporary`, it removes only a temporary
//!   service, which is a service that is not saved across restarts.
//! - `PUT /services/web/pass`, and `PUT /services/web/fail` with a reason, report the service's
//!   health.

use solder_base::types::{Error, KeyRange};
use solder_edge::services::{SERVICES_PREFIX, ServiceError, ServiceRequest, key, validate_name};
use solder_node::auth::Need;

use crate::api::Api;
use crate::api::auth::Caller;
use crate::api::codec::text::{self, bad_request, text_head};
use crate::api::codec::{ApiResult, HandlerResult, query, status};
use crate::api::rest::service_description::parse_description;
use crate::http::{Closed, Exchange};

const ALLOW: &str = "GET, HEAD, PUT, POST, DELETE";

/// What a request does to a service of this board.
#[derive(Clone, Copy)]
enum Operation {
    Register,
    Remove,
    Pass,
    Fail,
}

impl Operation {
    fn parse_request(self, query: Option<&str>, body: &str) -> ApiResult<ServiceRequest> {
        match self {
            Operation::Register => {
                let description = parse_description(query, body).map_err(bad_request)?;
                Ok(ServiceRequest::Add(description))
            }
            Operation::Remove => {
                let query = query::parse_strict(query, &["temporary"])?;
                if query.flag("temporary")? {
                    Ok(ServiceRequest::RemoveTemporary)
                } else {
                    Ok(ServiceRequest::Remove)
                }
            }
            Operation::Pass => {
                query::parse_strict(query, &[])?;
                Ok(ServiceRequest::Heartbeat)
            }
            Operation::Fail => {
                query::parse_strict(query, &[])?;
                Ok(ServiceRequest::Fail(body.trim().to_owned()))
            }
        }
    }

    /// Describes the service after the operation, as in "web is registered on kitchen".
    fn confirmation(self) -> &'static str {
        match self {
            Operation::Register => "is registered",
            Operation::Remove => "is no longer registered",
            Operation::Pass => "is healthy",
            Operation::Fail => "is unhealthy",
        }
    }
}

/// Handles a request. `path` is what follows `/services`.
pub(crate) async fn handle(
    api: &Api,
    caller: &Caller,
    path: &str,
    exchange: &mut Exchange<'_>,
) -> Result<(), Closed> {
    if api.member.rejects_clients() {
        return text::send_if_error(api, Err(Error::IsLearner.into()), exchange).await;
    }

    let parts: Vec<&str> = path.split('/').filter(|part| !part.is_empty()).collect();
    let result = match (exchange.method(), &parts[..]) {
        ("GET" | "HEAD", []) => list(api, caller, None, exchange).await,
        ("GET" | "HEAD", [name]) => list(api, caller, Some(name), exchange).await,
        ("PUT" | "POST", [name]) => change(api, caller, name, Operation::Register, exchange).await,
        ("DELETE", [name]) => change(api, caller, name, Operation::Remove, exchange).await,
        ("PUT" | "POST", [name, "pass"]) => {
            change(api, caller, name, Operation::Pass, exchange).await
        }
        ("PUT" | "POST", [name, "fail"]) => {
            change(api, caller, name, Operation::Fail, exchange).await
        }
        (_, [] | [_] | [_, "pass" | "fail"]) => {
            return text::method_not_allowed(exchange, ALLOW).await;
        }
        _ => return text::not_found(exchange).await,
    };
    text::send_if_error(api, result, exchange).await
}

/// Sends the instances of the service `name`, or of all services.
async fn list(
    api: &Api,
    caller: &Caller,
    name: Option<&str>,
    exchange: &mut Exchange<'_>,
) -> HandlerResult {
    let name = name.map(validate_name).transpose().map_err(bad_request)?;
    let prefix = match &name {
        Some(name) => format!("{SERVICES_PREFIX}{name}/"),
        None => SERVICES_PREFIX.to_owned(),
    };
    api.require(caller, Need::Read(KeyRange::prefix(prefix.as_bytes()))).await?;

    let services = api.catalogue.list(prefix.as_bytes()).await?;
    let json = match &name {
        None => serde_json::to_vec(&services),
        Some(name) => {
            let Some(instances) = services.get(&**name) else {
                let text = format!("no board serves {name}\n");
                return Ok(exchange.reply(text_head(status::NOT_FOUND), text.as_bytes()).await?);
            };
            serde_json::to_vec(instances)
        }
    };

    let mut body = json.expect("instances can be serialized");
    body.push(b'\n');
    Ok(exchange.reply(text::json_head(&[text::NO_SNIFF]), &body).await?)
}

/// Applies `operation` to this board's service `name`, and responds with one line of text.
async fn change(
    api: &Api,
    caller: &Caller,
    name: &str,
    operation: Operation,
    exchange: &mut Exchange<'_>,
) -> HandlerResult {
    let name = validate_name(name).map_err(bad_request)?;
    let board = api.member.name();
    api.require(caller, Need::Write(KeyRange::single(key(&name, &board)))).await?;

    let body = exchange.body(api.options.request_bytes_max).await?;
    let body = String::from_utf8(body).map_err(|_| bad_request("the body is not UTF-8 text"))?;
    let request = operation.parse_request(exchange.query(), &body)?;

    let Some(services) = &api.services else {
        return Err(bad_request("services are not available on this board").into());
    };
    let (status, text) = match services.send(&name, request).await {
        Ok(()) => (status::OK, format!("{name} {} on {board}\n", operation.confirmation())),
        Err(error @ ServiceError::NotFound { .. }) => (status::NOT_FOUND, format!("{error}\n")),
        Err(error) => return Err(bad_request(error).into()),
    };
    Ok(exchange.reply(text_head(status), text.as_bytes()).await?)
}
