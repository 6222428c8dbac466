//! Handles errors that only an operator can fix, such as an expired invite URL or removal from the
//! cluster.
//!
//! Under a service manager the process does not exit right away, because it would be restarted
//! every few seconds forever. Instead it reports the fix to clients and in `systemctl status`.
//! After a long pause it exits, and the restart is the next attempt.
//!
//! 1. Serving fails with a [`ServeError`].
//! 2. The process re-executes itself with `REASON_VARIABLE` set.
//! 3. The new process reports the reason to clients until the pause is over.
//! 4. It exits, and the service manager restarts it.
//!
//! The process re-executes itself because the failed server may still hold its sockets, files and
//! memory.

use std::env;
use std::os::unix::process::CommandExt as _;
use std::process::Command;
use std::time::Duration;

use solder_base::signal::within;
use solder_config::Settings;

use super::component::Components;
use super::error::ServeError;
use super::waiting::WaitingServer;
use super::{Listeners, notify, signals};

/// The environment variable that survives the re-exec. It holds the pause in seconds, a space, and
/// the reason.
const REASON_VARIABLE: &str = "SOLDER_HELD_FOR";

/// Re-executes the process to wait for the operator. Returns if the error calls for no pause, or if
/// there is no service manager.
pub(super) fn reexec_to_wait(error: &ServeError) {
    let Some(pause) = error.retry_delay() else { return };
    if !notify::has_service_manager() {
        return;
    }

    // An upgrade may have replaced the executable.
    let program = match env::current_exe() {
        Ok(program) if program.exists() => program,
        _ => "/proc/self/exe".into(),
    };

    let exec_error = Command::new(program)
        .args(env::args_os().skip(1))
        .env(REASON_VARIABLE, format!("{} {error}", pause.as_secs()))
        .exec();
    log::debug!("cannot restart the process: {exec_error}");
}

/// Returns the pause and the reason if this process was re-executed to wait, or `None` if it should
/// serve.
pub(super) fn inherited_error() -> Option<(Duration, String)> {
    let value = env::var(REASON_VARIABLE).ok()?;
    let (seconds, message) = value.split_once(' ')?;
    let pause = Duration::from_secs(seconds.parse().ok()?);
    Some((pause, message.to_owned()))
}

/// Reports the error to clients until the pause is over or a stop signal arrives.
pub(super) fn report_and_wait(
    settings: &Settings,
    components: Components,
    pause: Duration,
    message: &str,
) -> Result<(), ServeError> {
    let sockets = Listeners::bind(settings, components)?;
    let waiting = WaitingServer::new(&sockets, settings, components);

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
