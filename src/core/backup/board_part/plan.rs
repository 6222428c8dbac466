//! Compares a board part with this board. `--dry-run` prints the result, and `install` applies it.

use std::borrow::Cow;
use std::path::{Path, PathBuf};

use serde::Serialize;
use solder_base::system::{host_name, if_exists};
use solder_base::types::NodeId;
use solder_cli_base::systemd::settings::ENVIRONMENT_FILE;
use solder_cli_base::{CliError, CliResult, ErrorCode};
use solder_replica::snapshot::SnapshotExtract;

use super::entry::{Entry, EntryKind};
use super::hostname::HostnameMismatch;
use super::units::{self, list, name};
use super::{BoardPart, LocalBoard, NotSaved, join_settings};
use crate::Drains;
use crate::warning::Warning;

pub struct PartPlan<'a> {
    pub part: &'a BoardPart,
    pub(crate) board: &'a LocalBoard,
    pub(super) changes: Vec<FileChange<'a>>,
    pub(super) units_to_enable: Vec<String>,
    pub(crate) drains: Option<Box<dyn Drains>>,
    missing: Vec<NotSaved>,
    warnings: Vec<Warning>,
}

pub(super) enum FileChange<'a> {
    Create(Cow<'a, Entry>),
    Replace { old: Entry, new: Cow<'a, Entry> },
    Remove(Entry),
}

impl<'a> PartPlan<'a> {
    /// `store` has the private keys of the same backup.
    pub fn new(
        part: &'a BoardPart,
        store: &SnapshotExtract,
        board: &'a LocalBoard,
    ) -> CliResult<PartPlan<'a>> {
        let enabled = units::enabled()?;
        let disabled = part.units.iter().filter(|unit| !enabled.contains(unit));
        let missing = part.not_saved.iter().filter(|file| !Path::new(&file.path).exists());
        let member = NodeId(part.record.member);

        let mut plan = PartPlan {
            part,
            board,
            changes: Vec::new(),
            warnings: Vec::new(),
            units_to_enable: disabled.cloned().collect(),
            drains: board.parts.iter().find_map(|part| part.drains_in_backup(store, member)),
            missing: missing.cloned().collect(),
        };
        plan.remove_other_settings()?;
        for entry in &part.entries {
            plan.compare(Cow::Borrowed(entry))?;
        }
        for file in &part.rendered {
            plan.compare_rendered(file)?;
        }

        let changes_files =
            plan.changes.iter().any(|change| !matches!(change, FileChange::Create(_)));
        if board.is_config_adopted
            && changes_files
            && let Some(file) = board.sources.config_path()
        {
            return Err(CliError::other(format!(
                "the backup's files differ from those on this machine, which another server may \
                 use. Nothing was changed\n\
                 To replace them, add `--config-file {}`",
                file.display()
            ))
            .with_code(ErrorCode::AlreadyExists));
        }
        Ok(plan)
    }

    /// Whether the board has all files and units already.
    pub fn is_empty(&self) -> bool {
        self.changes.is_empty() && self.units_to_enable.is_empty()
    }

    /// Config files that the backup lacks could override its settings, or use the same GPIO lines.
    fn remove_other_settings(&mut self) -> CliResult {
        if self.part.saved_config_file().is_none() {
            return Ok(());
        }

        let mut paths =
            self.board.sources.drop_in_directory().map_or(Ok(Vec::new()), |dir| list(&dir))?;
        paths.retain(|path| name(path).ends_with(".toml") && !path.is_dir());
        if self.board.is_service() {
            paths.push(self.board.config_dir.join("solder.toml"));
        }
        if self.board.is_system_service() {
            paths.push(ENVIRONMENT_FILE.into());
        }

        for path in paths {
            let Ok(real) = path.canonicalize() else { continue };
            let is_known =
                self.part.entries.iter().any(|saved| [&path, &real].contains(&&saved.path))
                    || self.part.not_saved.iter().any(|omitted| path == Path::new(&omitted.path));
            if !is_known && let Some(old) = self.read(&path)? {
                self.changes.push(FileChange::Remove(old));
            }
        }
        Ok(())
    }

    fn compare(&mut self, new: Cow<'a, Entry>) -> CliResult {
        if new.kind == EntryKind::Directory && new.path.is_dir() {
            self.compare_directory(new);
            return Ok(());
        }
        if new.owner().is_none() {
            let reason = format!("its owner {} does not exist here", new.user);
            self.missing.push(NotSaved::new(&new.path, reason));
            return Ok(());
        }
        if let Some(group) = new.missing_group() {
            self.warnings
                .push(Warning::MissingGroup { group: group.to_owned(), path: new.path.clone() });
        }

        match self.read(&new.path)? {
            None => self.changes.push(FileChange::Create(new)),
            Some(old) if is_equivalent(&old, &new) => {}
            Some(old) => self.changes.push(FileChange::Replace { old, new }),
        }
        Ok(())
    }

    /// An existing directory is left alone, unless its mode or owner may have protected its files.
    fn compare_directory(&mut self, new: Cow<'a, Entry>) {
        if new.is_private()
            && new.owner().is_some()
            && new.missing_group().is_none()
            && let Ok(Some(old)) = self.read(&new.path)
            && old.kind == EntryKind::Directory
            && old != *new
        {
            self.changes.push(FileChange::Replace { old, new });
        }
    }

    /// Gives a rendered file its mode and owner. A missing file is empty until it is rendered.
    fn compare_rendered(&mut self, saved: &Entry) -> CliResult {
        let dir = saved.path.parent().unwrap_or(&saved.path);
        let creates_dir =
            |change: &FileChange<'_>| matches!(change, FileChange::Create(new) if new.path == dir);
        if !dir.is_dir() && !self.changes.iter().any(creates_dir) {
            let reason = "create this rendered file with its mode and owner";
            self.missing.push(NotSaved::new(&saved.path, reason));
            return Ok(());
        }

        let content = self.read(&saved.path)?.map(|old| old.content).unwrap_or_default();
        let mut new = saved.clone().with_content(content);
        if new.owner().is_none() {
            let reason = format!("it belongs to root, because {} does not exist here", new.user);
            self.missing.push(NotSaved::new(&new.path, reason));
            new = new.owned_by_root();
        }
        self.compare(Cow::Owned(new))
    }

    fn read(&self, path: &Path) -> CliResult<Option<Entry>> {
        if_exists(Entry::read(path, self.board.owner)).map_err(|error| CliError::file(path, &error))
    }

    pub fn report(&self) -> PartReport {
        let mut report = PartReport {
            name: self.part.record.name.clone(),
            services: self.part.record.services.clone(),
            drains: self.drains.as_deref().map(Drains::instances).unwrap_or_default(),
            enabled_units: self.units_to_enable.clone(),
            missing: self.missing.clone(),
            hostname: HostnameMismatch::find(&host_name(), &self.part.hostname),
            warnings: self.warnings.clone(),
            ..PartReport::default()
        };

        for change in &self.changes {
            match change {
                FileChange::Create(new) if new.kind == EntryKind::Directory => {}
                FileChange::Create(new) => report.created_files.push(new.path.clone()),
                FileChange::Replace { new, .. } => report.replaced_files.push(new.path.clone()),
                FileChange::Remove(old) => report.removed_files.push(old.path.clone()),
            }
        }
        report
    }
}

/// A backup has no join settings, so they do not count as a difference.
fn is_equivalent(old: &Entry, new: &Entry) -> bool {
    old == new || old.clone().with_content(join_settings::strip(&old.content)) == *new
}

#[derive(Default, Serialize)]
pub struct PartReport {
    pub name: String,
    pub created_files: Vec<PathBuf>,
    pub replaced_files: Vec<PathBuf>,
    pub removed_files: Vec<PathBuf>,
    pub services: Vec<String>,
    /// The instances that are drained in the backup. `None` is the whole board.
    pub drains: Vec<Option<String>>,
    pub enabled_units: Vec<String>,
    /// What the operator must still install.
    pub missing: Vec<NotSaved>,
    pub hostname: Option<HostnameMismatch>,
    /// The directory with the replaced and removed files.
    pub old_files: Option<PathBuf>,
    /// The units that are enabled, but did not start.
    pub failed_units: Vec<String>,
    #[serde(skip)]
    pub warnings: Vec<Warning>,
}
