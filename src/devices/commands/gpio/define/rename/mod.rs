//! `gpio rename`: changes a device's name in its config file, and waits until the server has moved
//! the device's keys. [`RenameNotes`] explains why a crash cannot separate the two.

mod report;

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use async_io::Timer;
use clap::Args;
use solder_base::system::rename_durably;
use solder_base::types::crash_point;
use solder_cli::Session;
use solder_cli_base::{CliError, CliResult, Progress};
use solder_config::Settings;
use solder_device_logic::{DeviceName, DeviceState};
use solder_device_runtime::RenameNotes;

use self::report::RenameReport;
use super::parse_name;
use crate::commands::gpio::numeric_value;
use crate::definitions::error::DefineError;
use crate::definitions::files::{DeviceFile, ServiceFiles};
use crate::definitions::local_server::LocalServer;
use crate::definitions::{config_text, new_name};
use crate::settings::HasDevices as _;

/// The move is one transaction, but may have to wait for an election or a slow SD card.
const MOVE_TIMEOUT: Duration = Duration::from_secs(30);
/// The state is only informative, so the command does not wait for a slow sensor.
const STATE_TIMEOUT: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Args)]
pub(crate) struct RenameArgs {
    /// The device's current name, for example lamp.
    old: String,
    /// Its new name.
    new: String,
}

struct Rename {
    files: ServiceFiles,
    /// The settings before the rename.
    settings: Settings,
    server: LocalServer,
    old: DeviceName,
    new: DeviceName,
}

pub(crate) async fn run(args: &RenameArgs, session: &Session) -> CliResult {
    let mut rename = Rename::begin(args, session).await?;
    let before = rename.running_state(&rename.old).await;

    // After a change of letter case, the old name still finds the device.
    let has_new_case = rename.old == rename.new && parse_name(&args.old)?.1 != rename.new.name;
    let (path, changed) = match rename.files.definition(&rename.old.name)? {
        Some(file) if has_new_case => (file.path, false),
        Some(file) => (rename.change_config(&file).await?, true),
        None => rename.resume(before.is_some())?,
    };

    let running = rename.files.unit.is_running;
    let has_moved = if running && !has_new_case {
        rename.wait_for_move().await?
    } else {
        !rename.is_pending()?
    };
    let state = if running { rename.first_state().await } else { None };
    let report = RenameReport {
        device: rename.new.to_string(),
        renamed_from: rename.old.to_string(),
        path: path.display().to_string(),
        running,
        pending: !has_moved,
        value: state.as_ref().and_then(|state| numeric_value(&state.state)),
        state,
    };

    session.printer().print_change(&report, changed)?;
    if changed {
        report.print_notes(before.as_ref());
    }
    Ok(())
}

impl Rename {
    /// Locks the config files, and resolves both names.
    async fn begin(args: &RenameArgs, session: &Session) -> CliResult<Rename> {
        let (old_board, old) = parse_name(&args.old)?;
        let (new_board, new) = parse_name(&args.new)?;
        if new.len() > RenameNotes::NAME_BYTES_MAX {
            return Err(DefineError::NameTooLong.coded());
        }

        let files = ServiceFiles::lock("gpio rename")?;
        let settings = files.settings()?;
        let server = LocalServer::find(session, &files.unit, &settings, old_board).await?;
        if new_board.is_some_and(|board| !server.is_named(board)) {
            return Err(DefineError::MovesBoard { own: server.board }.coded());
        }

        let old = files.definition(&old)?.map_or(old, |file| file.name);
        let old = DeviceName::new(&server.board, &old);
        let new = DeviceName::new(&server.board, &new);
        Ok(Rename { files, settings, server, old, new })
    }

    /// Continues an earlier command that has changed the config. Returns the device's file, and
    /// whether the server had yet to apply the change.
    fn resume(&self, runs_old_name: bool) -> CliResult<(PathBuf, bool)> {
        let is_pending = self.is_pending()?;
        let file = self.files.definition(&self.new.name)?;
        let Some(file) = file.filter(|_| is_pending || !runs_old_name) else {
            return Err(DefineError::NotDefined { name: self.old.name.clone() }.coded());
        };

        if is_pending {
            self.files.reload()?;
        }
        Ok((file.path, runs_old_name))
    }

    /// Returns the device's file, which may have a new name too.
    async fn change_config(&mut self, file: &DeviceFile) -> CliResult<PathBuf> {
        self.check_name_is_free().await?;
        self.check_keys().await?;
        let new_path = self.files.path_after_rename(file, &self.new.name)?;
        self.stage(file)?;

        let result = self.commit(&file.path, &new_path).await;
        self.files.delete_abandoned_notes();
        result.map(|()| new_path)
    }

    async fn check_name_is_free(&self) -> CliResult {
        let name = self.new.name.clone();
        if self.new == self.old {
            return Err(DefineError::SameName { name }.coded());
        }

        // Names that differ only in case are the same name, so this may find the device itself.
        if let Some(other) = self.files.definition(&name)?.filter(|it| it.name != self.old.name) {
            return Err(DefineError::NameTaken { name: other.name, path: other.path }.coded());
        }

        match self.files.pending_renames()?.remove(&name) {
            Some(new) if new != self.old.name => {
                Err(DefineError::RenamePending { old: name, new }.coded())
            }
            None if self.running_state(&self.new).await.is_some() => {
                Err(DefineError::NameRunning { name }.coded())
            }
            _ => Ok(()),
        }
    }

    async fn check_keys(&self) -> CliResult {
        let stored = self.server.stored_keys_of(&self.files.unit, &self.settings).await?;

        let mut former = vec![self.old.clone()];
        for (name, current) in self.files.pending_renames()? {
            if current == self.old.name {
                former.push(DeviceName::new(&self.old.board, &name));
            }
        }
        new_name::check_keys(&stored, &former, &self.new).map_err(DefineError::coded)
    }

    /// Edits the file in memory, and checks that the devices differ in nothing but the name.
    fn stage(&mut self, file: &DeviceFile) -> CliResult {
        let mut expected =
            self.settings.devices().cloned().ok_or_else(|| DefineError::GpioOff.coded())?;
        if let Some(device) = expected.devices.remove(&self.old.name) {
            expected.devices.insert(self.new.name.clone(), device);
        }

        let original = self.files.content(file).to_vec();
        let renamed = config_text::rename(&original, &self.old.name, &self.new.name, |content| {
            self.files.stage_bytes(file, content);
            self.files.device_names().is_ok_and(|names| names.contains(&self.new.name))
        });
        self.files.stage_bytes(file, &renamed);

        if self.files.settings()?.devices() != Some(&expected) {
            let DeviceFile { name, path } = file;
            return Err(DefineError::NotEditable { name: name.clone(), path: path.clone() }.coded());
        }
        Ok(())
    }

    /// Writes the note and the staged file, and reloads. Undoes the change if that fails.
    async fn commit(&self, path: &Path, new_path: &Path) -> CliResult {
        self.write_note(&self.old, &self.new)?;
        crash_point("rename-noted");
        let edit = self.files.rewrite(path)?;
        crash_point("rename-written");

        let Err(error) = move_file(path, new_path).and_then(|()| self.files.reload()) else {
            return Ok(());
        };

        // If the server has applied the change anyway, the keys must follow the device back.
        let may_have_applied =
            self.files.unit.is_running && self.running_state(&self.old).await.is_none();
        Err(self.files.roll_back(path, &error, || {
            if may_have_applied {
                self.write_note(&self.new, &self.old)?;
            }
            move_file(new_path, path)?;
            Ok(edit.undo()?)
        }))
    }

    fn write_note(&self, from: &DeviceName, to: &DeviceName) -> CliResult {
        let result = self.files.rename_notes()?.add(&from.name, &to.name);
        result.map_err(|error| CliError::file(&self.settings.data_dir, &error))
    }

    fn is_pending(&self) -> CliResult<bool> {
        Ok(self.files.pending_renames()?.get(&self.old.name) == Some(&self.new.name))
    }

    /// Waits until the keys have moved. Returns false if that needs a quorum first.
    async fn wait_for_move(&self) -> CliResult<bool> {
        let _progress = Progress::start(format_args!("moving the keys of {}", self.old));
        let not_moved =
            || DefineError::NotMoved { old: self.old.name.clone(), new: self.new.name.clone() };

        let deadline = Instant::now() + MOVE_TIMEOUT;
        while self.is_pending()? {
            if self.running_state(&self.new).await.is_some() && !self.server.has_quorum().await {
                return Ok(false);
            }
            if Instant::now() >= deadline {
                return Err(not_moved().coded());
            }
            Timer::after(POLL_INTERVAL).await;
        }

        // The server skips a move that is too large, unless an output would lose its limit.
        match self.server.stored_keys().await {
            Ok(stored) if stored.naming(&self.old).next().is_none() => Ok(true),
            _ => Err(not_moved().coded()),
        }
    }

    async fn first_state(&self) -> Option<DeviceState> {
        let deadline = Instant::now() + STATE_TIMEOUT;
        loop {
            let state = self.running_state(&self.new).await;
            let is_final = state.as_ref().is_some_and(|it| it.is_known() || it.number.is_some());
            if is_final || Instant::now() >= deadline {
                return state;
            }
            Timer::after(POLL_INTERVAL).await;
        }
    }

    /// Returns `None` unless the server confirms that it runs this device.
    async fn running_state(&self, device: &DeviceName) -> Option<DeviceState> {
        if !self.files.unit.is_running {
            return None;
        }
        self.server.own_devices().await.ok()?.devices.remove(&device.to_string())
    }
}

/// Does nothing if the file is already at `to`.
fn move_file(from: &Path, to: &Path) -> CliResult {
    if from == to || !from.exists() {
        return Ok(());
    }
    rename_durably(from, to).map_err(|error| CliError::file(to, &error))
}
