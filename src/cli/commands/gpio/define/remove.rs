//! `gpio remove`: deletes a device's file on this board, and lists the rules that outlive it.

use serde::Serialize;
use solder_device_logic::DeviceName;

use super::error::DefineError;
use super::files::ServiceFiles;
use super::local_server::LocalServer;
use super::{cleanup, parse_name};
use crate::{CliResult, Format, Output, Report, Session};

#[derive(Serialize)]
struct RemoveReport {
    device: String,
    /// The file that was deleted.
    path: String,
    /// The service is running, and so has applied the change.
    running: bool,
    /// False if another file still defines the device.
    removed: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    defined_in: Option<String>,
}

impl Report for RemoveReport {
    fn write_text(&self, output: &mut Output, _: Format) {
        let device = &self.device;
        output.line(format_args!("Deleted {}", self.path));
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
    let file = files.find(&name)?.ok_or_else(|| DefineError::NotDefined { name }.coded())?;

    files.stage(&file, None);
    let settings = files.settings()?;
    let server = LocalServer::find(session, &files.unit, &settings, board).await?;
    let other_file = files.definition(&file.name)?.map(|other| other.path);

    let running = files.unit.is_running;
    let removed = other_file.is_none();
    files.commit(&file)?;

    let device = DeviceName::new(&server.board, &file.name);
    session.printer().print(&RemoveReport {
        device: device.to_string(),
        path: file.path.display().to_string(),
        running,
        removed,
        defined_in: other_file.map(|path| path.display().to_string()),
    })?;

    if running && removed {
        print_remaining_rules(&device, &server).await;
    }
    Ok(())
}

async fn print_remaining_rules(device: &DeviceName, server: &LocalServer) {
    match server.stored_keys().await.map(|stored| cleanup::script(device, &stored)) {
        Ok(Some(script)) => errln!(
            "Rules or limits still refer to {device}, and apply to the next device with that \
             name. If it is safe to do without them, remove only those references:\n{script}"
        ),
        Ok(None) => {}
        Err(error) => errln!("Warning: cannot check for rules that refer to {device}: {error}"),
    }
}
