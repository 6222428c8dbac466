//! Applies a `PartPlan` while the server is stopped.
//!
//! ```text
//!   write_files --> write_record --> release --> the caller starts the service --> finish
//! ```
//!
//! The files and the data cannot change in one step, and outputs must never run with half of their
//! settings and limits. So `Server::unfinished_restore` keeps the server from starting until
//! `release`. After a power cut, the same command finds the remaining differences.

use std::fs::{self, DirBuilder};
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, symlink};
use std::path::{Path, PathBuf};

use solder_base::system::{Owner, act_as_owner, create_private, if_exists, sync_directory};
use solder_base::types::crash_point;
use solder_cli_base::systemd::{UNITS_DIR, Unit, systemctl};
use solder_cli_base::{CliError, CliResult, progress};
use solder_datadir::board::{record, swap};

use super::entry::{Entry, EntryKind};
use super::plan::FileChange;
use super::units::{BACKUP_TIMER, missing_backup_dir};
use super::{PartPlan, PartReport, Stage};
use crate::data_dir;
use crate::server::Server;
use crate::warning::Warning;

/// In the config directory, `replaced.old-DATE` keeps the previous files under their full paths.
pub(super) const REPLACED_DIR: &str = "replaced";

pub struct Installation<'a> {
    pub plan: PartPlan<'a>,
    /// How many of the plan's changes were begun.
    begun: usize,
    enabled_units: Vec<String>,
    old_files: Option<PathBuf>,
    /// An earlier command was interrupted, so an undo does not lead to a complete state.
    was_unfinished: bool,
}

impl<'a> Installation<'a> {
    pub fn new(plan: PartPlan<'a>) -> Installation<'a> {
        let was_unfinished = plan.board.marker.exists();
        Installation { plan, begun: 0, enabled_units: Vec::new(), old_files: None, was_unfinished }
    }

    /// Writes the files and enables the units. Returns the server, which may have new drop-ins.
    pub fn write_files(&mut self) -> CliResult<Server> {
        self.hold()?;
        self.keep_old_files()?;

        let service = self.plan.board.owner;
        for change in &self.plan.changes {
            self.begun += 1;
            match change {
                FileChange::Create(new) => apply(None, Some(new), service)?,
                FileChange::Replace { old, new } => apply(Some(old), Some(new), service)?,
                FileChange::Remove(old) => apply(Some(old), None, service)?,
            }
            crash_point("board-file-written");
        }

        if let Server::Process(process) = &self.plan.board.server {
            return Ok(Server::Process(process.clone()));
        }
        for unit in &self.plan.units_to_enable {
            systemctl(&["enable", "--no-reload", unit])?;
            self.enabled_units.push(unit.clone());
        }
        if !self.enabled_units.is_empty() {
            // systemctl does not sync its links.
            rustix::fs::syncfs(fs::File::open(UNITS_DIR)?)?;
        }
        systemctl(&["daemon-reload"])?;
        let unit = Unit::find().map(Server::Service);
        unit.ok_or_else(|| CliError::other("systemd no longer finds solder.service"))
    }

    fn keep_old_files(&mut self) -> CliResult {
        let dir = swap::backup_path(&self.plan.board.config_dir.join(REPLACED_DIR));
        for change in &self.plan.changes {
            if let FileChange::Replace { old, .. } | FileChange::Remove(old) = change {
                self.old_files = Some(dir.clone());
                keep(old, &dir).map_err(|error| CliError::file(&dir, &error))?;
            }
        }
        Ok(())
    }

    /// Adds the board's name, services, limits and drains to a data directory.
    pub fn write_record(&self, dir: &Path) -> CliResult {
        let record = &self.plan.part.record;
        data_dir::as_owner(dir, || {
            record.merge_into(dir, self.plan.board.parts)?;
            if let Some(drains) = &self.plan.drains {
                drains.save(dir)?;
            }
            Ok(record.set_stage(dir, Stage::Installed)?)
        })
    }

    /// Keeps the server from starting, unless only the data changes.
    pub(crate) fn hold(&self) -> CliResult {
        if self.plan.is_empty() {
            return Ok(());
        }

        self.change_marker(|marker| create_private(marker).map(drop))
    }

    pub fn release(&self) -> CliResult {
        if !self.plan.board.marker.exists() {
            return Ok(());
        }
        self.change_marker(|marker| fs::remove_file(marker))
    }

    fn change_marker(&self, change: fn(&Path) -> io::Result<()>) -> CliResult {
        let board = self.plan.board;
        let change_durably = || {
            // The marker of a plain process is in its data directory, which may be new.
            let mut _owner = None;
            if !board.is_service() {
                let dir = data_dir::resolve(&board.settings.data_dir, board.owner)?;
                _owner = Some(act_as_owner(&dir)?);
                record::create_dir(&dir)?;
            }
            change(&board.marker)?;
            sync_directory(board.marker.parent().unwrap_or(&board.marker))
        };
        change_durably().map_err(|error| CliError::file(&board.marker, &error))
    }

    /// Starts the units. The board is restored even if a unit fails.
    pub fn finish(self, data_dir: &Path) -> PartReport {
        let mut report = self.plan.report();
        report.warnings.extend(self.missing_backup_dir().map(Warning::MissingBackupDir));
        report.old_files = self.old_files;

        let verb = if self.plan.changes.is_empty() { "start" } else { "restart" };
        for unit in &self.plan.part.units {
            if progress::during("starting the units", || systemctl(&[verb, unit])).is_err() {
                report.warnings.push(Warning::UnitFailed(unit.clone()));
                report.failed_units.push(unit.clone());
            }
        }

        // Without the stage, a repeated command only starts the units again.
        data_dir::inspect(data_dir, |dir| {
            self.plan.part.record.set_stage(dir, Stage::Finished).ok()
        });
        report
    }

    fn missing_backup_dir(&self) -> Option<PathBuf> {
        let has_timer = self.plan.part.units.iter().any(|unit| unit == BACKUP_TIMER);
        let settings = fs::read(self.plan.board.config_dir.join("backup")).ok()?;
        missing_backup_dir(&settings).filter(|_| has_timer)
    }

    /// Brings the previous files and units back.
    pub fn undo(self) -> CliResult {
        for unit in &self.enabled_units {
            systemctl(&["disable", "--no-reload", unit])?;
        }

        let service = self.plan.board.owner;
        for change in self.plan.changes[..self.begun].iter().rev() {
            match change {
                FileChange::Create(new) => apply(Some(new), None, service)?,
                FileChange::Replace { old, new } => apply(Some(new), Some(old), service)?,
                FileChange::Remove(old) => apply(None, Some(old), service)?,
            }
        }
        if self.plan.board.is_service() {
            systemctl(&["daemon-reload"])?;
        }

        if let Some(dir) = &self.old_files {
            if_exists(fs::remove_dir_all(dir)).map_err(|error| CliError::file(dir, &error))?;
        }
        if self.was_unfinished { Ok(()) } else { self.release() }
    }
}

/// Changes one path from `old` to `new`. `None` means that nothing is there.
fn apply(old: Option<&Entry>, new: Option<&Entry>, service: Owner) -> CliResult {
    // A change that has failed needs no undo, which would probably fail too.
    if new.is_some_and(|new| Entry::read(&new.path, service).is_ok_and(|found| found == *new)) {
        return Ok(());
    }

    let is_directory = |entry: &Entry| entry.kind == EntryKind::Directory;
    if let Some(new) = new
        && is_directory(new)
        && old.is_some_and(is_directory)
    {
        return new.update_directory(service).map_err(|error| CliError::file(&new.path, &error));
    }

    // A rename cannot exchange a directory and a link.
    if let Some(old) = old
        && (is_directory(old) || new.is_none_or(is_directory))
    {
        old.remove(service).map_err(|error| CliError::file(&old.path, &error))?;
    }

    let Some(new) = new else { return Ok(()) };
    new.write(service).map_err(|error| CliError::file(&new.path, &error))
}

/// Durably copies an entry to `dir`, which only root can read.
fn keep(entry: &Entry, dir: &Path) -> io::Result<()> {
    let copy = dir.join(entry.path.trim_prefix("/"));
    let parent = copy.parent().unwrap_or(dir);
    DirBuilder::new().recursive(true).mode(0o700).create(parent)?;

    match &entry.kind {
        EntryKind::Directory => {}
        EntryKind::Link { target } => symlink(target, &copy)?,
        EntryKind::File { .. } => {
            let mut file = create_private(&copy)?;
            file.write_all(&entry.content)?;
            file.sync_all()?;
        }
    }
    parent.ancestors().try_for_each(sync_directory)
}
