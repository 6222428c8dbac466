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

use std::rc::Rc;

use solder_cluster::auth::{Need, Rights};
use solder_http::Exchange;

pub(crate) use self::memory::SharedList;
use self::queue::BuildQueue;
pub(crate) use self::response::{List, ListBody};
use crate::Api;
use crate::auth::Caller;
use crate::codec::{ApiResult, HandlerResult};
use crate::pacer::Pacer;

/// Each kind of list has its own queue and memory, so it never waits for another kind.
#[derive(Clone, Copy)]
pub(crate) enum ListKind {
    /// The metrics, and the lists that cover all services.
    Catalog,
    /// The instances of one service.
    Service,
    /// What `solder status` shows.
    Status,
    Devices,
    /// This board's devices, which `solder gpio` reads before it sends a command.
    OwnDevices,
    /// The events that fill an open web UI.
    Events,
    /// A search of the keys or their history, which can take seconds.
    Search,
}

/// The queues, indexed by [`ListKind`].
#[derive(Default)]
pub(crate) struct ListQueues([BuildQueue; ListKind::Search as usize + 1]);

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
    pub(crate) async fn send_list(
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
    pub(crate) async fn share_list(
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
        self.lists.0[kind as usize].share(key, self.pacer_for(kind), Box::pin(build)).await
    }

    /// Builds a list that depends on more than the request, such as what a stream has already sent.
    pub(crate) async fn build_list(
        &self,
        kind: ListKind,
        build: impl Future<Output = ApiResult<List>>,
    ) -> ApiResult<Rc<SharedList>> {
        self.lists.0[kind as usize].build(self.pacer_for(kind), Box::pin(build)).await
    }

    fn pacer_for(&self, kind: ListKind) -> Option<&Pacer> {
        match kind {
            ListKind::Catalog | ListKind::Devices | ListKind::Events => Some(&self.pacer),
            ListKind::Status => Some(&self.status_pacer),
            ListKind::Service | ListKind::OwnDevices | ListKind::Search => None,
        }
    }

    async fn audience(&self, caller: &Caller) -> Audience {
        match caller {
            Caller::Trusted => Audience::Trusted,
            Caller::Access(grant) => Audience::Token {
                name: grant.credential.token_name().to_owned(),
                rights: grant.rights.clone(),
            },
            // An outdated login must not share the list of the same user's valid login.
            Caller::User(user) => match self.require(caller, Need::Authenticated).await {
                Ok(()) => Audience::User { name: user.login.user.clone() },
                Err(error) => Audience::Unauthenticated { reason: error.message.to_string() },
            },
            Caller::Unauthenticated(error) => {
                Audience::Unauthenticated { reason: error.message.to_string() }
            }
        }
    }
}
