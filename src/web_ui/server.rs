//! Adds the web UI to the server. It has no sockets or tasks of its own.

use solder_config::Settings;
use solder_daemon::{Bound, Component, OnlyApi, ServeError};

use crate::WebUiApi;

/// The extension. It needs the extensions for devices and services.
pub struct WebUi;

impl Component for WebUi {
    fn bind(&self, _: &Settings) -> Result<Box<dyn Bound>, ServeError> {
        Ok(Box::new(OnlyApi(|| Box::<WebUiApi>::default())))
    }
}
