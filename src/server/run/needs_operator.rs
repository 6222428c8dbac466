//! Handles errors that only an operator can fix, such as an expired invite URL or removal from the
//! cluster.
//!
//! Under a service manager the process does not exit right away, because it would be restarted
//! every few seconds forever. Instead it reports the fix to clients and in `systemctl status`.
//! After a long pause it exits, and the restart is the next attempt.
//!
//! ```text
//!   serve --ServeError--> re-exec with REASON_VARIABLE set --> reports it to clients --pause--> exits, is restarted
//! ```
//!
//! The process re-executes itself because the failed server may still hold its sockets, files and
//! memory.

use std::env;
use std::os::unix::process::CommandExt as _;
use std::process::Command;
use std::time::Duration;

use solder_base::signal::within;
use solder_node::member::FatalError;

use super::waiting::WaitingServer;
use super::{Listeners, notify, signals};
use crate::config::Settings;

/// The environment variable that survives the re-exec. It holds the pause in seconds, a space, and
/// the reason.
const REASON_VARIABLE: &str = "SOLDER_HELD_FOR";

/// The default pause. It is long, because most problems need a manual fix on this board.
const RETRY_DELAY: Duration = Duration::from_secs(1800);

/// The pause if the cluster does not know this board. The operator may be about to run
/// `solder member add` elsewhere.
const UNKNOWN_MEMBER_RETRY_DELAY: Duration = Duration::from_secs(60);

/// An error that keeps the board from serving.
pub(super) struct ServeError {
    /// One line that includes the fix.
    message: String,
    /// How long to wait before the next attempt. With `None`, the process exits immediately.
    retry_delay: Option<Duration>,
}

impl ServeError {
    /// An error that only an operator can fix.
    pub(super) fn needs_operator(message: String) -> ServeError {
        ServeError { message, retry_delay: Some(RETRY_DELAY) }
    }

    /// The error for a board that the cluster's members do not know.
    pub(super) fn unknown_member(message: String) -> ServeError {
        ServeError { message, retry_delay: Some(UNKNOWN_MEMBER_RETRY_DELAY) }
    }

    /// Re-executes the process to wait, if there is a pause and a service manager. Otherwise
    /// returns the error message.
    pub(super) fn reexec_or_message(self) -> String {
        let Some(pause) = self.retry_delay.filter(|_| notify::has_service_manager()) else {
            return self.message;
        };
        // An upgrade may have replaced the executable.
        let program = env::current_exe().ok().filter(|program| program.exists());
        let error = Command::new(program.unwrap_or_else(|| "/proc/self/exe".into()))
            .args(env::args_os().skip(1))
            .env(REASON_VARIABLE, format!("{} {}", pause.as_secs(), self.message))
            .exec();
        log::debug!("cannot restart the process: {error}");
        self.message
    }
}

impl From<FatalError> for ServeError {
    fn from(FatalError { message, is_permanent }: FatalError) -> ServeError {
        ServeError { message, retry_delay: is_permanent.then_some(RETRY_DELAY) }
    }
}

impl From<String> for ServeError {
    fn from(message: String) -> ServeError {
        ServeError { message, retry_delay: None }
    }
}

/// Returns the pause and the reason if this process was re-executed to wait, or `None` if it should
/// serve.
pub(super) fn inherited_error() -> Option<(Duration, String)> {
    let value = env::var(REASON_VARIABLE).ok()?;
    let (seconds, message) = value.split_once(' ')?;
    Some((Duration::from_secs(seconds.parse().ok()?), message.to_owned()))
}

/// Reports the error to clients until the pause is over or a stop signal arrives.
pub(super) fn report_and_wait(
    settings: &Settings,
    pause: Duration,
    message: &str,
) -> Result<(), String> {
    let sockets = Listeners::bind(settings)?;
    let waiting = WaitingServer::new(&sockets, settings);
    waiting.set_reason(message);
    notify::needs_operator(message);
    let minutes = pause.as_secs() / 60;
    log::error!(
        "{message}. Solder retries in {minutes} min. To retry now, run `systemctl restart solder`"
    );
    waiting.respond_during(within(pause, signals::wait_for_termination()));
    notify::stopping();
    Ok(())
}
