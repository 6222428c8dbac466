//! The service's config files while one command changes a device in them.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::{env, io};

use solder_base::system::{create_private, sync_directory};
use solder_cli::sections;
use solder_cli_base::systemd::config_copy::ConfigCopy;
use solder_cli_base::systemd::config_edit::{FileEdit, require_permission};
use solder_cli_base::systemd::{Restart, Unit, UnitState, reload_service};
use solder_cli_base::{CliError, CliResult, ErrorCode};
use solder_config::{ConfigError, Definition, Item, Settings, Sources, TableName};
use solder_device_runtime::RenameNotes;

use super::device_flags::parse_value;
use super::error::DefineError;
use crate::settings::TABLES;
use crate::settings::edit::device_settings;

/// A device, and the file that defines it.
pub(crate) struct DeviceFile {
    /// The device's name as the file spells it.
    pub(crate) name: String,
    pub(crate) path: PathBuf,
}

pub(crate) struct ServiceFiles {
    pub(crate) unit: Unit,
    sources: Sources,
    directory: PathBuf,
    /// Keeps other commands from validating against files that are about to change.
    _lock: File,
}

impl ServiceFiles {
    /// Waits for other commands to finish, and reads the files.
    pub(crate) fn lock(command: &'static str) -> CliResult<ServiceFiles> {
        let unit = Unit::find().ok_or_else(|| DefineError::NoService.coded())?;
        require_permission(&unit.config_dir().join("conf.d"), command)?;

        let directory = read_sources(&unit)?
            .drop_in_directory()
            .ok_or_else(|| DefineError::NoDropIns.coded())?;
        let lock =
            lock_directory(&directory).map_err(|error| CliError::file(&directory, &error))?;

        // The service and its files may have changed while this command waited.
        let unit = Unit::find().ok_or_else(|| DefineError::NoService.coded())?;
        let sources = read_sources(&unit)?;
        let files = ServiceFiles { unit, sources, directory, _lock: lock };
        files.delete_abandoned_notes();
        Ok(files)
    }

    /// Finds the file of a device. Fails if replacing that file would lose anything else.
    pub(crate) fn find(&self, name: &str) -> CliResult<Option<DeviceFile>> {
        let definitions = self.sources.definitions(sections())?;
        let device = Item::table(&TABLES, name);

        // The main file comes first. If a drop-in duplicates its device, choose the drop-in.
        let found = definitions.iter().rfind(|definition| definition.item.matches(&device));
        let Some(Definition { item: Item::Table(table), path, line }) = found.cloned() else {
            return Ok(None);
        };

        let name = table.name;
        let items_in_file = definitions.iter().filter(|other| other.path == path).count();
        if items_in_file > 1 || !path.starts_with(&self.directory) {
            return Err(DefineError::SharedFile { name, path, line }.coded());
        }
        if path.is_symlink() {
            return Err(DefineError::LinkedFile { name, path }.coded());
        }
        Ok(Some(DeviceFile { name, path }))
    }

    /// Returns a file that defines the device, whatever else it contains.
    pub(crate) fn definition(&self, name: &str) -> Result<Option<DeviceFile>, ConfigError> {
        let device = Item::table(&TABLES, name);
        Ok(device_files(&self.sources)?
            .find(|file| Item::table(&TABLES, &file.name).matches(&device)))
    }

    pub(crate) fn device_names(&self) -> Result<BTreeSet<String>, ConfigError> {
        Ok(device_files(&self.sources)?.map(|file| file.name).collect())
    }

    /// Chooses the file for a new device.
    pub(crate) fn new_file(&self, name: String) -> Result<DeviceFile, DefineError> {
        // The caller reports an invalid config when it validates its change.
        if let Some(new) = self.pending_renames().unwrap_or_default().remove(&name) {
            return Err(DefineError::RenamePending { old: name, new });
        }
        self.unused_file(name)
    }

    /// A file that is named after its only device follows that device, so that `gpio add` can use
    /// the old name again.
    pub(crate) fn path_after_rename(&self, file: &DeviceFile, new: &str) -> CliResult<PathBuf> {
        let path = file.path.clone();
        if path.starts_with(&self.directory) && path.is_symlink() {
            return Err(DefineError::LinkedFile { name: file.name.clone(), path }.coded());
        }

        let items_in_file =
            self.sources.definitions(sections())?.iter().filter(|it| it.path == path).count();
        if items_in_file > 1 || path != self.drop_in_path(&file.name) {
            return Ok(path);
        }
        Ok(self.unused_file(new.to_owned()).map_err(DefineError::coded)?.path)
    }

    /// A valid name has no slash, so the file is in `conf.d`.
    fn drop_in_path(&self, name: &str) -> PathBuf {
        self.directory.join(format!("{name}.toml"))
    }

    fn unused_file(&self, name: String) -> Result<DeviceFile, DefineError> {
        if name.starts_with('.') {
            return Err(DefineError::HiddenName { name });
        }

        let path = self.drop_in_path(&name);
        if path.exists() {
            return Err(DefineError::FileExists { name, path });
        }
        Ok(DeviceFile { name, path })
    }

    /// Returns the settings that a reload would result in. The files must also suit a restart.
    pub(crate) fn settings(&self) -> Result<Settings, ConfigError> {
        self.sources.for_restart().settings(sections())?;
        self.sources.settings(sections())
    }

    /// Like `settings`, after a device has been staged. An error in that device omits the file and
    /// the line, because the file was not written.
    pub(crate) fn staged_settings(&self, file: &DeviceFile) -> CliResult<Settings> {
        self.settings().map_err(|error| match error {
            ConfigError::Table { table, source, .. }
                if Item::Table(table.clone()).matches(&Item::table(&TABLES, &file.name)) =>
            {
                CliError::other(format!("{table}: {source}")).with_code(ErrorCode::InvalidConfig)
            }
            error => error.into(),
        })
    }

    /// Returns a device's settings, with their keys in lower case. They need not be valid.
    pub(crate) fn table(&self, file: &DeviceFile) -> toml::Table {
        let mut table = toml::Table::new();
        for (key, text) in
            device_settings(self.content(file), sections(), &file.name).unwrap_or_default()
        {
            let key = key.to_ascii_lowercase();
            let value = parse_value(&key, &text);
            table.insert(key, value);
        }
        table
    }

    /// Changes or deletes a file in memory.
    pub(crate) fn stage(&mut self, file: &DeviceFile, text: Option<&str>) {
        self.sources.set_content(&file.path, text.map(str::as_bytes));
    }

    pub(crate) fn stage_bytes(&mut self, file: &DeviceFile, content: &[u8]) {
        self.sources.set_content(&file.path, Some(content));
    }

    pub(crate) fn content(&self, file: &DeviceFile) -> &[u8] {
        self.sources.content(&file.path).unwrap_or_default()
    }

    /// Writes the staged change to an existing file, which keeps its owner and mode.
    pub(crate) fn rewrite(&self, path: &Path) -> CliResult<FileEdit> {
        Ok(FileEdit::rewrite(path, self.sources.content(path).unwrap_or_default())?)
    }

    /// Writes the staged change and reloads the service. Undoes the change if the server rejects
    /// it.
    pub(crate) fn commit(&self, file: &DeviceFile) -> CliResult {
        let edit = FileEdit::apply(&self.unit, &file.path, self.sources.content(&file.path))?;
        self.reload().map_err(|error| self.roll_back(&file.path, &error, || Ok(edit.undo()?)))
    }

    /// Like `commit`, for an existing file that may define other things too.
    pub(crate) fn commit_in_place(&self, file: &DeviceFile) -> CliResult {
        let edit = self.rewrite(&file.path)?;
        self.reload().map_err(|error| self.roll_back(&file.path, &error, || Ok(edit.undo()?)))
    }

    /// Undoes the change to `path` after the reload has failed. Returns the command's error.
    pub(crate) fn roll_back(
        &self,
        path: &Path,
        error: &CliError,
        undo: impl FnOnce() -> CliResult,
    ) -> CliError {
        // A service that cannot start cannot reload either, and this change may be what repairs it.
        let state = self.unit.poll_state(&Restart::default());
        if matches!(state, Ok(UnitState::Starting(_) | UnitState::Failed(_))) {
            return DefineError::NotServing { path: path.to_owned() }.coded();
        }

        let outcome = match undo() {
            Ok(()) => {
                // The server may have applied the change before the reload failed. If this reload
                // fails too, `solder status` reports it.
                let _ = self.reload();
                format!(
                    "The change to {} was undone, so a restart does not apply it. To make it \
                     anyway, stop the service, repeat this command, and start the service",
                    path.display()
                )
            }
            Err(undo_error) => format!("The change could not be undone: {undo_error}"),
        };
        CliError::other(format!("{error}\n{outcome}"))
    }

    /// Reloads the service if it is running.
    pub(crate) fn reload(&self) -> CliResult {
        if self.unit.is_running { reload_service() } else { Ok(()) }
    }

    pub(crate) fn rename_notes(&self) -> CliResult<RenameNotes> {
        let data_dir = self.sources.program_settings(sections())?.data_dir;
        RenameNotes::read(&data_dir).map_err(|error| CliError::file(&data_dir, &error))
    }

    /// Maps old names to new names, for the devices whose keys the server has yet to move.
    pub(crate) fn pending_renames(&self) -> CliResult<BTreeMap<String, String>> {
        Ok(self.rename_notes()?.in_effect(&self.device_names()?))
    }

    /// Forgets the renames that the files on disk do not have. Their notes have no effect yet, so a
    /// failure does not matter, and must not block the repair of an invalid config.
    pub(crate) fn delete_abandoned_notes(&self) {
        if let Ok(notes) = self.rename_notes()
            && let Ok(on_disk) = read_sources(&self.unit)
            && let Ok(devices) = device_files(&on_disk)
        {
            let _ = notes.delete_abandoned(&devices.map(|file| file.name).collect());
        }
    }
}

fn device_files(sources: &Sources) -> Result<impl Iterator<Item = DeviceFile>, ConfigError> {
    Ok(sources.definitions(sections())?.into_iter().filter_map(
        |Definition { item, path, .. }| match item {
            Item::Table(TableName { kind, name }) if *kind == TABLES => {
                Some(DeviceFile { name, path })
            }
            _ => None,
        },
    ))
}

/// Reads the current files with the service's flags and environment. Root's copy also has the
/// values of the running server for settings that were edited but need a restart, such as `gpio`.
fn read_sources(unit: &Unit) -> CliResult<Sources> {
    let selects_other_directory = env::var_os("CONFIGURATION_DIRECTORY").is_some();
    if unit.is_running
        && !selects_other_directory
        && let Some(copy) = ConfigCopy::current()
    {
        return Ok(copy.sources.with_current_files(sections())?);
    }

    Ok(unit.sources(sections())?)
}

/// Creates the directory if necessary, and locks it until the returned file is closed.
fn lock_directory(path: &Path) -> io::Result<File> {
    if !path.exists() {
        fs::create_dir_all(path)?;
        // The service must be able to list the directory, whatever root's umask is.
        fs::set_permissions(path, Permissions::from_mode(0o755))?;
        sync_directory(path.parent().unwrap_or(path))?;
    }

    // Any user could hold a lock on the directory itself.
    let lock = create_private(&path.with_file_name(".conf.d.lock"))?;
    lock.lock()?;
    Ok(lock)
}
