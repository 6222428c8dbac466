//! Reloads the service, and finds out how the reload has ended.
//!
//! `systemctl reload` reports only "Job failed". So the unit's reload command leaves its
//! [`Outcome`] as JSON in a file under `/run`, which only root can read.

use std::path::Path;
use std::{fs, io};

use serde::{Deserialize, Serialize};
use solder_base::system::{if_exists, write_atomic};

use super::{UNIT, systemctl};
use crate::{CliError, CliResult};

const OUTCOME_FILE: &str = "/run/solder-reload.json";

/// The end of the latest reload, with a text for the user.
#[derive(Serialize, Deserialize)]
pub enum Outcome {
    Applied(String),
    Failed(String),
}

impl Outcome {
    pub fn save(&self) -> io::Result<()> {
        write_atomic(Path::new(OUTCOME_FILE), &serde_json::to_string(self)?)
    }

    fn load() -> Option<Outcome> {
        serde_json::from_slice(&fs::read(OUTCOME_FILE).ok()?).ok()
    }
}

/// Returns once the service runs with the current config files. The caller must be root.
pub fn reload_service() -> CliResult {
    reload_with_summary()?;
    Ok(())
}

/// Reloads the service, and returns what has changed. There is no summary if the operator has
/// replaced the unit's reload command.
pub fn reload_with_summary() -> CliResult<Option<String>> {
    match run_reload_job()? {
        Some(summary) => Ok(Some(summary)),
        // systemd merges a reload into a start that is in progress, although the server may have
        // read its files already.
        None => run_reload_job(),
    }
}

fn run_reload_job() -> CliResult<Option<String>> {
    if_exists(fs::remove_file(OUTCOME_FILE))
        .map_err(|error| CliError::file(Path::new(OUTCOME_FILE), &error))?;

    // The default job mode would cancel a stop that is in progress.
    let job = systemctl(&["reload", "--job-mode=fail", UNIT]);

    match (job, Outcome::load()) {
        (Ok(_), Some(Outcome::Applied(summary))) => Ok(Some(summary)),
        (Ok(_), _) => Ok(None),
        (Err(_), Some(Outcome::Failed(message))) => Err(CliError::other(message)),
        (Err(error), _) => Err(error.into()),
    }
}
