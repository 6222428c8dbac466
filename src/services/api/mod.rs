//! The services' part of the API.
//!
//! ```text
//!   rest        /services, /drains, /singletons and /prometheus, each in its own module
//!   self_info   /self
//!   consul      /v1, Consul's discovery API
//!   checks      the checks of an instance on any board, for the web UI
//!   status      their part of the cluster's status
//! ```

pub mod checks;
mod consul;
mod drains;
mod prometheus;
pub mod rest;
mod self_info;
mod service_description;
mod services;
pub mod singletons;
pub mod status;

use std::rc::Rc;

use solder_api::auth::Caller;
use solder_api::codec::query;
use solder_api::lists::ListKind;
use solder_api::status::StatusPart;
use solder_api::{Api, Credentials, Extension, ExtensionRoute, strip_segment};
use solder_base::signal::{Boxed, Signal};
use solder_http::{Closed, Exchange, RequestClass};
use solder_service_runtime::{Catalog, Query, ServicesHandle};

use self::status::ServicesStatus;

/// The routes that read or change the catalog.
const CATALOG_PATHS: [&str; 4] = ["/services", "/drains", "/singletons", "/prometheus"];

/// The instances of one service.
const SERVICE_LIST: ListKind = ListKind::unpaced("service");

pub struct ServiceApi {
    agent: ServicesHandle,
    catalog: Rc<Catalog>,
    consul: solder_service_runtime::consul::Cache,
    /// Raised after each request to Consul's API.
    consul_served: Rc<Signal>,
}

impl ServiceApi {
    /// The caller must run [`Catalog::follow`].
    pub fn new(
        agent: ServicesHandle,
        catalog: Rc<Catalog>,
        consul_served: Rc<Signal>,
    ) -> ServiceApi {
        ServiceApi { agent, catalog, consul: Default::default(), consul_served }
    }
}

/// Returns this board's copy of the service catalog.
pub fn catalog(api: &Api) -> &Catalog {
    &api.extension::<ServiceApi>().catalog
}

impl Extension for ServiceApi {
    fn route(&self, exchange: &Exchange<'_>) -> Option<ExtensionRoute> {
        let is_under = |segment| strip_segment(exchange.path(), segment).is_some();

        if is_under("/v1") {
            Some(consul::route(exchange))
        } else if is_under("/self") {
            let waits = query::parse_lenient(exchange.query()).first("wait").is_some();
            let class = if waits { RequestClass::LongWait } else { RequestClass::Ordinary };
            Some(ExtensionRoute::new(Credentials::Header, class))
        } else if CATALOG_PATHS.into_iter().any(is_under) {
            Some(ExtensionRoute::new(Credentials::Header, RequestClass::Ordinary))
        } else {
            None
        }
    }

    /// Each handler has its own box, so that a waiting query does not reserve the others' memory.
    fn serve<'a>(
        &'a self,
        api: &'a Api,
        caller: &'a Caller,
        exchange: &'a mut Exchange<'_>,
    ) -> Boxed<'a, Result<(), Closed>> {
        let path = exchange.path().to_owned();
        Box::pin(async move {
            if let Some(rest) = strip_segment(&path, "/v1") {
                Box::pin(consul::handle(api, caller, rest, exchange)).await
            } else if let Some(rest) = strip_segment(&path, "/self") {
                Box::pin(self_info::handle(api, caller, rest, exchange)).await
            } else {
                Box::pin(rest::handle(api, caller, &path, exchange)).await
            }
        })
    }

    fn status_part(&self) -> Option<Box<dyn StatusPart>> {
        Some(Box::<ServicesStatus>::default())
    }

    fn after_scrape<'a>(&self, api: &'a Api) -> Boxed<'a, ()> {
        Box::pin(async {
            // A board that is cut off from the cluster probes the instances that it lists.
            if !api.member.health().is_current()
                && let Err(error) = catalog(api).list(&Query::default()).await
            {
                log::debug!("cannot probe the services: {error}");
            }
        })
    }
}
