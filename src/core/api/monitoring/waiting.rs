//! The HTTP handler of a board that has not joined a cluster yet. It reports what the board is
//! waiting for.

use std::cell::RefCell;

use solder_http::{Closed, Exchange, Handler};

use crate::codec::text::text_head;
use crate::codec::{ApiError, Code, send_error, status};
use crate::monitoring::health;
use crate::routes::{self, Probe, Route};

/// Responds to every request with the reason for waiting.
pub struct WaitingHandler {
    names: Vec<String>,
    /// Empty until the reason is known.
    reason: RefCell<String>,
}

impl WaitingHandler {
    /// `names` holds the board's host names, or URLs that contain them.
    pub fn new(names: Vec<String>) -> WaitingHandler {
        WaitingHandler { names, reason: RefCell::default() }
    }

    /// Changes the reason.
    pub fn set_reason(&self, reason: &str) {
        reason.clone_into(&mut self.reason.borrow_mut());
    }

    fn message(&self) -> String {
        match self.reason.borrow().as_str() {
            "" => "this board is waiting to join the cluster".to_owned(),
            reason => format!("this board is waiting to join the cluster: {reason}"),
        }
    }
}

impl Handler for WaitingHandler {
    async fn handle(&self, exchange: &mut Exchange<'_>) -> Result<(), Closed> {
        let reason = self.message();
        match routes::find(exchange.path()) {
            // The process is alive, and a restart would not help.
            Route::Probe(Probe::Livez(_)) => exchange.reply(text_head(status::OK), b"ok\n").await,
            Route::Probe(Probe::Health) => health::unhealthy(exchange, &reason).await,
            Route::Call(_) => send_error(exchange, &ApiError::new(Code::Unavailable, reason)).await,
            _ => {
                let body = format!("{reason}\n");
                exchange.reply(text_head(status::UNAVAILABLE), body.as_bytes()).await
            }
        }
    }

    fn host_names(&self) -> Vec<String> {
        self.names.clone()
    }
}
