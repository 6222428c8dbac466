//! Reads the board part from this board's disk.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Component, Path, PathBuf};
use std::{fs, io};

use solder_base::system::host_name;
use solder_cli_base::systemd::Unit;
use solder_cli_base::{CliError, CliResult};

use super::entry::{Entry, EntryKind, is_writable_by};
use super::install::REPLACED_DIR;
use super::units::{self, list, name};
use super::{BoardPart, JobParser, LocalBoard, NotSaved, SavedRecord, join_settings, references};
use crate::server::Server;

/// The limits keep a board part within the memory of a small board.
const TOTAL_BYTES_MAX: usize = 32 << 20;
const ENTRIES_MAX: usize = 10_000;

/// As in Linux.
const LINKS_MAX: usize = 40;

const JOB_DIRS: [&str; 2] = ["render", "mirror"];
const SINGLETON_DIR: &str = "singleton";

const PACKAGE_PATHS: [&str; 6] =
    ["/usr", "/bin", "/sbin", "/lib", "/etc/alternatives", "/etc/ssl/certs/ca-certificates.crt"];
const VOLATILE_DIRS: [&str; 4] = ["/dev", "/proc", "/run", "/sys"];

#[derive(Debug, thiserror::Error)]
enum Omission {
    #[error("in a directory that packages manage")]
    Packaged,
    #[error("not a permanent file")]
    Volatile,
    #[error("rendered from the store")]
    Rendered,
    #[error("reached through a link that the service's user controls")]
    ServiceLink,
    #[error("reached through too many links")]
    LinkLoop,
    #[error("its name is not valid UTF-8")]
    InvalidName,
    #[error("the board's files exceed {} MiB or {ENTRIES_MAX} files", TOTAL_BYTES_MAX >> 20)]
    TooMuch,
    #[error(transparent)]
    Io(#[from] io::Error),
}

impl BoardPart {
    pub fn collect(
        board: &LocalBoard,
        record: SavedRecord,
        parse_job: JobParser,
    ) -> CliResult<BoardPart> {
        let mut collector = Collector {
            board,
            entries: BTreeMap::new(),
            total_bytes: 0,
            referenced: BTreeSet::new(),
            rendered: BTreeMap::new(),
            listed: BTreeSet::new(),
            not_saved: Vec::new(),
        };

        // The most important files come first, in case a limit is reached.
        if board.is_service() {
            collector.read_jobs(parse_job)?;
        }
        collector.add_config_files()?;
        let units = if board.is_system_service() { collector.add_units()? } else { Vec::new() };
        // The config file of a plain process may be anywhere, such as directly in /etc.
        if board.is_service() {
            collector.add_config_dir()?;
        }
        while let Some(path) = collector.referenced.pop_first() {
            collector.add(&path);
        }
        let rendered = collector.add_rendered();

        Ok(BoardPart {
            record,
            hostname: host_name(),
            has_static_members: board.has_static_members(),
            config_dir: board.config_dir.clone(),
            config_file: board
                .sources
                .config_path()
                .filter(|_| !board.is_service())
                .map(PathBuf::from),
            entries: collector.entries.into_values().collect(),
            rendered,
            units,
            not_saved: collector.not_saved,
        })
    }
}

struct Collector<'a> {
    board: &'a LocalBoard,
    entries: BTreeMap<PathBuf, Entry>,
    total_bytes: usize,
    /// The files that are still to be added.
    referenced: BTreeSet<PathBuf>,
    /// The outputs of `solder render`, whose content any client can choose. Maps each real path to
    /// the path in the job.
    rendered: BTreeMap<PathBuf, PathBuf>,
    /// The directories whose files were added.
    listed: BTreeSet<PathBuf>,
    not_saved: Vec<NotSaved>,
}

impl Collector<'_> {
    fn read_jobs(&mut self, parse: JobParser) -> io::Result<()> {
        for command in JOB_DIRS {
            for file in list(&self.board.config_dir.join(command))? {
                if self.is_trusted(&file)
                    && let Some(job) = references::of_job(command, &file, parse)
                {
                    self.referenced.extend(job.inputs);
                    if let Some(output) = job.output
                        && let Ok(real) = output.canonicalize()
                    {
                        self.rendered.insert(real, output);
                    }
                }
            }
        }
        Ok(())
    }

    /// Fails if a file cannot be saved, because a device would lose its safety settings.
    fn add_config_files(&mut self) -> CliResult {
        let sources = &self.board.sources;
        if let Server::Process(process) = &self.board.server {
            match sources.config_path() {
                Some(path) if !path.exists() => self.omit(path, "it does not exist"),
                None if process.remembered.is_none() => {
                    self.omit(Path::new("the config file"), "if there is one, pass --config-file");
                }
                _ => {}
            }
        }

        for path in sources.paths() {
            match self.try_add(path) {
                Ok(real) => self.set_settings(&real, sources.content(path).unwrap_or_default()),
                Err(reason @ (Omission::Packaged | Omission::Rendered | Omission::Volatile)) => {
                    self.omit(path, reason);
                    continue;
                }
                Err(reason) => {
                    return Err(CliError::other(format!(
                        "cannot back up {}: {reason}",
                        path.display()
                    )));
                }
            }

            if self.is_trusted(path) {
                for (key, value) in sources.values(path, self.board.settings.sections)? {
                    self.referenced.extend(references::of_setting(&key, &value));
                }
            }
        }
        Ok(())
    }

    /// Adds the settings of the units, and returns the units that are enabled.
    fn add_units(&mut self) -> io::Result<Vec<String>> {
        let service = Unit::find().unwrap_or_default();
        for file in service.environment_files().map_err(io::Error::other)? {
            self.add_assignments(&file, references::of_environment_file);
        }
        for file in units::drop_ins(self.board.parts)? {
            self.add_assignments(&file, references::of_assignments);
        }
        for file in units::overrides()? {
            self.omit(&file, "a unit file that is not from Solder's package");
        }

        let enabled = units::enabled()?;
        for unit in &enabled {
            if let Some(file) = self.board.parts.iter().find_map(|part| part.unit_run_by(unit)) {
                self.omit(&file, format!("the unit that {unit} runs, with its program and data"));
            }
        }
        Ok(enabled)
    }

    fn add_config_dir(&mut self) -> io::Result<()> {
        let dir = &self.board.config_dir;
        for file in list(&dir.join(SINGLETON_DIR))? {
            self.add_assignments(&file, references::of_assignments);
        }
        for jobs in JOB_DIRS {
            self.add_tree(&dir.join(jobs))?;
        }

        // A directory that also holds the data is not only for configuration.
        if !self.board.settings.data_dir.starts_with(dir) {
            for path in list(dir)?.iter().filter(|path| !is_state(name(path))) {
                self.add_tree(path)?;
            }
        }
        Ok(())
    }

    /// Adds the links and directories that lead to rendered files. Returns `BoardPart::rendered`.
    fn add_rendered(&mut self) -> Vec<Entry> {
        let mut files = Vec::new();
        for (real, given) in self.rendered.clone() {
            // This stops at the file itself, and in the directories that a backup leaves out.
            let _ = self.try_add(&given);
            let _ = self.try_add(real.parent().unwrap_or(&real));

            match Entry::read(&real, self.board.owner) {
                Ok(file) => files.push(file.with_content(Vec::new())),
                Err(error) => self.omit(&real, format!("its mode and owner: {error}")),
            }
        }
        files
    }

    fn add_tree(&mut self, path: &Path) -> io::Result<()> {
        // `add_config_files` has added those that are in effect.
        if path.starts_with(self.board.config_dir.join("conf.d")) && name(path).ends_with(".toml") {
            return Ok(());
        }

        if let Some(real) = self.add(path)
            && real.is_dir()
            && self.listed.insert(real)
        {
            for child in list(path)? {
                self.add_tree(&child)?;
            }
        }
        Ok(())
    }

    /// Adds a file with one `KEY=VALUE` on each line.
    fn add_assignments(&mut self, path: &Path, find_files: fn(&[u8]) -> Vec<PathBuf>) {
        let Some(real) = self.add(path).filter(|real| real.is_file()) else { return };
        let content = self.entries[&real].content.clone();
        self.set_settings(&real, &content);

        if self.is_trusted(&real) {
            self.referenced.extend(find_files(&content));
        }
    }

    fn set_settings(&mut self, real: &Path, content: &[u8]) {
        if let Some(entry) = self.entries.get_mut(real) {
            entry.set_content(join_settings::strip(content));
        }
    }

    /// Whether this file may choose other files for the backup.
    fn is_trusted(&self, path: &Path) -> bool {
        fs::metadata(path)
            .is_ok_and(|file| file.is_file() && !is_writable_by(self.board.owner, &file))
    }

    /// Like `try_add`, but ignores a missing file, and records any other failure.
    fn add(&mut self, path: &Path) -> Option<PathBuf> {
        if !path.exists() {
            return None;
        }
        self.try_add(path).map_err(|reason| self.omit(path, reason)).ok()
    }

    fn omit(&mut self, path: &Path, reason: impl ToString) {
        let omitted = NotSaved::new(path, reason);
        if !self.not_saved.contains(&omitted) && self.not_saved.len() < ENTRIES_MAX {
            self.not_saved.push(omitted);
        }
    }

    /// Adds a path with the directories and links that lead to it. Returns the real path.
    fn try_add(&mut self, path: &Path) -> Result<PathBuf, Omission> {
        let mut path = path.to_owned();
        for _ in 0..LINKS_MAX {
            self.check_location(&path)?;
            let resolved = self.add_until_link(&path)?;
            if resolved == path && !path.is_symlink() {
                return Ok(path);
            }
            path = resolved;
        }
        Err(Omission::LinkLoop)
    }

    /// Adds the components of `path` up to the first link or `..`. Returns the path with that
    /// component resolved.
    fn add_until_link(&mut self, path: &Path) -> Result<PathBuf, Omission> {
        let mut real = PathBuf::from("/");
        let mut rest = path.components();
        while let Some(component) = rest.next() {
            let target = match component {
                Component::ParentDir => Some(PathBuf::new()),
                Component::Normal(name) => {
                    real.push(name);
                    self.add_entry(&real)?
                }
                _ => None,
            };

            if let Some(target) = target {
                real.pop();
                return Ok(real.join(target).components().chain(rest).collect());
            }
        }
        Ok(real)
    }

    /// Returns the target if the entry is a link.
    fn add_entry(&mut self, path: &Path) -> Result<Option<PathBuf>, Omission> {
        let service = self.board.owner;
        if !self.entries.contains_key(path) {
            let entry = Entry::read(path, service)?;
            if let EntryKind::Link { target } = &entry.kind {
                target.to_str().ok_or(Omission::InvalidName)?;
                if is_writable_by(service, &fs::metadata(path.parent().unwrap_or(path))?) {
                    return Err(Omission::ServiceLink);
                }
            }

            let total_bytes = self.total_bytes + entry.content.len();
            if total_bytes > TOTAL_BYTES_MAX || self.entries.len() >= ENTRIES_MAX {
                return Err(Omission::TooMuch);
            }
            self.total_bytes = total_bytes;
            self.entries.insert(path.to_owned(), entry);
        }

        match &self.entries[path].kind {
            EntryKind::Link { target } => Ok(Some(target.clone())),
            _ => Ok(None),
        }
    }

    fn check_location(&self, path: &Path) -> Result<(), Omission> {
        let is_in = |dirs: &[&str]| {
            dirs.iter().any(|dir| path.starts_with(dir) && !self.board.config_dir.starts_with(dir))
        };

        if path.to_str().is_none() {
            Err(Omission::InvalidName)
        } else if path.components().any(|part| part == Component::ParentDir) {
            // The location is not known yet.
            Ok(())
        } else if is_in(&PACKAGE_PATHS) && !path.starts_with("/usr/local") {
            Err(Omission::Packaged)
        } else if is_in(&VOLATILE_DIRS) || path.starts_with(&self.board.settings.data_dir) {
            Err(Omission::Volatile)
        } else if self.rendered.contains_key(path) {
            Err(Omission::Rendered)
        } else {
            Ok(())
        }
    }
}

/// Whether this name in the config directory describes the SD card, and not the board.
fn is_state(name: &str) -> bool {
    name.starts_with('.') || name.starts_with(REPLACED_DIR) || name == "import-pending"
}
