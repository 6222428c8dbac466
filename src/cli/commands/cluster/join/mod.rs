//! `solder join`: joins this board to a cluster. Solder must be installed as a service.
//!
//! ```text
//!   URL (argument, stdin or prompt) --> config file --> restart the service --> wait until the board is a member
//!                                            ^                   ^                     |
//!                                            |                   +-- back up the data -+ data of another cluster
//!                                            +------------------ undo all changes -----+ the URL is rejected
//! ```
//!
//! The join protocol is in `solder_node::member::join`. The server runs it at every start while `discovery` is set.

mod config_file;
mod wait;

use clap::Args;
use solder_node::member;
use solder_node::member::join::{Discovery, JoinUrl};
use solder_server::config::Settings;

use self::config_file::ConfigFile;
use self::wait::{JoinError, Joined};
use crate::support::data_dir::{self, Replacement};
use crate::support::{prompt, systemd::Unit};
use crate::{CliError, CliResult, Output, Status};

#[derive(Args)]
pub(crate) struct JoinArgs {
    /// The URL from 'solder invite' or 'solder discovery new'. If you omit it or pass '-', Solder prompts for the URL
    /// or reads it from standard input. This keeps the secret out of the process list and your shell history.
    url: Option<String>,
    /// Pass the URL as a flag, as in `solder serve`.
    #[arg(long, value_name = "URL", conflicts_with = "url", hide = true)]
    discovery: Option<String>,
    /// Replace a permanently lost member. This board takes over the member's name. It also inherits the
    /// commands and wires of the member's devices.
    #[arg(long, value_name = "NAME")]
    replace: Option<String>,
    /// Join without this board's existing data. The data is moved to a backup, not deleted.
    #[arg(long)]
    fresh: bool,
}

pub(crate) fn run(args: JoinArgs) -> CliResult {
    let (url_arg, replaces) = (args.url.or(args.discovery), args.replace);
    let Some(unit) = Unit::find() else {
        return Err(no_service_error(replaces.as_deref()));
    };
    let file = ConfigFile::open(&unit)?;
    let prompt = "Invite URL (run `solder invite` on a member)";
    let url = prompt::secret_url(url_arg, prompt, |text| JoinUrl::parse(text).is_ok())?;
    let parsed = JoinUrl::parse(&url)?;
    if parsed.discovery == Discovery::AnnounceOnly {
        return Err(CliError::other(
            "`mdns` does not identify a cluster. Run `solder invite` on a member, and use the URL that it \
             prints",
        ));
    }
    let settings = file.write_discovery(&url, &parsed, replaces.as_deref())?;
    let mut joining = JoinAttempt { unit: &unit, settings: &settings, backup: None };
    match joining.run(args.fresh) {
        Ok(Joined { message, replace_error }) => {
            Output::new().line(&message);
            if let Some(old) = joining.backup.and_then(Replacement::commit) {
                let old = old.display();
                errln!("This board's old data is in {old}. Delete it when you no longer need it");
            }
            replace_error.map_or(Ok(()), |reason| Err(CliError::other(reason)))
        }
        Err(JoinError { reason, is_data_conflict }) => {
            let had_backup = joining.backup.is_some();
            let undone = joining.undo();
            file.restore()?;
            unit.restart()?;
            undone?;
            let before = if had_backup { "The settings and the data are" } else { "The settings are" };
            let advice = if is_data_conflict && !had_backup && !reason.contains("--fresh") {
                "\nTo move this board's data to a backup and join without it, run `sudo solder join --fresh`"
            } else {
                ""
            };
            Err(CliError::other(format!("{reason}\n{before} unchanged{advice}")))
        }
    }
}

struct JoinAttempt<'a> {
    unit: &'a Unit,
    settings: &'a Settings,
    /// The backup of the board's previous data, if one was made.
    backup: Option<Replacement>,
}

impl JoinAttempt<'_> {
    /// Restarts the service and waits for the join. With `is_fresh`, first moves the data to a backup. Otherwise, if
    /// the data is the obstacle, offers to do that and tries once more.
    fn run(&mut self, is_fresh: bool) -> Result<Joined, JoinError> {
        if is_fresh {
            self.back_up_data()?;
        }
        let had_data = member::has_data(&self.settings.data_dir);
        match wait::restart_and_wait(self.unit, self.settings, had_data) {
            Err(JoinError { reason, is_data_conflict: true }) if self.backup.is_none() => {
                let text = format!("{reason}\nMove this board's data to a backup and join without it?");
                match prompt::confirm(&text) {
                    Some(true) => {
                        self.back_up_data()?;
                        wait::restart_and_wait(self.unit, self.settings, false)
                    }
                    Some(false) => {
                        let reason = "this board kept its data and did not join the cluster".to_owned();
                        Err(JoinError { reason, is_data_conflict: false })
                    }
                    None => Err(JoinError { reason, is_data_conflict: true }),
                }
            }
            done => done,
        }
    }

    fn back_up_data(&mut self) -> Result<(), String> {
        self.unit.stop()?;
        let dir = &self.settings.data_dir;
        let owner = self.unit.owner(dir).ok_or("cannot find the user that the service runs as")?;
        let backup = data_dir::replace(dir, owner, |new| data_dir::create_empty(new, dir));
        self.backup = Some(backup.map_err(|error| error.reason())?);
        Ok(())
    }

    fn undo(&mut self) -> CliResult {
        let Some(backup) = self.backup.take() else { return Ok(()) };
        self.unit.stop()?;
        backup.undo()
    }
}

/// The error for a board without the service. It shows how to join with `solder serve`.
fn no_service_error(replaces: Option<&str>) -> CliError {
    let replace = replaces.map(|name| format!(" --replace '{name}'")).unwrap_or_default();
    CliError::new(
        Status::BadConnection,
        format!(
            "Solder does not run as a service here. To join, start the server with the URL:\n  solder serve \
             --discovery 'URL'{replace}"
        ),
    )
}
