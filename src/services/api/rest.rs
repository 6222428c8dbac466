//! Selects the handler for the routes that read or change the service catalog: `/services`,
//! `/drains`, `/singletons` and `/prometheus`.

use solder_api::Api;
use solder_api::auth::Caller;
use solder_api::codec::text;
use solder_base::types::Error;
use solder_http::{Closed, Exchange};

use super::drains::{self, DrainAction};
use super::services::{self, Operation};
use super::{prometheus, singletons};

/// What a method and a path ask for. The strings are segments of the path.
enum CatalogRequest<'p> {
    ListServices(Option<&'p str>),
    ChangeService(&'p str, Operation),
    DrainService(&'p str, DrainAction),
    DrainBoard(&'p str, DrainAction),
    ListDrains,
    ListSingletons,
    ServiceTargets(Option<&'p str>),
    BoardTargets,
}

impl<'p> CatalogRequest<'p> {
    fn parse(method: &str, path: &'p str) -> Option<Self> {
        let segments: Vec<&str> = path.split('/').filter(|segment| !segment.is_empty()).collect();
        let method = match method {
            "HEAD" => "GET",
            "POST" => "PUT",
            other => other,
        };

        let request = match (method, &segments[..]) {
            ("GET", ["services"]) => Self::ListServices(None),
            ("GET", ["services", name]) => Self::ListServices(Some(name)),
            ("PUT", ["services", name]) => Self::ChangeService(name, Operation::Register),
            ("DELETE", ["services", name]) => Self::ChangeService(name, Operation::Remove),
            ("PUT", ["services", name, "pass"]) => Self::ChangeService(name, Operation::Pass),
            ("PUT", ["services", name, "fail"]) => Self::ChangeService(name, Operation::Fail),
            ("PUT", ["services", name, "drain"]) => Self::DrainService(name, DrainAction::Start),
            ("PUT", ["services", name, "undrain"]) => Self::DrainService(name, DrainAction::End),
            ("GET", ["drains"]) => Self::ListDrains,
            ("PUT", ["drains", board]) => Self::DrainBoard(board, DrainAction::Start),
            ("DELETE", ["drains", board]) => Self::DrainBoard(board, DrainAction::End),
            ("GET", ["singletons"]) => Self::ListSingletons,
            ("GET", ["prometheus", "services"]) => Self::ServiceTargets(None),
            ("GET", ["prometheus", "services", name]) => Self::ServiceTargets(Some(name)),
            ("GET", ["prometheus", "boards"]) => Self::BoardTargets,
            _ => return None,
        };
        Some(request)
    }
}

/// Handles a request. `path` is the whole path.
pub async fn handle(
    api: &Api,
    caller: &Caller,
    path: &str,
    exchange: &mut Exchange<'_>,
) -> Result<(), Closed> {
    if api.member.rejects_clients() {
        return text::send_if_error(api, Err(Error::IsLearner.into()), exchange).await;
    }
    let Some(request) = CatalogRequest::parse(exchange.method(), path) else {
        return reject(path, exchange).await;
    };

    let result = match request {
        CatalogRequest::ListServices(name) => services::list(api, caller, name, exchange).await,
        CatalogRequest::ChangeService(name, operation) => {
            services::change(api, caller, name, operation, exchange).await
        }
        CatalogRequest::DrainService(name, action) => {
            drains::change_service(api, caller, name, action, exchange).await
        }
        CatalogRequest::DrainBoard(board, action) => {
            drains::change_board(api, caller, board, action, exchange).await
        }
        CatalogRequest::ListDrains => drains::list(api, caller, exchange).await,
        CatalogRequest::ListSingletons => singletons::list(api, caller, exchange).await,
        CatalogRequest::ServiceTargets(name) => {
            prometheus::list_services(api, caller, name, exchange).await
        }
        CatalogRequest::BoardTargets => prometheus::list_boards(api, caller, exchange).await,
    };
    text::send_if_error(api, result, exchange).await
}

/// Responds with status 405 if `path` supports other methods, and otherwise with 404.
async fn reject(path: &str, exchange: &mut Exchange<'_>) -> Result<(), Closed> {
    let mut allowed = vec!["GET", "HEAD", "PUT", "POST", "DELETE"];
    allowed.retain(|method| CatalogRequest::parse(method, path).is_some());

    if allowed.is_empty() {
        text::not_found(exchange).await
    } else {
        text::method_not_allowed(exchange, &allowed.join(", ")).await
    }
}
