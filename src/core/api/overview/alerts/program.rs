//! Runs this board's `on-alert` program, and reports the condition `alert-failed` while the program
//! is missing or fails.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::time::{Duration, Instant};

use solder_base::blocking::unblock;
use solder_client::rpc::Condition;
use solder_client::rpc::conditions::{ALERT_FAILED, SERVICE_DOWN};
use solder_member::Cluster;
use solder_program_runner::alert::{self, Alert};
use solder_program_runner::{Program, ProgramError, ProgramFileError, ProgramRunner};

use super::tracker::Transition;
use crate::status::{Consequence, describe_consequences};

/// The directories that `ProtectHome` and `PrivateTmp` in `solder.service` hide from the server.
const HIDDEN_DIRS: [&str; 5] = ["/home", "/root", "/run/user", "/tmp", "/var/tmp"];

/// Starting a systemd unit costs much more than looking at a file.
const UNIT_CHECK_INTERVAL: Duration = Duration::from_secs(60);

pub(super) struct AlertProgram {
    cluster: Cluster,
    program: Program,
    runner: ProgramRunner,
    /// The last check found the program missing or not executable.
    has_file_error: bool,
    checked_in_unit_at: Option<Instant>,
}

impl AlertProgram {
    pub(super) fn new(cluster: Cluster, program: Program, runner: ProgramRunner) -> AlertProgram {
        AlertProgram { cluster, program, runner, has_file_error: false, checked_in_unit_at: None }
    }

    /// Switches to another program. The failures of the old program no longer matter.
    pub(super) fn replace(&mut self, program: Program) {
        self.program = program;
        self.has_file_error = false;
        self.checked_in_unit_at = None;
        self.cluster.clear(ALERT_FAILED);
    }

    /// Checks the program's file, so that a wrong path is noticed before the first alert.
    pub(super) async fn check_file(&mut self) {
        let program = self.program.clone();
        let result = unblock(move || program.check()).await;

        // A separate systemd unit can run programs that the server cannot see.
        let runs_in_unit = self.runner.0.is_some();
        let error = match result {
            Err(error) if runs_in_unit && may_be_hidden(&error) => {
                if self.checked_in_unit_at.is_some_and(|at| at.elapsed() < UNIT_CHECK_INTERVAL) {
                    return;
                }
                self.check_in_unit().await
            }
            result => result.err().map(|error| error.to_string()),
        };

        if let Some(error) = &error {
            let condition = ALERT_FAILED.report(format!("cannot send alerts: {error}"));
            if !self.has_file_error {
                log::warn!("{condition}");
            }
            self.cluster.report(condition);
        } else if self.has_file_error {
            self.cluster.clear(ALERT_FAILED);
        }
        self.has_file_error = error.is_some();
    }

    /// Returns what the unit finds wrong with the file. Other failures say nothing about the file.
    async fn check_in_unit(&mut self) -> Option<String> {
        self.checked_in_unit_at = Some(Instant::now());

        let check = self.runner.clone().run(alert::CHECK_NAME.into(), self.program.clone(), None);
        match check.await {
            Err(ProgramError::UnitCannotStart { message }) => Some(message),
            _ => None,
        }
    }

    /// Runs the program for one alert, and returns whether it succeeded.
    pub(super) async fn send(
        &self,
        condition: Condition,
        transition: Transition,
        consequences: &BTreeSet<Consequence>,
    ) -> bool {
        // The details of an instance already say what is left of its service.
        let sentences = if condition.is(SERVICE_DOWN) {
            Vec::new()
        } else {
            describe_consequences(consequences)
        };
        let Condition { code, severity, subject, mut details, fix, .. } = condition;
        for sentence in sentences {
            details = format!("{details}. {sentence}");
        }

        let alert = Alert {
            is_resolved: transition == Transition::Resolved,
            code,
            severity,
            subject,
            details,
            fix,
            board: self.cluster.name(),
        };

        let Err(error) = self.runner.send_alert(&self.program, &alert).await else { return true };
        let fix = "Solder keeps trying. Test the program with `sudo solder run-device alert/send`";
        self.cluster.warn(ALERT_FAILED.with(format!("cannot send an alert: {error}"), fix));
        false
    }

    /// Stops reporting a failed `send`. A problem with the program's file stays reported.
    pub(super) fn clear_send_failure(&self) {
        if !self.has_file_error {
            self.cluster.clear(ALERT_FAILED);
        }
    }
}

/// Returns whether the server's sandbox or permissions can explain the error.
fn may_be_hidden(error: &ProgramFileError) -> bool {
    let ProgramFileError::Unavailable { path, error } = error else { return false };
    error.kind() == ErrorKind::PermissionDenied
        || HIDDEN_DIRS.iter().any(|dir| path.starts_with(dir))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_program_that_the_sandbox_hides_may_exist() {
        let is_hidden = |path: &str, kind: ErrorKind| {
            may_be_hidden(&ProgramFileError::Unavailable { path: path.into(), error: kind.into() })
        };

        assert!(is_hidden("/home/pi/notify", ErrorKind::NotFound));
        assert!(is_hidden("/opt/private/notify", ErrorKind::PermissionDenied));
        assert!(!is_hidden("/usr/local/bin/notify", ErrorKind::NotFound));
    }
}
