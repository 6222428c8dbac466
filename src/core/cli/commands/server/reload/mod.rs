//! `solder reload`: applies the edited config files to the running service.
//!
//! A user's call only asks systemd for a reload. systemd then runs this command again, as root
//! inside `solder.service`, and that process leads the reload.
//!
//! Device programs and `fail-safe` use root's copy of the configuration, so the server and the copy
//! must change together:
//!
//! 1. Root reads the files, and sends them to the server, which compares them with what it reads.
//! 2. The server retires removed and redefined outputs: it holds them at their safe level.
//! 3. Root replaces its copy. This is the commit point.
//! 4. Root closes its side of the connection. The server reads the copy, and applies the new files
//!    if the copy has them. Otherwise it cancels the reload.
//!
//! The connection also closes if root is killed, so the server always follows the copy. Root takes
//! no settings from the server, because the server's user must not choose which programs run.

mod connection;

use std::time::{Duration, Instant};
use std::{env, io};

use rustix::process::geteuid;
use serde::Serialize;
use solder_base::logging::hide_secrets;
use solder_config::{ConfigError, HostInfo, Sources};
use solder_daemon::reload::{Request, Response};
use solder_daemon::signals;

use self::connection::{Connection, ConnectionError};
use super::start_config;
use crate::support::systemd::Unit;
use crate::support::systemd::config_copy::{self, ConfigCopy, PersistError, RUNTIME_FILE};
use crate::support::systemd::reload::{Outcome, reload_with_summary};
use crate::support::systemd::service_user::ServiceUser;
use crate::{
    CliError, CliResult, ErrorCode, Format, GlobalArgs, Output, Printer, Report, sections,
};

/// systemd kills this command after 90 s, without an explanation.
const TIME_LIMIT: Duration = Duration::from_secs(80);

/// How often to start over if a file changes between root's read and the server's.
const RETRIES_MAX: u32 = 3;

#[derive(Debug, thiserror::Error)]
enum ReloadError {
    #[error(transparent)]
    Config(#[from] ConfigError),
    #[error(transparent)]
    Connection(#[from] ConnectionError),
    #[error("{message}")]
    Rejected { message: String },
    #[error(
        "the config files kept changing during the reload, so nothing was applied. Try again, or \
         run `sudo systemctl restart solder` instead"
    )]
    FilesChanged,
    #[error("cannot write {RUNTIME_FILE}: {0}. The previous configuration is still running")]
    Commit(io::Error),
    #[error("the server sent an unexpected response. Run `sudo systemctl restart solder` instead")]
    UnexpectedResponse,
}

#[derive(Serialize)]
struct ReloadReport {
    /// What has changed. `None` if the unit reloads the server with a signal.
    summary: Option<String>,
}

impl Report for ReloadReport {
    fn write_text(&self, output: &mut Output, _: Format) {
        if let Some(summary) = &self.summary {
            output.line(summary);
        }
    }
}

pub(crate) fn run(globals: GlobalArgs, printer: Printer) -> CliResult {
    if config_copy::own_invocation().is_some() {
        run_in_service(printer).map_err(CliError::daemon)
    } else {
        ask_systemd(globals, printer)
    }
}

fn ask_systemd(globals: GlobalArgs, printer: Printer) -> CliResult {
    // A copy of the unit under another name must not reload `solder.service` in its place.
    let is_in_other_unit = env::var_os("MAINPID").is_some();
    if is_in_other_unit || Unit::find().is_none() {
        return Err(CliError::other(
            "this command reloads only solder.service. To reload another server, send it SIGHUP",
        )
        .with_code(ErrorCode::Unsupported));
    }
    if !geteuid().is_root() {
        return Err(CliError::other("only root can reload the service. Run `sudo solder reload`")
            .with_code(ErrorCode::PermissionDenied));
    }

    // A broken login or endpoint must not prevent a reload, which needs neither.
    if let Ok(session) = crate::Session::new(globals, true, false) {
        for extension in crate::Program::running().commands {
            extension.confirm_reload(&session)?;
        }
    }

    let before = ConfigCopy::current();
    let report = ReloadReport { summary: reload_with_summary()? };
    // Without root's copy, nothing shows that the server already had these files.
    let copies = before.zip(ConfigCopy::current());
    let changed =
        copies.as_ref().is_none_or(|(old, new)| !old.sources.has_same_files(&new.sources));
    printer.print_change(&report, changed)?;

    // The reload has succeeded, even if the files have become invalid since.
    if let Some((old, new)) = copies
        && let Ok(new) = new.sources.for_restart().settings(sections())
    {
        super::check_config::print_new_warnings(
            old.sources.for_restart().settings(sections()).ok().as_ref(),
            &new,
        );
    }
    let _ = super::check_config::warn_of_missing_hardware();
    Ok(())
}

fn run_in_service(printer: Printer) -> CliResult {
    // `systemctl kill --signal HUP` signals every process of the unit. Only the server acts on it.
    signals::remember_hangups();

    let outcome = match reload_with_retries() {
        Ok(summary) => Outcome::Applied(summary),
        Err(error) => Outcome::Failed(hide_secrets(&error.to_string()).to_string()),
    };
    if let Err(error) = outcome.save() {
        errln!("Warning: cannot save the result of the reload: {error}");
    }

    match outcome {
        Outcome::Applied(summary) => printer.print(&ReloadReport { summary: Some(summary) }),
        Outcome::Failed(message) => Err(CliError::other(message)),
    }
}

fn reload_with_retries() -> Result<String, ReloadError> {
    let deadline = Instant::now() + TIME_LIMIT;
    for _ in 0..RETRIES_MAX {
        match reload(deadline) {
            // With either error, the server has found other files than root.
            Err(ReloadError::FilesChanged | ReloadError::Config(_)) => {}
            result => return result,
        }
    }
    reload(deadline)
}

/// Runs the steps at the top of this file, and returns a summary of the changes.
fn reload(deadline: Instant) -> Result<String, ReloadError> {
    let mut server = Connection::open(deadline)?;

    // A unit without `gpio.conf` has no copy, and so nothing to commit.
    let copy = ConfigCopy::current();
    let edited = copy.as_ref().map(|copy| copy.sources.reread(sections())).transpose();

    // The server is asked even if the files are invalid, so that `solder status` shows the error.
    server.send(&Request {
        sources: edited.as_ref().ok().cloned().flatten(),
        changed_variables: changed_variables(copy.as_ref())?,
        fallback_reason: copy.as_ref().and_then(remaining_fallback_reason),
    })?;
    let mut response = server.receive()?;
    if let Response::Failed { message } = response {
        return Err(ReloadError::Rejected { message });
    }
    let edited = edited?;

    let mut warning = None;
    if matches!(response, Response::Retired) {
        if let Some((copy, edited)) = copy.zip(edited) {
            warning = commit(&copy, edited)?;
        }
        server.finish_sending()?;
        response = server.receive()?;
    }

    match response {
        Response::Applied { summary, needs_restart } => {
            Ok(describe(summary, &needs_restart, warning))
        }
        Response::Failed { message } => Err(ReloadError::Rejected { message }),
        Response::Changed => Err(ReloadError::FilesChanged),
        Response::Retired => Err(ReloadError::UnexpectedResponse),
    }
}

/// systemd has read `/etc/default/solder` again for this process, but not for the server.
fn changed_variables(copy: Option<&ConfigCopy>) -> Result<Vec<String>, ConfigError> {
    match copy {
        Some(copy) => Ok(copy.sources.changed_variables(&HostInfo::detect(sections())?)),
        None => Ok(Vec::new()),
    }
}

/// A fallback must last until a restart would succeed. The server cannot check that, because it
/// reloads the files with the variables and flags of the fallback.
fn remaining_fallback_reason(copy: &ConfigCopy) -> Option<String> {
    copy.fallback_reason.as_ref()?;
    start_config::current_error(&ServiceUser::of(Unit::find().as_ref()))
}

/// Replaces root's copy. At every step, the durable file includes the configuration in use.
/// Returns a warning if that file cannot be written.
fn commit(running: &ConfigCopy, edited: Sources) -> Result<Option<PersistError>, ReloadError> {
    if running.sources.has_same_files(&edited) {
        if running.fallback_reason.is_some() {
            running.replace(running.sources.clone()).map_err(ReloadError::Commit)?;
        }
        // This writes only if an earlier attempt to save the copy has failed or was interrupted.
        return Ok(running.persist().err());
    }

    // A failure matters only if the second write fails too.
    let _ = running.with_next(edited.clone()).persist();
    let committed = running.replace(edited).map_err(ReloadError::Commit)?;
    Ok(committed.persist().err())
}

fn describe(summary: String, needs_restart: &[String], warning: Option<PersistError>) -> String {
    let mut lines = vec![summary];
    if !needs_restart.is_empty() {
        let settings = needs_restart.join(", ");
        lines.push(format!("These settings need `sudo systemctl restart solder`: {settings}"));
    }
    if let Some(warning) = warning {
        lines.push(format!("Warning: {warning}"));
    }
    lines.join("\n")
}
