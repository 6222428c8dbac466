//! The HTTP requests that register a service with the board on which this command runs.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use async_io::Timer;
use solder_base::system::is_own_address;
use solder_client::client::{Endpoint, PlainRequest, send_plain};
use solder_edge::services::{Instance, validate_name};

use super::address_text;
use crate::support::systemd::server_down;
use crate::{CliError, CliResult, Session, print_line};

/// How long a command waits for the first check.
const FIRST_CHECK_TIMEOUT: Duration = Duration::from_secs(8);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The board on which this command runs.
pub(super) struct LocalBoard<'a> {
    endpoint: &'a Endpoint,
    timeout: Duration,
}

impl LocalBoard<'_> {
    /// Picks the endpoint on this machine, or else the only endpoint. A service belongs to one
    /// board, so the choice must be unambiguous.
    pub(super) async fn find(session: &Session) -> CliResult<LocalBoard<'_>> {
        let timeout = session.client.options().command_timeout;
        for endpoint in session.endpoints() {
            let addresses = endpoint.resolve().await.unwrap_or_default();
            if addresses.iter().any(|address: &SocketAddr| is_own_address(address.ip())) {
                return Ok(LocalBoard { endpoint, timeout });
            }
        }

        match session.endpoints() {
            [endpoint] => Ok(LocalBoard { endpoint, timeout }),
            _ => Err(CliError::usage(
                "cannot tell which board the service belongs to. \
                 Run this command on that board, or pass only that board to --endpoints",
            )),
        }
    }

    pub(super) async fn add(
        &self,
        service: &str,
        settings: &BTreeMap<String, String>,
    ) -> CliResult {
        let body = serde_json::to_string(settings).expect("texts");
        self.request("PUT", service, "", &body).await?;
        Ok(())
    }

    pub(super) async fn send_heartbeat(&self, service: &str) -> CliResult {
        self.request("PUT", service, "/pass", "").await?;
        Ok(())
    }

    /// Removes a service, and returns the board's confirmation.
    pub(super) async fn remove(&self, service: &str) -> CliResult<String> {
        self.request("DELETE", service, "", "").await
    }

    /// Like `remove`, but keeps a permanent service of the same name.
    pub(super) async fn remove_temporary(&self, service: &str) -> CliResult<String> {
        self.request("DELETE", service, "?temporary", "").await
    }

    /// Waits for the first health check and prints its result.
    pub(super) async fn print_first_check(&self, service: &str) -> CliResult {
        let name = validate_name(service).map_err(CliError::usage)?;
        let board = self.send("GET", "/self/board", "").await?;

        let started = Instant::now();
        while started.elapsed() < FIRST_CHECK_TIMEOUT {
            let own = self.send("GET", &format!("/self/services/{name}"), "").await;
            if let Some(instance) = own.ok().and_then(|text| Instance::parse(text.as_bytes())) {
                return print_line(if instance.healthy {
                    format!("{name} is served by {board} at {}", address_text(&instance))
                } else {
                    format!("{name} was added to {board}, but is unhealthy: {}", instance.error)
                });
            }
            Timer::after(POLL_INTERVAL).await;
        }
        print_line(format!(
            "{name} was added to {board}, but is not published yet. Check with `solder service \
             list`"
        ))
    }

    /// Sends a request about a service. Returns the body of a successful response.
    /// `suffix` is appended to the path `/services/NAME`. `suffix` and `body` may be empty.
    async fn request(
        &self,
        method: &str,
        service: &str,
        suffix: &str,
        body: &str,
    ) -> CliResult<String> {
        let name = validate_name(service).map_err(CliError::usage)?;
        self.send(method, &format!("/services/{name}{suffix}"), body).await
    }

    async fn send(&self, method: &str, path: &str, body: &str) -> CliResult<String> {
        let request = PlainRequest { method, path, content_type: "application/json", body };
        let response = send_plain(self.endpoint, request, self.timeout).await.map_err(|error| {
            if error.kind().is_server_certificate() {
                return CliError::other(error);
            }
            let advice = server_down([&*self.endpoint.to_string()]);
            CliError::other(format!("{error}: {advice}"))
        })?;

        let text = String::from_utf8_lossy(&response.body).trim_end().to_owned();
        match response.status {
            200 => Ok(text),
            // The generic response for an unknown path, as opposed to an error about this service.
            404 if text.starts_with("404") => Err(CliError::other(format!(
                "{} runs a version of Solder without services",
                self.endpoint
            ))),
            _ => Err(CliError::other(text)),
        }
    }
}
