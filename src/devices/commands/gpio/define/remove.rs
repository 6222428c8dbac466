//! `gpio remove`: deletes a device's file on this board. The server then pauses its rules.

use serde::Serialize;
use solder_cli::{Format, Output, Report, Session};
use solder_cli_base::{CliError, CliResult};
use solder_device_logic::DeviceName;
use solder_device_runtime::record_deletion;

use super::parse_name;
use crate::definitions::files::ServiceFiles;
use crate::definitions::leftovers;
use crate::definitions::local_server::LocalServer;

#[derive(Serialize)]
struct RemoveReport {
    device: String,
    /// The file that was deleted, if there was one.
    path: Option<String>,
    /// The service is running, and so has applied the change.
    running: bool,
    /// False if another file still defines the device.
    removed: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    defined_in: Option<String>,
}

impl Report for RemoveReport {
    fn write_unchanged(&self, output: &mut Output, _: Format) {
        output.line(format_args!("No config file defines {}. Nothing was changed", self.device));
    }

    fn write_text(&self, output: &mut Output, _: Format) {
        let device = &self.device;
        if let Some(path) = &self.path {
            output.line(format_args!("Deleted {path}"));
        }
        output.line(match &self.defined_in {
            _ if !self.running => "The service is stopped, so nothing was switched".to_owned(),
            Some(other) => format!("{device} is still defined in {other}"),
            None => format!("{device} was removed"),
        });
    }
}

pub(crate) async fn run(name: &str, session: &Session) -> CliResult {
    let (board, name) = parse_name(name)?;
    let mut files = ServiceFiles::lock("gpio remove")?;
    let Some(file) = files.find(&name)? else {
        return finish_removal(&files, board, &name, session).await;
    };

    files.stage(&file, None);
    let settings = files.settings()?;
    let server = LocalServer::find(session, &files.unit, &settings, board).await?;
    let other_file = files.definition(&file.name)?.map(|other| other.path);

    let running = files.unit.is_running;
    let removed = other_file.is_none();
    if removed && !running {
        record_deletion(&settings.data_dir, &file.name)
            .map_err(|error| CliError::file(&settings.data_dir, &error))?;
    }
    files.commit(&file)?;

    let device = DeviceName::new(&server.board, &file.name);
    let report = RemoveReport {
        device: device.to_string(),
        path: Some(file.path.display().to_string()),
        running,
        removed,
        defined_in: other_file.map(|path| path.display().to_string()),
    };
    session.printer().print_change(&report, true)?;

    if running && removed {
        leftovers::print_remaining(&device, &server).await;
    }
    Ok(())
}

/// Handles a device without a file. An earlier command may have been interrupted before its reload.
async fn finish_removal(
    files: &ServiceFiles,
    board: Option<&str>,
    name: &str,
    session: &Session,
) -> CliResult {
    let server = LocalServer::find(session, &files.unit, &files.settings()?, board).await?;
    let device = DeviceName::new(&server.board, name).to_string();
    let runs_device = async || {
        let devices = server.own_devices().await.ok()?.devices;
        Some(devices.keys().any(|known| known.to_lowercase() == device.to_lowercase()))
    };

    let running = files.unit.is_running;
    let before = if running { runs_device().await } else { Some(false) };
    if before != Some(false) {
        files.reload()?;
    }

    let after = if before == Some(false) { before } else { runs_device().await };
    let changed = before == Some(true) && after != Some(true);
    if changed {
        leftovers::print_remaining(&DeviceName::new(&server.board, name), &server).await;
    }

    let report = RemoveReport { device, path: None, running, removed: true, defined_in: None };
    session.printer().print_change(&report, changed)
}
