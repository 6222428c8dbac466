//! How an extension takes part in the life of a server.
//!
//! ```text
//!   Component --bind--> Bound --start--> Running --+--> retire, reconfigure   at each reload
//!       |                                          +--> stop, finish          at the shutdown
//!       +--> make_safe   while the board cannot serve
//! ```

use std::net::SocketAddr;
use std::rc::Rc;

use futures_lite::future::ready;
use solder_base::signal::Boxed;
use solder_client::rpc::Condition;
use solder_config::Settings;
use solder_mdns::Announcer;
use solder_member::{Member, RunningMember};

use crate::{Executor, ServeError};

/// An extension of the server. These methods work without the store.
pub trait Component: Sync {
    /// Opens the extension's sockets, before any data is touched. An error ends the server.
    fn bind(&self, settings: &Settings) -> Result<Box<dyn Bound>, ServeError>;

    /// Returns a problem with this board's setup that lasts until the next start.
    fn startup_warning(&self, _: &Settings) -> Option<Condition> {
        None
    }

    /// Switches off whatever an earlier run may have left on. The server calls this while it waits
    /// to join, and when it fails to start. Returns false if the call should be repeated.
    fn make_safe<'a>(&self, _: &'a Settings) -> Boxed<'a, bool> {
        Box::pin(ready(true))
    }

    /// Tells whether the extension must not start until the cluster has confirmed that this board
    /// is still a member.
    fn was_rejected(&self, _: &Member, _: &Settings) -> bool {
        false
    }

    /// Records for later starts whether the cluster has rejected this board.
    fn set_rejected<'a>(&self, _: &'a Settings, _is_rejected: bool) -> Boxed<'a, ()> {
        Box::pin(ready(()))
    }
}

/// An extension whose sockets are open.
pub trait Bound {
    /// The addresses of the sockets, which this board may not have yet.
    fn addresses(&self) -> Vec<SocketAddr> {
        Vec::new()
    }

    /// Spawns the extension's tasks. The member runs, but its store may be unavailable.
    fn start(self: Box<Self>, server: &Server<'_>) -> Box<dyn Running>;
}

/// What an extension gets from the server when it starts.
pub struct Server<'a> {
    pub member: &'a RunningMember,
    pub settings: &'a Settings,
    pub executor: &'a Executor,
    pub mdns: &'a Rc<Announcer>,
}

/// An extension's tasks. Dropping this cancels them. [`reload`](crate::reload) describes the steps
/// of a reload.
pub trait Running {
    /// Returns the extension's part of the API. The server calls this once.
    fn api(&self) -> Box<dyn solder_api::Extension>;

    /// Makes whatever the `new` settings remove or redefine safe. Returns a phrase for each change.
    fn retire<'a>(&'a self, _new: &'a Settings) -> Boxed<'a, Result<Vec<String>, ReloadRefusal>> {
        Box::pin(ready(Ok(Vec::new())))
    }

    /// Undoes `retire`, because the reload has failed.
    fn cancel_retirement(&self) -> Boxed<'_, ()> {
        Box::pin(ready(()))
    }

    /// Applies the `new` settings. Returns a phrase for each further change.
    fn reconfigure<'a>(
        &'a mut self,
        _old: &'a Settings,
        _new: &'a Settings,
    ) -> Boxed<'a, Vec<String>> {
        Box::pin(ready(Vec::new()))
    }

    /// The first step of every shutdown, also after a fatal error.
    fn stop<'a>(&'a mut self, _: &'a Settings) -> Boxed<'a, ()> {
        Box::pin(ready(()))
    }

    /// Follows `stop` if the board was removed from its cluster.
    fn leave<'a>(&'a mut self, _: &'a Settings) -> Boxed<'a, ()> {
        Box::pin(ready(()))
    }

    /// The last step of an orderly shutdown. All requests have ended, and the member still runs.
    fn finish(&self) -> Boxed<'_, ()> {
        Box::pin(ready(()))
    }
}

/// An extension that only adds to the API.
pub struct OnlyApi(pub fn() -> Box<dyn solder_api::Extension>);

impl Bound for OnlyApi {
    fn start(self: Box<Self>, _: &Server<'_>) -> Box<dyn Running> {
        self
    }
}

impl Running for OnlyApi {
    fn api(&self) -> Box<dyn solder_api::Extension> {
        self.0()
    }
}

/// Why an extension keeps its old settings.
#[derive(Debug, thiserror::Error)]
#[error("{reason}")]
pub struct ReloadRefusal {
    pub reason: String,
    pub fix: &'static str,
}

/// The extensions of this program, in the order in which the server calls them.
pub type Components = &'static [&'static dyn Component];

/// Returns false if any extension has to try again.
pub(crate) async fn make_safe(components: Components, settings: &Settings) -> bool {
    let mut is_safe = true;
    for component in components {
        is_safe &= component.make_safe(settings).await;
    }
    is_safe
}

pub(crate) fn was_rejected(components: Components, member: &Member, settings: &Settings) -> bool {
    components.iter().any(|component| component.was_rejected(member, settings))
}

pub(crate) async fn set_rejected(components: Components, settings: &Settings, is_rejected: bool) {
    for component in components {
        component.set_rejected(settings, is_rejected).await;
    }
}
