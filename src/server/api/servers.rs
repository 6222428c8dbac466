//! Creates the HTTP servers for clients and for metrics.
//!
//! These functions are not generic, so that the request path is compiled in this crate, which is
//! optimized for speed, and not in the caller's.

use std::rc::Rc;

use smol::LocalExecutor;

use super::Api;
use super::monitoring::MetricsHandler;
use crate::http::{HttpServer, Options};

impl Api {
    /// Returns a server for the whole API.
    pub fn client_server(
        self: &Rc<Self>,
        options: Options,
        executor: Rc<LocalExecutor<'static>>,
    ) -> HttpServer {
        HttpServer::new(options, self.clone(), executor)
    }

    /// Returns a server for the metrics and the health checks only.
    pub fn metrics_server(
        self: &Rc<Self>,
        options: Options,
        executor: Rc<LocalExecutor<'static>>,
    ) -> HttpServer {
        HttpServer::new(options, Rc::new(MetricsHandler(self.clone())), executor)
    }
}
