//! The request channel through which the rest of the process controls this board's services.

use std::collections::BTreeMap;

use smol::channel::{Receiver, Sender, bounded};

/// The capacity of the request queue. Each client waits for its response, so it has at most one request queued.
const REQUESTS_MAX: usize = 64;

/// A client's request about one of this board's services.
#[derive(Clone, Debug)]
pub enum Wish {
    /// Adds or replaces a service, described by the same keys and values as in the config file.
    Add(BTreeMap<String, String>),
    Remove,
    /// Removes a temporary service, because its command has exited. A permanent service is not removed.
    End,
    /// A heartbeat.
    Pass,
    /// The service reports a failure, with the reason.
    Fail(String),
}

/// Why a request was rejected: the service does not exist, or the request is invalid. Holds the message for the user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Denied {
    Missing(String),
    Wrong(String),
}

pub(super) struct Request {
    pub(super) name: String,
    pub(super) wish: Wish,
    pub(super) answer: Sender<Result<(), Denied>>,
}

/// The receiving end of a `Handle`.
pub struct Requests(pub(super) Receiver<Request>);

#[derive(Clone)]
pub struct Handle(Sender<Request>);

impl Handle {
    pub fn new() -> (Handle, Requests) {
        let (sender, receiver) = bounded(REQUESTS_MAX);
        (Handle(sender), Requests(receiver))
    }

    pub async fn ask(&self, name: &str, wish: Wish) -> Result<(), Denied> {
        let (answer, answered) = bounded(1);
        let gone = || Denied::Wrong("this board is stopping".to_owned());
        self.0.send(Request { name: name.to_owned(), wish, answer }).await.map_err(|_| gone())?;
        answered.recv().await.unwrap_or_else(|_| Err(gone()))
    }
}
