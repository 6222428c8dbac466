//! The handler for `--listen-metrics-urls`. It serves only version, health and metrics, and does not expose any keys.

use std::rc::Rc;

use crate::http::{Closed, Exchange, Handler};

use crate::api::{
    Api,
    forms::text,
    routes::{self, Route},
};

pub struct Monitor(pub Rc<Api>);

impl Handler for Monitor {
    async fn handle(&self, exchange: &mut Exchange<'_>) -> Result<(), Closed> {
        match routes::find(exchange.path()) {
            Route::Page(_) | Route::Metrics => self.0.handle(exchange).await,
            _ => text::not_found(exchange).await,
        }
    }

    fn names(&self) -> Vec<String> {
        self.0.names()
    }
}
