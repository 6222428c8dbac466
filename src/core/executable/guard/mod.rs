//! Keeps `solder-core` from being a way around the rules of an extension.
//!
//! The server refuses a data directory that has outputs or services, and says why it lacks their
//! routes. It may still share a cluster with boards that have them:
//!
//! - `keys` refuses to write the keys of devices, or to create tokens that could reach them.
//! - `warnings` tells the operator what this program has not checked.
//!
//! `solder-config` and `solder-backup` refuse the settings and backups of extensions.

mod keys;
mod warnings;

use std::rc::Rc;

use solder_api::auth::Caller;
use solder_api::codec::{ApiError, Code, text};
use solder_api::status::StatusPart;
use solder_api::{Api, Credentials, Extension, ExtensionRoute, KeyRules, strip_segment};
use solder_base::signal::Boxed;
use solder_config::Settings;
use solder_daemon::{Bound, Component, OnlyApi, ServeError};
use solder_datadir::board::record;
use solder_http::{Closed, Exchange, RequestClass};

const DEVICES: &str = "devices/";

const EXTENSION_PATHS: [&str; 7] =
    ["/devices", "/drains", "/prometheus", "/self", "/services", "/singletons", "/v1"];

pub(crate) struct Guard;

impl Component for Guard {
    fn bind(&self, settings: &Settings) -> Result<Box<dyn Bound>, ServeError> {
        check_data_dir(settings).map_err(ServeError::Extension)?;
        Ok(Box::new(OnlyApi(|| Box::new(Guard))))
    }
}

fn check_data_dir(settings: &Settings) -> Result<(), String> {
    let dir = settings.data_dir.display();
    let files = record::extension_files(&settings.data_dir)
        .map_err(|error| format!("cannot list {dir}: {error}"))?;
    if files.is_empty() {
        return Ok(());
    }

    let names: Vec<_> = files.iter().map(|file| file.to_string_lossy()).collect();
    Err(format!(
        "{dir} has the data of devices or services, which solder-core cannot run. Use `solder`. If \
         this board no longer has any, delete these files there: {}",
        names.join(", ")
    ))
}

impl Extension for Guard {
    fn route(&self, exchange: &Exchange<'_>) -> Option<ExtensionRoute> {
        EXTENSION_PATHS.iter().find_map(|segment| strip_segment(exchange.path(), segment))?;
        Some(ExtensionRoute::new(Credentials::Optional, RequestClass::Ordinary))
    }

    fn serve<'a>(
        &'a self,
        api: &'a Api,
        _: &'a Caller,
        exchange: &'a mut Exchange<'_>,
    ) -> Boxed<'a, Result<(), Closed>> {
        let error = unsupported("serve devices or services");
        Box::pin(text::send_if_error(api, Err(error.into()), exchange))
    }

    fn key_rules(&self) -> Option<Rc<dyn KeyRules>> {
        Some(Rc::new(Guard))
    }

    fn status_part(&self) -> Option<Box<dyn StatusPart>> {
        Some(Box::new(Guard))
    }
}

fn unsupported(problem: &str) -> ApiError {
    let message = format!("solder-core cannot {problem}. Use a board that runs `solder`");
    ApiError::new(Code::FailedPrecondition, message)
}
