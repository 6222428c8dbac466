//! Bounds the memory of *lists*: the responses that grow with the number of services or devices.
//!
//! ```text
//!   equal requests --> one batch --queue--> one build --memory--> one copy, sent to each client
//! ```
//!
//! - `queue` decides when a list is built, and which requests share it.
//! - `memory` limits the lists that clients are still reading.
//! - `response` sends a list in pieces.
//!
//! This is not a cache. A request shares only a build that starts after the request has arrived, so
//! the list has every write that the client has completed.

mod memory;
mod queue;
mod response;

use std::cell::RefCell;
use std::rc::Rc;

use solder_auth::{Need, Rights};
use solder_http::Exchange;

pub use self::memory::SharedList;
use self::queue::BuildQueue;
pub use self::response::{List, ListBody};
use crate::Api;
use crate::auth::{Caller, Principal};
use crate::codec::{ApiResult, HandlerResult};
use crate::pacer::Pacer;

/// Each kind of list has its own queue and memory, so it never waits for another kind.
#[derive(Clone, Copy, PartialEq)]
pub struct ListKind {
    name: &'static str,
    pacing: Pacing,
}

#[derive(Clone, Copy, PartialEq)]
enum Pacing {
    Unpaced,
    Shared,
    Status,
}

impl ListKind {
    /// The metrics, and the other lists that cover a whole catalog.
    pub const CATALOG: ListKind = ListKind::paced("catalog");

    /// What `solder status` shows.
    pub(crate) const STATUS: ListKind = ListKind { name: "status", pacing: Pacing::Status };

    /// Lists whose builds get a limited share of the main thread, together with the metrics.
    pub const fn paced(name: &'static str) -> ListKind {
        ListKind { name, pacing: Pacing::Shared }
    }

    pub const fn unpaced(name: &'static str) -> ListKind {
        ListKind { name, pacing: Pacing::Unpaced }
    }
}

/// The queue of each kind of list that has been requested.
#[derive(Default)]
pub(crate) struct ListQueues(RefCell<Vec<(ListKind, Rc<BuildQueue>)>>);

impl ListQueues {
    fn get(&self, kind: ListKind) -> Rc<BuildQueue> {
        let mut queues = self.0.borrow_mut();
        if let Some((_, queue)) = queues.iter().find(|(known, _)| *known == kind) {
            return queue.clone();
        }

        let queue = Rc::<BuildQueue>::default();
        queues.push((kind, queue.clone()));
        queue
    }
}

/// Everything in a request that a list may depend on.
#[derive(PartialEq)]
struct ListKey {
    audience: Audience,
    path: String,
    query: Option<String>,
    accept: Option<Vec<u8>>,
}

/// Clients that have the same permissions, and get the same error messages.
#[derive(PartialEq)]
enum Audience {
    Trusted,
    Token { name: String, rights: Rights },
    User { name: String },
    Unauthenticated { reason: String },
}

impl Api {
    /// Responds with the list from `build`, or from the build of an equal request.
    pub async fn send_list(
        &self,
        kind: ListKind,
        caller: &Caller,
        exchange: &mut Exchange<'_>,
        build: impl Future<Output = ApiResult<List>>,
    ) -> HandlerResult {
        let list = self.share_list(kind, caller, exchange, build).await?;
        Ok(list.send(exchange).await?)
    }

    /// Like [`Api::send_list`], but leaves the sending to the caller.
    pub async fn share_list(
        &self,
        kind: ListKind,
        caller: &Caller,
        exchange: &Exchange<'_>,
        build: impl Future<Output = ApiResult<List>>,
    ) -> ApiResult<Rc<SharedList>> {
        let key = ListKey {
            audience: Box::pin(self.audience(caller)).await,
            path: exchange.path().to_owned(),
            query: exchange.query().map(str::to_owned),
            accept: exchange.header("accept").map(<[u8]>::to_vec),
        };
        self.lists.get(kind).share(key, self.pacer_for(kind), Box::pin(build)).await
    }

    /// Builds a list that depends on more than the request, such as what a stream has already sent.
    pub async fn build_list(
        &self,
        kind: ListKind,
        build: impl Future<Output = ApiResult<List>>,
    ) -> ApiResult<Rc<SharedList>> {
        self.lists.get(kind).build(self.pacer_for(kind), Box::pin(build)).await
    }

    fn pacer_for(&self, kind: ListKind) -> Option<&Pacer> {
        match kind.pacing {
            Pacing::Shared => Some(&self.pacer),
            Pacing::Status => Some(&self.status_pacer),
            Pacing::Unpaced => None,
        }
    }

    async fn audience(&self, caller: &Caller) -> Audience {
        match &caller.principal {
            Principal::Board | Principal::Trusted => Audience::Trusted,
            Principal::AccessToken(grant) => Audience::Token {
                name: grant.credential.token_name().to_owned(),
                rights: grant.rights.clone(),
            },
            // An outdated login must not share the list of the same user's valid login.
            Principal::User(user) => match self.require(caller, Need::Authenticated).await {
                Ok(()) => Audience::User { name: user.login.user.clone() },
                Err(error) => Audience::Unauthenticated { reason: error.message.to_string() },
            },
            Principal::Unauthenticated(error) => {
                Audience::Unauthenticated { reason: error.message.to_string() }
            }
        }
    }
}
