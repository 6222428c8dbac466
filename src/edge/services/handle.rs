//! The request channel through which the rest of the process controls this board's services.

use std::collections::BTreeMap;

use smol::channel::{Receiver, Sender, bounded};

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
    /// A heartbeat.
    Heartbeat,
    /// The service reports a failure, with the reason.
    Fail(String),
}

/// Why a request was rejected: the service does not exist, or the request is invalid. Holds the
/// message for the user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ServiceError {
    NotFound(String),
    Invalid(String),
}

pub(super) struct QueuedRequest {
    pub(super) name: String,
    pub(super) action: ServiceRequest,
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

    pub async fn send(&self, name: &str, action: ServiceRequest) -> Result<(), ServiceError> {
        let (reply, response) = bounded(1);
        let stopping = || ServiceError::Invalid("this board is stopping".to_owned());
        self.0
            .send(QueuedRequest { name: name.to_owned(), action, reply })
            .await
            .map_err(|_| stopping())?;
        response.recv().await.unwrap_or_else(|_| Err(stopping()))
    }
}
