//! The request channel through which the rest of the process controls this board's services.
//!
//! A `ServicesHandle` queues a request and waits for the result. The task in `agent` takes the
//! requests from `ServiceRequests`, and handles them one at a time.

use std::collections::BTreeMap;

use smol::channel::{Receiver, Sender, bounded};

use super::names::NameError;
use super::saved::ServicesFileError;
use super::settings::{DefinitionError, Service, ServiceSettings};

/// The capacity of the request queue. Each client waits for its response, so it has at most one
/// request queued.
const REQUESTS_MAX: usize = 64;

/// A client's request about one of this board's services.
#[derive(Clone, Debug)]
pub enum ServiceRequest {
    /// Adds or replaces a service, described by the same keys and values as in the config file.
    Add(BTreeMap<String, String>),
    Remove,
    /// Removes a temporary service, because its command has exited. A permanent service is not
    /// removed.
    RemoveTemporary,
    /// The service reports that it is healthy.
    Heartbeat,
    /// The service reports a failure, with the reason.
    Fail(String),
}

/// Why a request has failed.
#[derive(Debug, thiserror::Error)]
pub enum ServiceError {
    #[error("{board} has no service {name}")]
    NotFound { board: String, name: String },
    #[error(transparent)]
    Name(#[from] NameError),
    #[error(transparent)]
    Definition(#[from] DefinitionError),
    #[error("{name} is defined in this board's config file. Change it there")]
    ChangeConfigured { name: String },
    #[error("{name} is defined in this board's config file. Remove it there")]
    RemoveConfigured { name: String },
    #[error("{name} is not temporary. Remove it with `solder service rm {name}`")]
    NotTemporary { name: String },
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
    #[error("a board can have at most {max} services")]
    TooMany { max: usize },
    /// The change has taken effect, but will not survive a restart.
    #[error(transparent)]
    Save(#[from] ServicesFileError),
    #[error("this board is stopping")]
    Stopping,
}

pub(super) enum Operation {
    /// A client's request about the service `name`.
    Request { name: String, action: ServiceRequest },
    /// Replaces the services that come from the config files.
    Reconfigure(BTreeMap<String, Service>),
}

/// An operation, with the channel for its result.
pub(super) struct QueuedRequest {
    pub(super) operation: Operation,
    pub(super) reply: Sender<Result<(), ServiceError>>,
}

/// The receiving end of a `ServicesHandle`.
pub struct ServiceRequests(pub(super) Receiver<QueuedRequest>);

#[derive(Clone)]
pub struct ServicesHandle(Sender<QueuedRequest>);

impl ServicesHandle {
    pub fn new() -> (ServicesHandle, ServiceRequests) {
        let (sender, receiver) = bounded(REQUESTS_MAX);
        (ServicesHandle(sender), ServiceRequests(receiver))
    }

    /// Sends a request about the service `name`, and waits until it has been handled.
    pub async fn send(&self, name: &str, action: ServiceRequest) -> Result<(), ServiceError> {
        self.execute(Operation::Request { name: name.to_owned(), action }).await
    }

    /// Applies reloaded settings. Unchanged services keep their health and their keys.
    pub async fn reconfigure(&self, settings: ServiceSettings) -> Result<(), ServiceError> {
        self.execute(Operation::Reconfigure(settings.services)).await
    }

    async fn execute(&self, operation: Operation) -> Result<(), ServiceError> {
        let (reply, response) = bounded(1);
        let request = QueuedRequest { operation, reply };

        self.0.send(request).await.map_err(|_| ServiceError::Stopping)?;
        response.recv().await.map_err(|_| ServiceError::Stopping)?
    }
}
