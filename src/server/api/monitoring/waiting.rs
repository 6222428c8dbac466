//! The HTTP handler of a board that has not joined a cluster yet. It reports what the board is waiting for.

use std::cell::RefCell;

use crate::http::{Closed, Exchange, Handler};

use crate::api::{
    forms::{Code, Refusal, refuse, status, text::text_head},
    monitoring::health,
    routes::{self, Page, Route},
};

/// Answers every request with the reason for waiting.
pub struct Waiting {
    names: Vec<String>,
    why: RefCell<String>,
}

impl Waiting {
    /// `names` holds the board's names, or URLs with names.
    pub fn new(names: Vec<String>) -> Waiting {
        Waiting { names, why: RefCell::default() }
    }

    /// Changes the reason.
    pub fn say(&self, why: &str) {
        why.clone_into(&mut self.why.borrow_mut());
    }

    fn reason(&self) -> String {
        match &**self.why.borrow() {
            "" => "this board is waiting to join the cluster".to_owned(),
            why => format!("this board is waiting to join the cluster: {why}"),
        }
    }
}

impl Handler for Waiting {
    async fn handle(&self, exchange: &mut Exchange<'_>) -> Result<(), Closed> {
        let reason = self.reason();
        match routes::find(exchange.path()) {
            // The process is alive, and a restart would not help.
            Route::Page(Page::Livez(_)) => exchange.reply(text_head(status::OK), b"ok\n").await,
            Route::Page(Page::Health) => health::unhealthy(exchange, &reason).await,
            Route::Call(_) => refuse(exchange, &Refusal::told(Code::Unavailable, reason)).await,
            _ => exchange.reply(text_head(status::UNAVAILABLE), format!("{reason}\n").as_bytes()).await,
        }
    }

    fn names(&self) -> Vec<String> {
        self.names.clone()
    }
}
