//! Finds the server whose data a command saves or replaces, and stops and starts it.
//!
//! | | the service | a plain process |
//! |---|---|---|
//! | Its settings come from | systemd | the flags that it remembers in its data directory |
//! | It is stopped and started by | the command | the operator |
//! | A failed start is | rolled back | noticed by the operator, who still has the old data |

use std::env;
use std::path::{Path, PathBuf};

use async_signal::Signals;
use rustix::fs::{Access, access};
use rustix::process::{getegid, geteuid};
use solder_base::logging::{HIDDEN, hide_secrets};
use solder_base::system::local_server::{self, DEFAULT_ADDRESS};
use solder_base::system::{Owner, act_as_owner};
use solder_base::types::KeyRange;
use solder_cli_base::error::needs_login;
use solder_cli_base::systemd::poll::{self, PollResult};
use solder_cli_base::systemd::settings::Accounts;
use solder_cli_base::systemd::{SystemctlError, Unit};
use solder_cli_base::{CliError, CliResult, ErrorCode, store};
use solder_client::client::{Client, ClientError};
use solder_config::{Flags, HostInfo, Sections, Settings, Sources};
use solder_datadir::board::{self, record};
use solder_engine::remedy::Setup;

use crate::data_dir;

pub enum Server {
    Service(Unit),
    Process(Box<Process>),
}

/// A server that runs without the systemd service, as in a container.
#[derive(Clone)]
pub struct Process {
    /// They override `remembered`.
    pub(crate) flags: ServerFlags,
    pub(crate) remembered: Option<Sources>,
}

/// The flags of `solder serve` with which an operator selects a server.
#[derive(Clone, Default)]
pub struct ServerFlags {
    pub data_dir: Option<PathBuf>,
    pub config_file: Option<PathBuf>,
    pub name: Option<String>,
    pub initial_cluster: Option<String>,
}

impl ServerFlags {
    pub fn is_empty(&self) -> bool {
        self.data_dir.is_none() && self.config_file.is_none() && !self.has_settings()
    }

    fn selects_server(&self) -> bool {
        let is_set = |variable: &&str| env::var_os(variable).is_some();
        self.data_dir.is_some()
            || self.config_file.is_some()
            || ["SOLDER_DATA_DIR", "SOLDER_CONFIG_FILE"].iter().any(is_set)
    }

    fn has_settings(&self) -> bool {
        self.name.is_some() || self.initial_cluster.is_some()
    }

    fn sources(&self, remembered: Option<Sources>, sections: Sections) -> CliResult<Sources> {
        // A server's relative paths start at the directory in which it ran.
        let absolute = |path: &Option<PathBuf>| {
            let path = path.as_ref()?;
            Some(std::path::absolute(path).unwrap_or(path.clone()).display().to_string())
        };
        let flags = Flags::from_pairs([
            ("data-dir", absolute(&self.data_dir)),
            ("config-file", absolute(&self.config_file)),
            ("name", self.name.clone()),
            ("initial-cluster", self.initial_cluster.clone()),
        ]);
        Ok(Sources::of_stopped_server(&flags, &HostInfo::detect(sections)?, remembered)?)
    }
}

impl Server {
    /// Without flags, chooses the service, or else a running process, or else the data directory
    /// that `solder serve` would use. `port` prefers the process that serves clients there.
    pub fn find(flags: &ServerFlags, port: Option<u16>, sections: Sections) -> CliResult<Server> {
        let is_selected = flags.selects_server();
        let unit = Unit::find();
        let may_be_process = !is_selected && (unit.is_none() || port.is_some());
        let running = may_be_process.then(|| running_data_dir(port)).flatten();
        let dir = match (running, unit) {
            (Some(dir), _) => dir,
            (None, Some(unit)) if !is_selected => return Server::service(unit, flags),
            (None, unit) => {
                let dir = flags.sources(None, sections)?.program_settings(sections)?.data_dir;
                if let Some(unit) = unit.filter(|unit| uses_dir(unit, &dir, sections)) {
                    return Server::service(unit, flags);
                }
                dir
            }
        };

        let remembered = data_dir::inspect(&dir, |dir| record::SETTINGS.file(dir).load_if_intact());
        let flags = ServerFlags { data_dir: Some(dir), ..flags.clone() };
        Ok(Server::Process(Box::new(Process { flags, remembered })))
    }

    /// Like `find`, for a command that replaces data. It must not create a directory in the current
    /// directory, and leave the server that the operator has meant unchanged.
    pub fn find_to_replace(flags: &ServerFlags, sections: Sections) -> CliResult<Server> {
        let server = Server::find(flags, None, sections)?;
        let is_chosen = flags.selects_server() || env::var_os("STATE_DIRECTORY").is_some();
        if let Server::Process(process) = &server
            && !is_chosen
            && !process.flags.data_dir.as_deref().is_some_and(board::has_data)
        {
            return Err(CliError::usage(
                "Solder does not run as a service here. Pass the server's data directory with \
                 --data-dir",
            ));
        }
        Ok(server)
    }

    fn service(unit: Unit, flags: &ServerFlags) -> CliResult<Server> {
        if flags.has_settings() {
            return Err(CliError::usage(
                "--name and --initial-cluster are only for a server without the systemd service. \
                 Set them in the service's config file",
            ));
        }
        Ok(Server::Service(unit))
    }

    pub fn unit(&self) -> Option<&Unit> {
        match self {
            Server::Service(unit) => Some(unit),
            Server::Process(_) => None,
        }
    }

    /// Reads the config files as they are now.
    pub fn sources(&self, sections: Sections) -> CliResult<Sources> {
        match self {
            Server::Service(unit) => Ok(unit.sources(sections)?),
            Server::Process(process) => process.flags.sources(process.remembered.clone(), sections),
        }
    }

    pub fn settings(&self, sections: Sections) -> CliResult<Settings> {
        match self {
            Server::Service(unit) => Ok(unit.settings(sections)?),
            Server::Process(_) => Ok(self.sources(sections)?.settings(sections)?),
        }
    }

    pub fn setup<'a>(&self, dir: &'a Path) -> Setup<'a> {
        Setup::of(self.unit().is_some(), dir)
    }

    /// The user and group of the server. If root acts for a plain process, they are those of its
    /// data directory, or of the nearest directory that exists.
    pub fn owner(&self, dir: &Path) -> CliResult<Owner> {
        if let Server::Service(unit) = self {
            return Ok(unit.require_owner(dir)?);
        }

        data_dir::as_owner(dir, || Ok(Owner { uid: geteuid().as_raw(), gid: getegid().as_raw() }))
    }

    /// A file that exists while the board has only some files of a backup. The server does not
    /// start then.
    pub(crate) fn unfinished_restore(&self, dir: &Path) -> PathBuf {
        match self {
            Server::Service(unit) => unit.unfinished_restore(),
            Server::Process(_) => record::UNFINISHED_RESTORE.file(dir).path().to_owned(),
        }
    }

    pub fn check_no_unfinished_restore(&self, dir: &Path) -> CliResult {
        check_restore_is_finished(&self.unfinished_restore(dir))
    }

    /// Checks that `command` can replace the data in `dir` now.
    pub fn check_replaceable(&self, dir: &Path, command: &str) -> CliResult {
        let guarded = match self {
            Server::Service(_) => dir.parent(),
            Server::Process(_) => dir.ancestors().find(|dir| dir.exists()),
        };
        let command = self.setup(dir).command_line(command);
        if !geteuid().is_root() && guarded.is_none_or(|dir| access(dir, Access::WRITE_OK).is_err())
        {
            let how = if self.unit().is_some() { "" } else { " as root" };
            let message = format!("only root can replace {}. Run `{command}`{how}", dir.display());
            return Err(CliError::other(message).with_code(ErrorCode::PermissionDenied));
        }

        if self.unit().is_none() && board::is_in_use(dir) {
            return Err(CliError::other(format!(
                "the server is running, and only the systemd service is stopped automatically\n\
                 Stop the server, run `{command}`, and start the server again"
            ))
            .with_code(ErrorCode::Rejected));
        }

        // The caller reads the current data, which an interrupted command may have left half moved.
        let _owner = act_as_owner(dir).map_err(|error| CliError::file(dir, &error))?;
        board::swap::settle_interrupted(dir)?;
        if self.unit().is_none() && dir.exists() {
            board::check_not_foreign(dir)?;
        }
        Ok(())
    }

    /// Stops the service. A plain process has passed `check_replaceable`, so it is stopped already.
    pub fn stop(&self) -> CliResult {
        Ok(self.unit().map_or(Ok(()), Unit::stop)?)
    }

    /// Starts the service, and waits until it serves. A board that is not alone cannot serve until
    /// others are restored. Returns whether it waits for them.
    pub fn start(
        &self,
        settings: &Settings,
        is_alone: bool,
        stop: &mut Signals,
    ) -> CliResult<bool> {
        let Server::Service(unit) = self else { return Ok(!is_alone) };

        let client = poll::client(settings)?;
        let poll = async || poll_serving(&client, is_alone).await;
        poll::until_interrupted(unit, &unit.restart()?, stop, poll)
    }

    /// What the operator must do after a command that has not started the server.
    pub fn start_advice(&self, sections: Sections) -> Option<String> {
        let Server::Process(process) = self else { return None };
        let sources = self.sources(sections).ok()?;

        let owner = self.owner(process.flags.data_dir.as_ref()?).ok()?;
        let user = Accounts::Users.name(owner.uid);

        let command = start_command(&sources, sections)?;
        let mut advice =
            format!("Now start the server as you usually do, as the user {user}:\n  {command}");
        if command.contains(HIDDEN) {
            advice += &format!("\nReplace {HIDDEN} with the secret.");
        }
        Some(advice)
    }
}

/// Returns the shell command that starts a plain process, without its secrets.
fn start_command(sources: &Sources, sections: Sections) -> Option<String> {
    let quote = |text: &str| Some(shlex::try_quote(&hide_secrets(text)).ok()?.into_owned());
    let mut words = Vec::new();

    // The directory may not exist on a new SD card.
    let dir = sources.current_dir();
    if dir.is_dir() && env::current_dir().ok().as_deref() != Some(dir) {
        words.push(format!("cd {} &&", quote(dir.to_str()?)?));
    }
    for (name, value) in sources.given_variables(sections) {
        words.push(format!("{name}={}", quote(&value)?));
    }

    words.push("solder serve".to_owned());
    for (name, value) in sources.given_flags() {
        words.push(format!("--{name}={}", quote(value)?));
    }
    Some(words.join(" "))
}

/// Fails if the `marker` of `Server::unfinished_restore` exists.
pub fn check_restore_is_finished(marker: &Path) -> CliResult {
    if marker.exists() { Err(SystemctlError::UnfinishedRestore.into()) } else { Ok(()) }
}

/// The data directory of the plain process that serves clients on `port`. The default is the only
/// such process, or else the one on the default port.
fn running_data_dir(port: Option<u16>) -> Option<PathBuf> {
    let mut processes = local_server::processes();
    if port.is_some() || processes.len() > 1 {
        let port = port.unwrap_or(DEFAULT_ADDRESS.port());
        processes.retain(|process| process.address.port() == port);
    }
    let [process] = &processes[..] else { return None };
    board::data_dir_of(process)
}

fn uses_dir(unit: &Unit, dir: &Path, sections: Sections) -> bool {
    let own = unit.settings(sections).map_or(unit.state_dir(), |settings| settings.data_dir);
    own == dir || own.canonicalize().is_ok_and(|own| dir.canonicalize().is_ok_and(|dir| own == dir))
}

/// Reads an arbitrary key. A demand for a login also shows that the server serves. The result is
/// whether the server waits for a quorum.
async fn poll_serving(client: &Client, is_alone: bool) -> Result<PollResult<bool>, ClientError> {
    match client.range(&store::range_at(KeyRange::single(b"solder"), 0)).await {
        Ok(_) => Ok(PollResult::Done(false)),
        Err(error) if needs_login(&error) => Ok(PollResult::Done(false)),
        Err(ClientError::Refused { .. } | ClientError::DeadlineExceeded) if !is_alone => {
            Ok(PollResult::Done(true))
        }
        Err(ClientError::Refused { message, .. }) => Ok(PollResult::Pending(message)),
        Err(error) => Err(error),
    }
}
