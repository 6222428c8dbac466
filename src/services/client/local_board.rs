//! The HTTP requests that register a service with the board on which this command runs.

use std::error::Error as _;
use std::time::{Duration, Instant};
use std::{io, iter};

use async_io::Timer;
use serde_json::Value;
use solder_base::input::percent_encode;
use solder_cli::Session;
use solder_cli_base::systemd::server_down;
use solder_cli_base::{CliError, CliResult, ErrorCode};
use solder_client::internal::{BoardError, ErrorKind, PlainError, ServiceBoard, TemporaryInstance};
use solder_service_runtime::{
    CheckState, Definition, Instance, InstanceId, Status, UNCHANGED_MARKER,
};

/// How long a command waits for the first check.
const FIRST_CHECK_TIMEOUT: Duration = Duration::from_secs(8);
/// How long a command waits for an earlier result to change. A check that fails again publishes
/// nothing.
const RECHECK_TIMEOUT: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A validated description of an instance.
pub(crate) struct Description {
    pub(crate) id: InstanceId,
    pub(crate) definition: Definition,
    /// The fields, named as in the config file.
    pub(crate) json: Value,
}

/// The board on which this command runs.
pub(crate) struct LocalBoard<'a>(ServiceBoard<'a>);

impl LocalBoard<'_> {
    /// Picks the endpoint on this machine, or else the only endpoint. A service belongs to one
    /// board, so the choice must be unambiguous.
    pub(crate) async fn find(session: &Session) -> CliResult<LocalBoard<'_>> {
        let client = &session.client;
        if let Some(board) = ServiceBoard::find_local(client).await {
            return Ok(LocalBoard(board));
        }

        match session.endpoints() {
            [endpoint] => Ok(LocalBoard(ServiceBoard { client, endpoint })),
            _ => Err(CliError::usage(
                "cannot tell which board the service belongs to. \
                 Run this command on that board, or pass only that board to --endpoints",
            )),
        }
    }

    /// Picks the first endpoint that responds, for a request that any board can handle.
    pub(crate) async fn any(session: &Session) -> CliResult<LocalBoard<'_>> {
        let mut failure = CliError::usage("no endpoint is given");

        for endpoint in session.endpoints() {
            let board = LocalBoard(ServiceBoard { client: &session.client, endpoint });
            match board.0.send("GET", "/version", "").await {
                Err(error @ BoardError::NoResponse(_)) => failure = board.explain(error).of_read(),
                _ => return Ok(board),
            }
        }
        Err(failure)
    }

    pub(crate) async fn name(&self) -> CliResult<String> {
        self.send("GET", "/self/board", "").await
    }

    /// Adds or replaces an instance, and prints the board's warnings. Returns whether that was a
    /// change.
    pub(crate) async fn add(&self, description: &Description) -> CliResult<bool> {
        let path = format!("/services/{}", description.definition.name);
        let response = self.send("PUT", &path, &description.json.to_string()).await?;
        for warning in response.lines().skip(1) {
            errln!("{warning}");
        }
        Ok(!response.ends_with(UNCHANGED_MARKER))
    }

    /// Like `add`, for a description in Consul's format.
    pub(crate) async fn add_from_consul(&self, json: &Value) -> CliResult<bool> {
        let path = "/v1/agent/service/register?replace-existing-checks&report-unchanged";
        // The response is empty, unless it is the marker.
        Ok(self.send("PUT", path, &json.to_string()).await?.is_empty())
    }

    pub(crate) async fn send_heartbeat(&self, id: &InstanceId) -> CliResult {
        self.request("PUT", id, "/pass", "").await?;
        Ok(())
    }

    pub(crate) async fn report_failure(&self, id: &InstanceId, reason: &str) -> CliResult {
        self.request("PUT", id, "/fail", reason).await?;
        Ok(())
    }

    /// Removes an instance, and returns the board's confirmation.
    pub(crate) async fn remove(&self, id: &InstanceId) -> CliResult<String> {
        self.request("DELETE", id, "", "").await
    }

    /// Keeps a temporary instance registered, and prints the board's warnings.
    pub(crate) async fn renew(&self, instance: &mut TemporaryInstance) -> CliResult {
        for warning in instance.renew(self.0).await.map_err(|error| self.explain(error))? {
            errln!("{warning}");
        }
        Ok(())
    }

    /// Like `remove`, but keeps a permanent instance with the same ID.
    pub(crate) async fn remove_temporary(&self, instance: &TemporaryInstance) -> CliResult {
        instance.remove(self.0).await.map_err(|error| self.explain(error))
    }

    /// Returns the instance after its first health check, or `None` after a timeout.
    pub(crate) async fn wait_for_first_check(&self, id: &InstanceId) -> Option<Instance> {
        // A check that follows Consul's rules is published as critical before it has run.
        let has_not_run = |check: &CheckState| {
            check.status == Status::Critical && check.output.is_empty() && check.kind != "heartbeat"
        };

        let started = Instant::now();
        while started.elapsed() < FIRST_CHECK_TIMEOUT {
            if let Some(instance) = self.published(id).await
                && !instance.checks.iter().any(has_not_run)
            {
                return Some(instance);
            }
            Timer::after(POLL_INTERVAL).await;
        }
        None
    }

    /// Waits briefly until the published instance differs from `previous`.
    pub(crate) async fn wait_for_change(&self, id: &InstanceId, previous: &Instance) {
        let deadline = Instant::now() + RECHECK_TIMEOUT;
        while Instant::now() < deadline && self.published(id).await.as_ref() == Some(previous) {
            Timer::after(POLL_INTERVAL).await;
        }
    }

    pub(crate) async fn published(&self, id: &InstanceId) -> Option<Instance> {
        let path = format!("/self/services/{}", percent_encode(&id.id, &[]));
        let text = self.send("GET", &path, "").await.ok()?;
        Instance::parse(text.as_bytes())
    }

    /// Sends a request about an instance. Returns the body of a successful response.
    /// `suffix` is appended to the path `/services/NAME`. `suffix` and `body` may be empty.
    async fn request(
        &self,
        method: &str,
        id: &InstanceId,
        suffix: &str,
        body: &str,
    ) -> CliResult<String> {
        let mut path = format!("/services/{}{suffix}", id.service);
        if !id.is_default() {
            path += &format!("?id={}", percent_encode(&id.id, &[]));
        }
        self.send(method, &path, body).await
    }

    /// Returns the body of a successful response.
    pub(crate) async fn send(&self, method: &str, path: &str, body: &str) -> CliResult<String> {
        match self.0.send(method, path, body).await {
            Err(error @ BoardError::NoResponse(_)) if method == "GET" => {
                Err(self.explain(error).of_read())
            }
            Err(error @ BoardError::NoResponse(_)) => {
                Err(self.explain(error).warn_if_outcome_unknown())
            }
            result => result.map_err(|error| self.explain(error)),
        }
    }

    fn explain(&self, error: BoardError) -> CliError {
        let endpoint = self.0.endpoint;
        match error {
            // The generic response for an unknown path, as opposed to an error about this service.
            BoardError::Rejected { status: 404, text } if text.starts_with("404") => {
                let message =
                    format!("{endpoint} runs a version of Solder that lacks this command");
                CliError::other(message).with_code(ErrorCode::Unsupported)
            }
            BoardError::Rejected { status, text } => {
                CliError::other(&text).with_code(error_code(status, &text))
            }
            BoardError::NoResponse(error) => {
                let message = if error.kind().is_server_certificate() {
                    error.to_string()
                } else {
                    format!("{error}: {}", server_down([&*endpoint.to_string()]))
                };
                CliError::other(message).with_code(connection_error_code(&error))
            }
        }
    }
}

/// Classifies a failed request. These routes respond with plain text, and not with a gRPC code.
fn error_code(status: u16, text: &str) -> ErrorCode {
    if let Some(code) = ErrorCode::of_kind(ErrorKind::of_message(text)) {
        return code;
    }

    match status {
        400 => ErrorCode::Rejected,
        401 => ErrorCode::LoginRequired,
        403 => ErrorCode::PermissionDenied,
        404 => ErrorCode::NotFound,
        429 => ErrorCode::LimitReached,
        501 => ErrorCode::Unsupported,
        503 => ErrorCode::Unavailable,
        504 => ErrorCode::OutcomeUnknown,
        _ => ErrorCode::Failed,
    }
}

/// Classifies a request without a response. Unless it was never sent, it may have taken effect.
fn connection_error_code(error: &PlainError) -> ErrorCode {
    let mut causes = iter::successors(error.source(), |&cause| cause.source());
    let io_error = causes.find_map(|cause| cause.downcast_ref::<io::Error>());

    if error.kind().is_server_certificate() || error.kind().is_client_certificate() {
        ErrorCode::Certificate
    } else if io_error.is_some_and(|error| error.kind() == io::ErrorKind::ConnectionRefused) {
        ErrorCode::Unreachable
    } else {
        ErrorCode::OutcomeUnknown
    }
}
