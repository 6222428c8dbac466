//! The server on this board, as a backup or a restore finds it.

use std::path::{Path, PathBuf};

use rustix::fs::{Access, access};
use rustix::io::Errno;
use solder_base::system::Owner;
use solder_cli_base::systemd::config_copy::ConfigCopy;
use solder_cli_base::{CliError, CliResult, ErrorCode};
use solder_config::{Item, Sections, Settings, Sources};
use solder_datadir::board;
use solder_datadir::board::record::BoardName;
use solder_peer::TlsIdentity;

use super::{BoardPart, join_settings};
use crate::server::{Process, Server};
use crate::{Parts, data_dir, part};

pub struct LocalBoard {
    pub server: Server,
    pub settings: Settings,
    pub parts: Parts,
    /// The user of the server.
    pub owner: Owner,
    /// If this is set, `sources` and `settings` are the last configuration that was valid.
    pub config_error: Option<CliError>,
    pub(super) sources: Sources,
    /// For a plain process, the directory of its config file, or else its data directory.
    pub(super) config_dir: PathBuf,
    /// The place of the config file comes from a backup, so a file there may be another server's.
    pub(super) is_config_adopted: bool,
    /// See `Server::unfinished_restore`.
    pub(super) marker: PathBuf,
}

impl LocalBoard {
    /// Changes nothing. `command` is the one to repeat with sudo.
    pub fn find(
        server: Server,
        sections: Sections,
        parts: Parts,
        command: &str,
    ) -> CliResult<LocalBoard> {
        let service_dir = server.unit().map(|unit| unit.config_dir());
        if service_dir
            .as_ref()
            .is_some_and(|dir| access(dir, Access::WRITE_OK) == Err(Errno::ACCESS))
        {
            let message = format!("only root can do this. Run `sudo solder {command}`");
            return Err(CliError::other(message).with_code(ErrorCode::PermissionDenied));
        }

        let (sources, config_error) = match server.settings(sections) {
            Ok(_) => (server.sources(sections)?, None),
            Err(error) => match server.unit().and_then(|_| ConfigCopy::previous()) {
                Some(copy) => (copy.sources, Some(error)),
                None => return Err(error),
            },
        };
        let settings = sources.settings(sections)?;
        let dir = &settings.data_dir;
        let own_dir = sources.config_path().and_then(Path::parent).unwrap_or(dir);
        Ok(LocalBoard {
            owner: server.owner(dir)?,
            marker: server.unfinished_restore(dir),
            config_dir: service_dir.unwrap_or(own_dir.to_owned()),
            is_config_adopted: false,
            server,
            settings,
            parts,
            config_error,
            sources,
        })
    }

    /// Gives a plain process the flags and the place of the config file from the full backup `file`,
    /// unless it has its own, or is set up as another board.
    pub fn with_settings_from(self, file: &Path) -> CliResult<LocalBoard> {
        let Server::Process(process) = &self.server else { return Ok(self) };
        let Some(part) = BoardPart::read(file)?.filter(|part| self.other_name(part).is_none())
        else {
            return Ok(self);
        };

        let Process { mut flags, remembered } = (**process).clone();
        let is_config_adopted = self.sources.config_path().is_none();
        if is_config_adopted {
            flags.config_file = part.saved_config_file();
        }
        let remembered = remembered.or_else(|| part.record.remembered_settings());
        let server = Server::Process(Box::new(Process { flags, remembered }));
        let board = LocalBoard::find(server, self.settings.sections, self.parts, "")?;
        Ok(LocalBoard { is_config_adopted, ..board })
    }

    pub(super) fn is_service(&self) -> bool {
        self.server.unit().is_some()
    }

    /// Whether the service is installed for the system, and so has files elsewhere in `/etc`.
    pub(super) fn is_system_service(&self) -> bool {
        self.is_service() && self.config_dir.starts_with("/etc")
    }

    /// Whether the board uses `initial-cluster`, v3 discovery or etcd's settings for peer TLS.
    pub(super) fn has_static_members(&self) -> bool {
        let peers = &self.settings.peers;
        let definitions = self.sources.definitions(self.settings.sections).unwrap_or_default();
        peers.initial_cluster.len() > 1
            || self.settings.cluster.v3_discovery.is_some()
            || peers.peer_tls.is_some()
            || definitions.iter().any(|found| found.item == Item::Setting("initial-cluster"))
    }

    /// Returns this board's name if it is set up as another board than that of `part`. A new SD
    /// card is not set up, whatever its host name is.
    pub fn other_name(&self, part: &BoardPart) -> Option<String> {
        let dir = &self.settings.data_dir;
        let saved = &part.record;
        let name = match data_dir::inspect(dir, BoardName::read) {
            Some(current) if self.settings.is_default_name => current.name,
            _ => self.settings.name.clone(),
        };

        // A board has a temporary name until it has replaced the old member.
        let is_same = name == saved.name
            || saved.is_from(dir)
            || self.settings.cluster.replaces.as_ref() == Some(&saved.name);
        if is_same || self.marker.exists() {
            return None;
        }

        let has_keys_or_services = || {
            !matches!(TlsIdentity::open(&board::tls_dir(dir)), Ok(None))
                || part::saved_instances(self.parts, dir).is_ok_and(|ids| !ids.is_empty())
        };
        let is_set_up = !self.settings.is_default_name
            || data_dir::inspect(dir, |_| Some(has_keys_or_services())).unwrap_or(true)
            || self.has_own_tables(part);
        is_set_up.then_some(name)
    }

    /// Whether a config file that is not from `part` defines a device or a service.
    fn has_own_tables(&self, part: &BoardPart) -> bool {
        let is_saved = |path: &Path| {
            let content = join_settings::strip(self.sources.content(path).unwrap_or_default());
            part.entries.iter().any(|entry| entry.content == content)
        };
        let definitions = self.sources.definitions(self.settings.sections).unwrap_or_default();
        definitions
            .iter()
            .any(|found| matches!(found.item, Item::Table(_)) && !is_saved(&found.path))
    }
}
