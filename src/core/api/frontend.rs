//! What an HTTP server offers: the whole API, only the metrics, or the reason for waiting.
//!
//! All three share one handler type, so that the code for connections is compiled once. That
//! happens in this crate, which is optimized for speed.

use std::rc::Rc;

use smol::LocalExecutor;
use solder_http::{Closed, Exchange, Handler, HttpServer, Options, RequestClass};

use super::codec::{ApiError, Code, text};
use super::routes::{self, Route};
use super::{Api, WaitingHandler};

pub enum Frontend {
    Clients(Rc<Api>),
    /// For `--listen-metrics-urls`: version, health and metrics, but no keys.
    Metrics(Rc<Api>),
    /// The board has not joined a cluster yet.
    Waiting(Rc<WaitingHandler>),
}

impl Frontend {
    pub fn into_server(self, options: Options, executor: Rc<LocalExecutor<'static>>) -> HttpServer {
        HttpServer::new(options, Rc::new(self), executor)
    }
}

impl Handler for Frontend {
    async fn handle(&self, exchange: &mut Exchange<'_>) -> Result<(), Closed> {
        match self {
            Frontend::Metrics(_) if !is_monitoring_path(exchange.path()) => {
                text::not_found(exchange).await
            }
            Frontend::Clients(api) | Frontend::Metrics(api) => api.handle(exchange).await,
            Frontend::Waiting(waiting) => waiting.handle(exchange).await,
        }
    }

    #[cfg(feature = "grpc")]
    async fn handle_stream(&self, stream: &mut solder_http::Stream) -> Result<(), Closed> {
        match self {
            Frontend::Clients(api) => api.handle_stream(stream).await,
            Frontend::Metrics(_) | Frontend::Waiting(_) => Err(Closed),
        }
    }

    fn classify(&self, exchange: &Exchange<'_>) -> RequestClass {
        match self {
            Frontend::Clients(api) | Frontend::Metrics(api) => api.classify(exchange),
            Frontend::Waiting(_) => RequestClass::Status,
        }
    }

    fn json_rejection(
        &self,
        exchange: &Exchange<'_>,
        status: u16,
        reason: &str,
    ) -> Option<Vec<u8>> {
        let route = match self {
            Frontend::Clients(api) | Frontend::Metrics(api) => api.route(exchange),
            Frontend::Waiting(_) => routes::find(exchange.path()),
        };
        let code = Code::ALL.into_iter().find(|code| code.status() == status)?;
        route.has_json_errors().then(|| ApiError::new(code, reason.to_owned()).body())
    }

    fn host_names(&self) -> Vec<String> {
        match self {
            Frontend::Clients(api) | Frontend::Metrics(api) => api.host_names(),
            Frontend::Waiting(waiting) => waiting.host_names(),
        }
    }
}

fn is_monitoring_path(path: &str) -> bool {
    matches!(routes::find(path), Route::Probe(_) | Route::Metrics)
}
