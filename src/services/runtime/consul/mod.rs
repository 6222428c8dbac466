//! Consul's discovery API, as a view of the service catalog. It stores no data.
//!
//! Consul calls a board a *node*, the local board the *agent*, and a drain *maintenance*.
//!
//! ```text
//!   request --+-- status     the leader and the members
//!             +-- blocking   waits until a `view` of the catalog changes
//!             +-- agent      this board's instances
//!             '-- change     registration, check results and maintenance
//!
//!   input: parameters, registration, filter
//!   output: nodes, model, checks, output
//! ```
//!
//! The server parses a [`Request`], checks the permissions from [`Consul::prepare`], calls
//! [`Consul::respond`] and sends the [`Response`]. For a long list, it calls [`Consul::build`] in
//! between.

mod agent;
mod blocking;
mod change;
mod checks;
mod error;
mod filter;
mod model;
mod nodes;
mod output;
mod parameters;
mod registration;
mod request;
mod status;
mod view;

use std::rc::Rc;

use solder_auth::Need;
use solder_base::signal::Boxed;
use solder_base::types::KeyRange;
use solder_member::Cluster;

use self::agent::AgentQuery;
pub use self::blocking::Cache;
pub use self::error::ConsulError;
pub use self::filter::{Filter, FilterError};
pub use self::output::{Body, Outcome, Response};
use self::parameters::{Parameters, Selection};
pub use self::registration::{FileError, FileService, parse_file};
use self::request::Call;
pub use self::request::Request;
pub use self::status::Membership;
use self::view::CatalogQuery;
use crate::{Catalog, SERVICES_PREFIX, ServicesHandle};

/// A cluster is one datacenter, with Consul's default name.
const DATACENTER: &str = "dc1";

/// The parts of this board that a request uses.
pub struct Consul<'a> {
    pub cluster: Cluster,
    pub membership: &'a dyn Membership,
    pub catalog: &'a Catalog,
    pub services: &'a ServicesHandle,
    pub cache: &'a Cache,
}

pub enum Reply {
    Ready(Response),
    Deferred(DeferredList),
}

/// A response that may be large. It holds no instances yet, so that the server can wait for memory,
/// and build one response for many clients.
pub struct DeferredList(ListQuery);

enum ListQuery {
    Catalog(CatalogQuery, Rc<Selection>),
    Agent(AgentQuery, Box<Parameters>),
}

impl DeferredList {
    pub fn is_one_service(&self) -> bool {
        match &self.0 {
            ListQuery::Catalog(query, _) => query.service().is_some(),
            ListQuery::Agent(query, _) => matches!(query, AgentQuery::ServiceHealth(_)),
        }
    }
}

impl Consul<'_> {
    /// Finds the instance that `request` is about, and returns the permissions that the client
    /// needs. They are the same as for `/services`.
    pub fn prepare<'a>(&'a self, request: &'a mut Request) -> Boxed<'a, Vec<Need>> {
        Box::pin(async move {
            request.target = match &request.call {
                Call::Agent(AgentQuery::Instance(id) | AgentQuery::InstanceHealth(id)) => {
                    self.services.find(id).await
                }
                Call::Change(change) => self.find_target(change).await,
                _ => None,
            };

            let target = request.target.as_ref();
            match &request.call {
                Call::Status(_) => vec![Need::Authenticated],
                Call::Catalog(query) => vec![Need::Read(service_keys(query.service()))],
                Call::Agent(query) => vec![query.need(target)],
                Call::Change(change) => change.needs(target, &self.cluster.name()),
            }
        })
    }

    /// Executes a request that has been prepared and authorized.
    pub fn respond(&self, request: Request) -> Boxed<'_, Result<Reply, ConsulError>> {
        let Request { call, parameters, target } = request;

        match call {
            Call::Status(query) => ready(Box::pin(self.query_status(query))),
            Call::Catalog(query) => Box::pin(self.query_catalog(query, parameters)),
            Call::Agent(query @ (AgentQuery::Instance(_) | AgentQuery::InstanceHealth(_))) => {
                ready(Box::pin(self.query_agent(query, target, parameters)))
            }
            Call::Agent(query) => {
                let list = DeferredList(ListQuery::Agent(query, Box::new(parameters)));
                Box::pin(async { Ok(Reply::Deferred(list)) })
            }
            Call::Change(change) => ready(Box::pin(self.apply(change, target))),
        }
    }

    /// Reads the current result of a list.
    pub fn build(&self, list: DeferredList) -> Boxed<'_, Result<Response, ConsulError>> {
        match list.0 {
            ListQuery::Catalog(query, selection) => Box::pin(self.read_catalog(query, selection)),
            ListQuery::Agent(query, parameters) => {
                Box::pin(self.query_agent(query, None, *parameters))
            }
        }
    }
}

fn ready(
    response: Boxed<'_, Result<Response, ConsulError>>,
) -> Boxed<'_, Result<Reply, ConsulError>> {
    Box::pin(async { response.await.map(Reply::Ready) })
}

/// Returns the keys of one service, or of all services.
fn service_keys(service: Option<&str>) -> KeyRange {
    match service {
        Some(service) => KeyRange::prefix(format!("{SERVICES_PREFIX}{service}/").as_bytes()),
        None => KeyRange::prefix(SERVICES_PREFIX.as_bytes()),
    }
}
