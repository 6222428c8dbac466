//! The handler for `--listen-metrics-urls`. It serves only version, health and metrics, and does
//! not expose any keys.

use std::rc::Rc;

use crate::api::Api;
use crate::api::codec::text;
use crate::api::routes::{self, Route};
use crate::http::{Closed, Exchange, Handler};

pub(crate) struct MetricsHandler(pub(crate) Rc<Api>);

impl Handler for MetricsHandler {
    async fn handle(&self, exchange: &mut Exchange<'_>) -> Result<(), Closed> {
        match routes::find(exchange.path()) {
            Route::Probe(_) | Route::Metrics => self.0.handle(exchange).await,
            _ => text::not_found(exchange).await,
        }
    }

    fn host_names(&self) -> Vec<String> {
        self.0.host_names()
    }
}
