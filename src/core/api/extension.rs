//! How an extension adds routes, rules for its keys, metrics and a part of the status to the API.
//!
//! A call under `/v3/` or `/kv/` reaches an extension only through its [`KeyRules`].

use std::any::Any;
use std::rc::Rc;

use futures_lite::future::ready;
use solder_base::signal::Boxed;
use solder_http::{Closed, Exchange};

use crate::auth::Caller;
use crate::codec::prometheus::MetricsWriter;
use crate::codec::text;
use crate::status::StatusPart;
use crate::{Api, ExtensionRoute, KeyRules};

/// An extension's part of the API. Its handlers find their state with [`Api::extension`].
pub trait Extension: Any {
    /// Claims a request. The first extension that does so serves it.
    fn route(&self, _: &Exchange<'_>) -> Option<ExtensionRoute> {
        None
    }

    /// Serves a request that `route` has claimed. The client is identified, but not authorized.
    fn serve<'a>(
        &'a self,
        _: &'a Api,
        _: &'a Caller,
        exchange: &'a mut Exchange<'_>,
    ) -> Boxed<'a, Result<(), Closed>> {
        Box::pin(text::not_found(exchange))
    }

    /// Starts serving the other boards' requests, with [`serve_topic`](crate::serve_topic).
    fn serve_topics(&self, _: &Rc<Api>) {}

    /// Returns the rules for the extension's keys. At most one extension may have such rules.
    fn key_rules(&self) -> Option<Rc<dyn KeyRules>> {
        None
    }

    /// Returns the extension's part of a status, which has not been read yet.
    fn status_part(&self) -> Option<Box<dyn StatusPart>> {
        None
    }

    /// Writes the metrics of this board. Those of the whole cluster come from the status.
    fn write_metrics<'a>(
        &self,
        _: &'a Api,
        _: &'a Caller,
        _: &'a mut MetricsWriter,
    ) -> Boxed<'a, ()> {
        Box::pin(ready(()))
    }

    /// Makes the checks that wait for other machines, so that the next scrape has their results.
    fn after_scrape<'a>(&self, _: &'a Api) -> Boxed<'a, ()> {
        Box::pin(ready(()))
    }
}

impl Api {
    /// Returns the extension of type `E`. Panics if the program lacks it.
    pub fn extension<E: Extension>(&self) -> &E {
        let mut extensions = self.extensions.iter().map(|extension| &**extension as &dyn Any);
        extensions.find_map(<dyn Any>::downcast_ref).expect("the program lists the extension")
    }
}
