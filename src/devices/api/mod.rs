//! The devices' part of the API.
//!
//! - `keys` has the rules for writes to the keys of devices.
//! - `status` is their part of the cluster's status.
//! - `routes` has `/devices`, and everything else that needs this board's view of the devices.

mod keys;
#[cfg(feature = "gpio")]
pub mod routes;
mod status;

use std::rc::Rc;

use solder_api::status::StatusPart;
use solder_api::{Extension, KeyRules};
#[cfg(feature = "gpio")]
use {
    solder_api::auth::Caller,
    solder_api::codec::prometheus::MetricsWriter,
    solder_api::codec::{query, text},
    solder_api::{Api, Credentials, ExtensionRoute, strip_segment},
    solder_base::signal::Boxed,
    solder_device_runtime::View,
    solder_http::{Closed, Exchange, RequestClass},
};

use self::keys::DeviceKeyRules;
pub use self::status::{DeviceProblem, DeviceStatus, DevicesStatus};

/// By default, this only applies the rules for the keys.
#[derive(Default)]
pub struct DeviceApi {
    /// Lets clients see and command devices.
    #[cfg(feature = "gpio")]
    pub(crate) view: Option<View>,
}

impl Extension for DeviceApi {
    fn key_rules(&self) -> Option<Rc<dyn KeyRules>> {
        Some(Rc::new(DeviceKeyRules::new()))
    }

    fn status_part(&self) -> Option<Box<dyn StatusPart>> {
        Some(Box::<DevicesStatus>::default())
    }

    #[cfg(feature = "gpio")]
    fn route(&self, exchange: &Exchange<'_>) -> Option<ExtensionRoute> {
        if exchange.path() == "/page/past" && exchange.method() == "GET" {
            return Some(ExtensionRoute::new(Credentials::Cookie, RequestClass::Ordinary));
        }

        strip_segment(exchange.path(), "/devices")?;
        let is_watch = query::parse_lenient(exchange.query()).flag("watch").unwrap_or(false);
        let class = match exchange.method() {
            "GET" | "HEAD" if is_watch => RequestClass::LongWait,
            "GET" | "HEAD" => RequestClass::Status,
            _ => RequestClass::Command,
        };
        Some(ExtensionRoute {
            has_json_errors: true,
            ..ExtensionRoute::new(Credentials::Optional, class)
        })
    }

    #[cfg(feature = "gpio")]
    fn serve<'a>(
        &'a self,
        api: &'a Api,
        caller: &'a Caller,
        exchange: &'a mut Exchange<'_>,
    ) -> Boxed<'a, Result<(), Closed>> {
        match strip_segment(exchange.path(), "/devices").map(str::to_owned) {
            Some(path) => {
                Box::pin(async move { routes::handle(api, caller, &path, exchange).await })
            }
            None => Box::pin(async move {
                let result = routes::handle_history(api, caller, exchange).await;
                text::send_if_error(api, result, exchange).await
            }),
        }
    }

    #[cfg(feature = "gpio")]
    fn serve_topics(&self, api: &Rc<Api>) {
        routes::serve_history_topic(api);
    }

    #[cfg(feature = "gpio")]
    fn write_metrics<'a>(
        &self,
        api: &'a Api,
        caller: &'a Caller,
        page: &'a mut MetricsWriter,
    ) -> Boxed<'a, ()> {
        Box::pin(routes::write_metrics(api, caller, page))
    }
}
