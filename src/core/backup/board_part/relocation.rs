//! Moves the files of a board part to the places where another server expects them.
//!
//! Between two services, the whole config directory moves. A plain process has no directory of its
//! own, so only its config file and `conf.d` move, and all other files keep their paths.

use std::path::{Path, PathBuf};

use rustix::process::geteuid;
use solder_cli_base::systemd::UNITS_DIR;
use solder_cli_base::systemd::settings::ENVIRONMENT_FILE;
use solder_cli_base::{CliError, CliResult};

use super::entry::{Entry, EntryKind};
use super::{BoardPart, LocalBoard, NotSaved};
use crate::server::{Process, Server};

const MAIN_FILE: &str = "solder.toml";
const DROP_IN_DIR: &str = "conf.d";

impl BoardPart {
    /// Where the main config file was, if the backup has one or has its drop-ins.
    pub(super) fn saved_config_file(&self) -> Option<PathBuf> {
        let file = self.config_file.clone().unwrap_or_else(|| self.config_dir.join(MAIN_FILE));
        let is_saved = self.entries.iter().any(|entry| entry.path == file);
        (is_saved || self.has_drop_ins()).then_some(file)
    }

    fn has_drop_ins(&self) -> bool {
        let dir = self.config_dir.join(DROP_IN_DIR);
        self.entries.iter().any(|entry| entry.path.parent() == Some(&dir))
    }

    pub(super) fn relocate(&mut self, board: &LocalBoard) -> CliResult {
        let saved_file = self.saved_config_file();
        let own_file = board.sources.config_path();
        if let Server::Process(process) = &board.server
            && let Some(saved) = &saved_file
        {
            self.check_destination(saved, process, board)?;
        }

        let moves_all = board.is_service() && self.config_file.is_none();
        for entry in self.entries.iter_mut().chain(&mut self.rendered) {
            if !moves_all
                && let Some(own) = own_file.filter(|_| saved_file.as_ref() == Some(&entry.path))
            {
                own.clone_into(&mut entry.path);
            } else if let Ok(relative) = entry.path.strip_prefix(&self.config_dir)
                && (moves_all || relative.starts_with(DROP_IN_DIR))
            {
                entry.path = board.config_dir.join(relative);
            }
        }

        if board.is_service() {
            self.leave_out_flags();
        } else {
            self.leave_out_units();
            // Only root can create the files of other users.
            if !geteuid().is_root() {
                self.entries.iter_mut().for_each(|entry| entry.give_to(board.owner));
            }
        }
        if !moves_all {
            self.leave_out_empty_directories();
        }
        Ok(())
    }

    fn check_destination(&self, saved: &Path, process: &Process, board: &LocalBoard) -> CliResult {
        if self.has_drop_ins() && board.sources.drop_in_directory().is_none() {
            return Err(CliError::usage(format!(
                "the backup has files in {DROP_IN_DIR}, which Solder reads only next to a config \
                 file named {MAIN_FILE}. Pass such a file with --config-file"
            )));
        }

        // The server's user can change what it remembers, and must not choose where root writes.
        let is_remembered = process.flags.config_file.is_none() && process.remembered.is_some();
        match board.sources.config_path() {
            Some(own) if is_remembered && own != saved => Err(CliError::usage(format!(
                "the backup's config file was {}, but this server last used {}. Choose the file to \
                 write with --config-file",
                saved.display(),
                own.display()
            ))),
            _ => Ok(()),
        }
    }

    fn leave_out_flags(&mut self) {
        let Some(saved) = self.record.remembered_settings() else { return };
        for name in saved.given_flags().keys() {
            if !["data-dir", "config-file", "name"].contains(&name.as_str()) {
                let reason = "a flag of the server. Set it in the config file";
                self.not_saved.push(NotSaved::new(Path::new(&format!("--{name}")), reason));
            }
        }
    }

    fn leave_out_units(&mut self) {
        let is_for_systemd = |entry: &mut Entry| {
            let path = &entry.path;
            entry.kind != EntryKind::Directory
                && (path.starts_with(UNITS_DIR) || path == Path::new(ENVIRONMENT_FILE))
        };
        let files = self.entries.extract_if(.., is_for_systemd).map(|entry| entry.path);
        let paths = files.chain(self.units.drain(..).map(PathBuf::from));
        self.not_saved
            .extend(paths.map(|path| NotSaved::new(&path, "it needs the systemd service")));
    }

    fn leave_out_empty_directories(&mut self) {
        let all = self.entries.iter().chain(&self.rendered);
        let files = all.filter(|entry| entry.kind != EntryKind::Directory);
        let files: Vec<PathBuf> = files.map(|entry| entry.path.clone()).collect();
        self.entries.retain(|entry| files.iter().any(|file| file.starts_with(&entry.path)));
    }
}
