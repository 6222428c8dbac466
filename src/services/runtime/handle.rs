//! The request channel through which the rest of the process controls this board's services.
//!
//! A `ServicesHandle` queues a request and waits for the result. The task in `agent` takes the
//! requests from `ServiceRequests`, and handles them one at a time.

use std::net::SocketAddr;
use std::slice;
use std::sync::Arc;
use std::time::Duration;

use smol::channel::{Receiver, Sender, bounded};
use solder_base::signal::within;

use super::probe::{ForbiddenHost, resolve};
use super::{
    CatalogBudget, CheckDefinition, CheckState, Definition, DefinitionError, Instance, InstanceId,
    Probe, Service, ServiceSettings, ServicesFileError, Status,
};

/// How long a registration waits for the host names in its checks.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a hanging disk may delay a stop.
const STOP_TIMEOUT: Duration = Duration::from_secs(2);

/// The capacity of the request queue. Each client waits for its response, so it has at most one
/// request queued.
const REQUESTS_MAX: usize = 64;

/// A client's request about one of this board's services.
#[derive(Clone, Debug)]
pub enum ServiceRequest {
    /// Adds an instance, or replaces the instance with the same ID.
    Add(Box<Definition>),
    /// Like `Add`, but the instance keeps its other checks from Consul's API.
    AddKeepingChecks(Box<Definition>),
    Remove,
    /// Removes a temporary service, because its command has exited. A permanent service is not
    /// removed, and neither is an instance that another registrant has added since.
    RemoveTemporary {
        registrant: String,
    },
    /// The service reports that it is healthy.
    Heartbeat,
    /// The service reports a failure, with the reason.
    Fail(String),
    /// Adds a check, or replaces the check with the same ID.
    AddCheck(Box<CheckDefinition>),
    RemoveCheck(String),
    /// The service reports the status of one heartbeat check.
    Report {
        check: String,
        status: Status,
        output: String,
    },
}

/// Why a request has failed.
#[derive(Debug, thiserror::Error)]
pub enum ServiceError {
    #[error("{board} has no service {name}")]
    NotFound { board: String, name: String },
    #[error("the instance {id:?} has changed during the request. Try again")]
    Conflict { id: String },
    #[error("this board has no check {check:?}")]
    CheckNotFound { check: String },
    #[error("another instance has a check with the ID {check:?}. Use another ID")]
    CheckInUse { check: String },
    #[error(transparent)]
    ForbiddenCheck(#[from] ForbiddenHost),
    #[error(transparent)]
    Definition(#[from] DefinitionError),
    #[error("{name} is defined in this board's config file or in conf.d. Change it there")]
    ChangeConfigured { name: String },
    #[error("{name} is defined in this board's config file or in conf.d. Remove it there")]
    RemoveConfigured { name: String },
    #[error("{name} is not temporary. Remove it with `solder service rm {name}`")]
    NotTemporary { name: String },
    #[error("another program has registered {name} since, so it was not removed")]
    Replaced { name: String },
    #[error(
        "this board checks {name} itself. Only a service with the check 'heartbeat' can report \
         its own health"
    )]
    CheckedByBoard { name: String },
    #[error(
        "this board already has a service {name}. Use another name, or remove the service with \
         `solder service rm {name}`"
    )]
    AlreadyExists { name: String },
    #[error("a board can have at most {max} service instances")]
    TooMany { max: usize },
    #[error(
        "with {name}, this board's services would need more memory than {budget} allows. Remove \
         services or their tags and checks, or raise that limit"
    )]
    OverBudget { name: String, budget: CatalogBudget },
    #[error(
        "{name} is saved but skipped, because this board's services need more memory than \
         {budget} allows. Remove other services, or raise that limit"
    )]
    Skipped { name: String, budget: CatalogBudget },
    #[error(
        "{0}. Fix that, and try again. No service was added or changed, and a removed service may \
         return at a restart"
    )]
    Save(Arc<ServicesFileError>),
    #[error("{0}. Nothing was changed. Fix or remove the file, and try again")]
    Unread(ServicesFileError),
    #[error("this board is stopping")]
    Stopping,
}

/// Selects instances, so that the agent does not copy the others.
pub(super) type InstanceFilter = Box<dyn Fn(&InstanceId) -> bool + Send>;

/// An operation for the agent, with the channel for its result.
pub(super) enum Operation {
    Request {
        id: String,
        /// The instance that had the ID when the request was sent.
        owner: Option<InstanceId>,
        request: ServiceRequest,
        hosts: Vec<ResolvedHost>,
        reply: Sender<Result<(), ServiceError>>,
    },
    SaveDeadlines(Sender<Result<(), ServiceError>>),
    RereadFile,
    Reconfigure(Box<ServiceSettings>, Sender<usize>),
    List(InstanceFilter, Sender<Vec<(InstanceId, Instance)>>),
    Find(String, Sender<Option<InstanceId>>),
    FindService(String, Sender<Option<Arc<Service>>>),
    FindCheck(String, Sender<Option<InstanceId>>),
}

/// A host that a request wants to have checked.
pub(super) struct ResolvedHost {
    pub(super) name: String,
    pub(super) addresses: Vec<SocketAddr>,
}

/// The result of a request that has not been sent yet.
pub(super) struct Response {
    pub(super) reply: Sender<Result<(), ServiceError>>,
    pub(super) result: Result<(), ServiceError>,
}

impl Response {
    pub(super) fn send(self) {
        // The client may have disconnected.
        let _ = self.reply.try_send(self.result);
    }
}

/// The receiving end of a `ServicesHandle`.
pub struct ServiceRequests(pub(super) Receiver<Operation>);

#[derive(Clone)]
pub struct ServicesHandle(Sender<Operation>);

impl ServicesHandle {
    pub fn new() -> (ServicesHandle, ServiceRequests) {
        let (sender, receiver) = bounded(REQUESTS_MAX);
        (ServicesHandle(sender), ServiceRequests(receiver))
    }

    /// Sends a request about the instance `id`, and waits until it has been handled and saved.
    pub async fn send(&self, id: &str, request: ServiceRequest) -> Result<(), ServiceError> {
        let owner = self.find(id).await;

        // Resolve names here, so that a slow resolver delays only this request.
        let hosts = resolve_all(checked_hosts(&request)).await;

        self.call(|reply| Operation::Request { id: id.to_owned(), owner, request, hosts, reply })
            .await?
    }

    /// Returns this board's instances as they are now, even if they are not published yet. All
    /// their checks are listed, with the latest output.
    pub(super) async fn local(&self, is_wanted: InstanceFilter) -> Vec<(InstanceId, Instance)> {
        self.call(|reply| Operation::List(is_wanted, reply)).await.unwrap_or_default()
    }

    /// Returns all checks of one of this board's instances, with their latest output.
    pub async fn checks(&self, id: InstanceId) -> Vec<CheckState> {
        let found = self.local(Box::new(move |local| *local == id)).await.pop();
        found.map(|(_, instance)| instance.checks).unwrap_or_default()
    }

    /// Returns the instance that a request about `id` would affect.
    pub async fn find(&self, id: &str) -> Option<InstanceId> {
        self.call(|reply| Operation::Find(id.to_owned(), reply)).await.ok()?
    }

    /// Returns the current definition of the instance `id`.
    pub async fn definition(&self, id: &str) -> Option<Definition> {
        let service = self.call(|reply| Operation::FindService(id.to_owned(), reply)).await.ok()?;
        service.map(|service| service.definition())
    }

    /// Returns the instance that has this check.
    pub async fn find_check(&self, check_id: &str) -> Option<InstanceId> {
        self.call(|reply| Operation::FindCheck(check_id.to_owned(), reply)).await.ok()?
    }

    /// Applies reloaded settings. Unchanged services keep their health and their keys. Returns the
    /// number of instances that are skipped, because they exceed the budget.
    pub async fn reconfigure(&self, settings: ServiceSettings) -> Result<usize, ServiceError> {
        self.call(|reply| Operation::Reconfigure(Box::new(settings), reply)).await
    }

    /// Makes the agent read `services.toml` if it has changed. Does not wait for the agent.
    pub fn reread_file(&self) {
        // If the queue is full, the agent still reads the file before its next change.
        let _ = self.0.try_send(Operation::RereadFile);
    }

    /// Saves the deadlines of heartbeats for the next start. Call this after the last request.
    pub async fn prepare_stop(&self) {
        within(STOP_TIMEOUT, self.call(Operation::SaveDeadlines)).await;
    }

    async fn call<T>(
        &self,
        operation: impl FnOnce(Sender<T>) -> Operation,
    ) -> Result<T, ServiceError> {
        let (reply, response) = bounded(1);

        self.0.send(operation(reply)).await.map_err(|_| ServiceError::Stopping)?;
        response.recv().await.map_err(|_| ServiceError::Stopping)
    }
}

/// Returns the hosts of the checks that a request asks for. The default check is not among them,
/// because an instance may have any address. It is still limited when it runs.
fn checked_hosts(request: &ServiceRequest) -> Vec<String> {
    let (checks, address, port) = match request {
        ServiceRequest::Add(service) | ServiceRequest::AddKeepingChecks(service) => {
            (&service.checks[..], service.address.as_deref(), service.port)
        }
        ServiceRequest::AddCheck(check) => (slice::from_ref(&**check), None, 0),
        _ => return Vec::new(),
    };

    let mut hosts = Vec::new();
    for check in checks {
        // The agent reports an invalid check.
        if let Ok(probe) = Probe::parse(check.check.expose(), None, port, Duration::ZERO) {
            hosts.extend(probe.host(address).map(str::to_owned));
        }
    }
    hosts
}

/// Skips names that do not resolve now, such as that of a container that is still starting.
async fn resolve_all(names: Vec<String>) -> Vec<ResolvedHost> {
    let mut hosts = Vec::new();
    let resolving = async {
        for name in names {
            if let Ok(addresses) = resolve(&name, 0).await {
                hosts.push(ResolvedHost { name, addresses });
            }
        }
    };

    within(RESOLVE_TIMEOUT, resolving).await;
    hosts
}
