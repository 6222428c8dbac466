//! `/services`: lists which services run on which boards, and registers services on this board.
//!
//! - `GET /services` and `GET /services/web` list the instances that this board knows, even without
//!   a leader. `?tag=` and `?healthy` filter them.
//! - `PUT /services/web` with `port=8080&check=/health`, or the same as JSON, registers an instance
//!   on this board.
//! - `DELETE /services/web` removes the instance. With `?temporary`, it removes only a temporary
//!   instance, which is an instance that is not saved across restarts. If that request names its
//!   *registrant* in a header, the registration must have named the same.
//! - `PUT /services/web/pass`, and `PUT /services/web/fail` with a reason, report its health.
//!
//! `?id=` selects one of several instances on this board. The ID defaults to the service's name.

use solder_api::Api;
use solder_api::auth::Caller;
use solder_api::codec::text::{bad_request, missing, read_text, send_line};
use solder_api::codec::{ApiResult, HandlerResult, query};
use solder_api::lists::{List, ListKind};
use solder_auth::Need;
use solder_base::types::KeyRange;
use solder_client::internal::REGISTRANT_HEADER;
use solder_http::Exchange;
use solder_service_runtime::views::{SHORT_LIST_INSTANCES_MAX, listing};
use solder_service_runtime::{
    InstanceId, Query, SERVICES_PREFIX, ServiceError, ServiceRequest, UNCHANGED_MARKER, key,
    validate_name,
};

use super::service_description::parse_description;
use super::{SERVICE_LIST, ServiceApi, catalog};

/// As in Consul's API. A list of short tags takes many times its size while it is parsed.
const DEFINITION_BYTES_MAX: usize = 64 << 10;

/// Enough for a UUID. The rest of a longer header is ignored.
const REGISTRANT_CHARS_MAX: usize = 64;

/// What a request does to an instance on this board.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Operation {
    Register,
    Remove,
    Pass,
    Fail,
}

impl Operation {
    /// Returns the instance's ID, if the request determines it, and the request for the agent.
    fn parse(
        self,
        name: &str,
        exchange: &Exchange<'_>,
        body: &str,
    ) -> ApiResult<(Option<String>, ServiceRequest)> {
        let query = exchange.query();
        let header = exchange.header(REGISTRANT_HEADER).unwrap_or_default();
        let registrant =
            String::from_utf8_lossy(header).chars().take(REGISTRANT_CHARS_MAX).collect();

        let (query, request) = match self {
            Operation::Register => {
                let mut definition = parse_description(name, query, body).map_err(bad_request)?;
                if definition.temporary {
                    definition.registrant = registrant;
                }
                let id = definition.instance_id().map_err(bad_request)?.id;
                return Ok((Some(id), ServiceRequest::Add(Box::new(definition))));
            }
            Operation::Remove => {
                let query = query::parse_strict(query, &["id", "temporary"])?;
                if query.flag("temporary")? {
                    (query, ServiceRequest::RemoveTemporary { registrant })
                } else {
                    (query, ServiceRequest::Remove)
                }
            }
            Operation::Pass => (query::parse_strict(query, &["id"])?, ServiceRequest::Heartbeat),
            Operation::Fail => {
                let reason = body.trim().to_owned();
                (query::parse_strict(query, &["id"])?, ServiceRequest::Fail(reason))
            }
        };
        Ok((query.first("id").map(str::to_owned), request))
    }

    /// Describes the instance after the operation, as in "web is registered on kitchen".
    fn confirmation(self) -> &'static str {
        match self {
            Operation::Register => "is registered",
            Operation::Remove => "is no longer registered",
            Operation::Pass => "is healthy",
            Operation::Fail => "is unhealthy",
        }
    }
}

/// Sends the instances of the service `name`, or of all services.
pub(super) async fn list(
    api: &Api,
    caller: &Caller,
    name: Option<&str>,
    exchange: &mut Exchange<'_>,
) -> HandlerResult {
    // Clients may add any parameter, for example to bypass a cache.
    let parameters = query::parse(exchange.query())?;
    let query = Query {
        service: authorize_read(api, caller, name).await?,
        tags: parameters.all("tag").map(str::to_owned).collect(),
        usable_only: parameters.flag("healthy")?,
        ..Query::default()
    };
    send_instances(api, caller, &query, exchange, build_list(api, &query)).await
}

async fn build_list(api: &Api, query: &Query) -> ApiResult<List> {
    let entries = catalog(api).list(query).await?.entries;

    let json = match &query.service {
        None => listing::all_services(&entries),
        Some(name) if entries.is_empty() && !is_known(api, name).await? => {
            return Err(missing(format!("no board serves {name}")));
        }
        Some(_) => listing::one_service(&entries),
    };
    Ok(List::json_line(json))
}

/// Responds with `build`, which lists the result of `query`. A service with few instances is sent
/// immediately.
pub(super) async fn send_instances(
    api: &Api,
    caller: &Caller,
    query: &Query,
    exchange: &mut Exchange<'_>,
    build: impl Future<Output = ApiResult<List>>,
) -> HandlerResult {
    if query.service.is_none() {
        return api.send_list(ListKind::CATALOG, caller, exchange, build).await;
    }

    let count = catalog(api).list(query).await?.entries.len();
    if count > SHORT_LIST_INSTANCES_MAX {
        return api.send_list(SERVICE_LIST, caller, exchange, build).await;
    }
    Ok(build.await?.send(exchange).await?)
}

async fn is_known(api: &Api, service: &str) -> ApiResult<bool> {
    let query = Query { service: Some(service.to_owned()), ..Query::default() };
    Ok(!catalog(api).list(&query).await?.entries.is_empty())
}

/// Applies `operation` to an instance on this board, and responds with one line of text. Any
/// further line is a warning.
pub(super) async fn change(
    api: &Api,
    caller: &Caller,
    name: &str,
    operation: Operation,
    exchange: &mut Exchange<'_>,
) -> HandlerResult {
    let service = validate_name(name).map_err(bad_request)?;
    let board = api.member.name();
    authorize_write(api, caller, &service, &board).await?;

    let bytes_max = match operation {
        Operation::Register => DEFINITION_BYTES_MAX.min(api.options.request_bytes_max),
        _ => api.options.request_bytes_max,
    };
    let body = read_text(exchange, bytes_max).await?;
    let (given_id, request) = operation.parse(name, exchange, &body)?;
    let id = InstanceId::new(&service, given_id.as_deref().unwrap_or(&service)).id;

    let agent = &api.extension::<ServiceApi>().agent;

    // The agent selects by ID alone, and the ID may belong to an instance of another service.
    if let Some(existing) = agent.find(&id).await
        && existing.service != service
    {
        if given_id.is_some() && operation != Operation::Register {
            return Err(missing(format!("{board} has no instance {id} of {service}")).into());
        }
        authorize_write(api, caller, &existing.service, &board).await?;
    }

    api.begin_board_change(caller).await;

    let mut response = format!("{id} {} on {board}", operation.confirmation());
    let previous =
        if operation == Operation::Register { agent.definition(&id).await } else { None };
    if let ServiceRequest::Add(replacement) = &request
        && let Some(previous) = &previous
    {
        // The values are left out, because the client may lack the permission to read them.
        let dropped = previous.settings_dropped_by(replacement).join(", ");
        if !dropped.is_empty() {
            response += &format!(
                "\nWarning: replacing {id} has dropped these settings: {dropped}. To keep them, \
                 add it again with all its settings"
            );
        }
    }

    if let ServiceRequest::Add(definition) = &request
        && let Some(warning) = definition.txt_warning()
    {
        response += &format!("\nWarning: {warning}");
    }

    agent.send(&id, request).await.map_err(|error| match error {
        ServiceError::NotFound { .. } | ServiceError::Replaced { .. } => missing(error),
        _ => bad_request(error),
    })?;
    if previous.is_some() && previous == agent.definition(&id).await {
        response = format!("{id} {} on {board}{UNCHANGED_MARKER}", operation.confirmation());
    }
    send_line(exchange, response).await
}

/// Checks that the client may read the service `name`, or all services. Returns the name in the
/// form that the catalog uses.
pub(super) async fn authorize_read(
    api: &Api,
    caller: &Caller,
    name: Option<&str>,
) -> ApiResult<Option<String>> {
    let service = name.map(validate_name).transpose().map_err(bad_request)?;
    let prefix = match &service {
        Some(service) => format!("{SERVICES_PREFIX}{service}/"),
        None => SERVICES_PREFIX.to_owned(),
    };

    api.require(caller, Need::Read(KeyRange::prefix(prefix.as_bytes()))).await?;
    Ok(service)
}

/// Checks that the client may change the instances of `service` on `board`.
pub(super) async fn authorize_write(
    api: &Api,
    caller: &Caller,
    service: &str,
    board: &str,
) -> ApiResult {
    api.require(caller, Need::Write(KeyRange::single(key(service, board)))).await
}
