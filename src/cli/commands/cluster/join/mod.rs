//! `solder join`: joins this board to a cluster. Solder must be installed as a service.
//!
//! ```text
//!   URL (argument, stdin or prompt) --> config file --> restart the service --> wait until the board is a member
//!                                            ^                   ^                     |
//!                                            |                   +-- back up the data -+ data of another cluster
//!                                            +------------------ undo all changes -----+ the URL is rejected
//! ```
//!
//! The join protocol is in `solder_node::join`. The server runs it at every start while `discovery` is set.

mod settings;
mod waiting;

use clap::Args;
use solder_base::input;
use solder_node::{
    join::{JoinUrl, Way},
    member,
};
use solder_server::config::Settings;

use self::{
    settings::SettingsFile,
    waiting::{Joined, Refused},
};
use crate::{
    Failure, Output, Status,
    support::{
        data_dir::{self, Aside},
        prompt,
        unit::Unit,
    },
};

#[derive(Args)]
pub(crate) struct Arguments {
    /// What 'solder invite' or 'solder discovery new' has printed. Without it, or with '-', it is read from standard input or asked
    /// for: so its secret is in no list of processes and no history of commands.
    url: Option<String>,
    /// The same, as `solder serve` takes it.
    #[arg(long, value_name = "URL", conflicts_with = "url", hide = true)]
    discovery: Option<String>,
    /// Take the place of this member, which is gone for good: this board gets its name, and with it its devices' commands and wires.
    #[arg(long, value_name = "NAME")]
    replace: Option<String>,
    /// Join without the data that this board has. It is put aside, not deleted.
    #[arg(long)]
    fresh: bool,
}

pub(crate) fn run(arguments: Arguments) -> Result<(), Failure> {
    let (given, replaces) = (arguments.url.or(arguments.discovery), arguments.replace);
    let Some(unit) = Unit::find() else {
        return Err(how_to_join(given.as_deref(), replaces.as_deref()));
    };
    let file = SettingsFile::open(&unit)?;
    let prompt = "URL that `solder invite` has printed on a member";
    let url = prompt::url(given, prompt, |text| JoinUrl::parse(text).is_ok())?;
    let parsed = JoinUrl::parse(&url)?;
    if parsed.way == Way::Here {
        return Err(Failure::error(
            "`mdns` names no cluster: give the URL that `solder invite` prints on a member of it",
        ));
    }
    let settings = file.write_discovery(&url, &parsed, replaces.as_deref())?;
    let mut joining = Joining { unit: &unit, settings: &settings, aside: None };
    match joining.run(arguments.fresh) {
        Ok(Joined { said, not_replaced }) => {
            Output::new().line(&said);
            if let Some(old) = joining.aside.and_then(Aside::keep) {
                let old = old.display();
                errln!("The data that this board had is in {old}. Delete it once nothing in it is needed");
            }
            not_replaced.map_or(Ok(()), |why| Err(Failure::error(why)))
        }
        Err(Refused { why, has_data }) => {
            let had_aside = joining.aside.is_some();
            let undone = joining.undo();
            file.restore()?;
            unit.restart()?;
            undone?;
            let before = if had_aside { "The settings and the data are" } else { "The settings are" };
            let advice = if has_data && !had_aside && !why.contains("--fresh") {
                "\nTo join without the data that this board has: `sudo solder join --fresh` puts it aside"
            } else {
                ""
            };
            Err(Failure::error(format!("{why}\n{before} as they were before{advice}")))
        }
    }
}

struct Joining<'a> {
    unit: &'a Unit,
    settings: &'a Settings,
    /// The backup of the board's previous data, if one was made.
    aside: Option<Aside>,
}

impl Joining<'_> {
    fn run(&mut self, is_fresh: bool) -> Result<Joined, Refused> {
        if is_fresh {
            self.put_aside()?;
        }
        let had_data = member::has_data(&self.settings.data_dir);
        match waiting::restart_and_wait(self.unit, self.settings, had_data) {
            Err(Refused { why, has_data: true }) if self.aside.is_none() => {
                let question = format!("{why}\nPut the data that this board has aside, and join without it?");
                match prompt::confirms(&question) {
                    Some(true) => {
                        self.put_aside()?;
                        waiting::restart_and_wait(self.unit, self.settings, false)
                    }
                    Some(false) => {
                        let why = "this board keeps its data, and is no member of that cluster".to_owned();
                        Err(Refused { why, has_data: false })
                    }
                    None => Err(Refused { why, has_data: true }),
                }
            }
            done => done,
        }
    }

    fn put_aside(&mut self) -> Result<(), String> {
        self.unit.stop()?;
        let dir = &self.settings.data_dir;
        let owner = self.unit.owner(dir).ok_or("the user that the service runs as is unknown")?;
        let aside = data_dir::replace(dir, owner, |new| data_dir::blank(new, dir));
        self.aside = Some(aside.map_err(|failure| failure.reason())?);
        Ok(())
    }

    fn undo(&mut self) -> Result<(), Failure> {
        let Some(aside) = self.aside.take() else { return Ok(()) };
        self.unit.stop()?;
        aside.undo()
    }
}

/// The error for a board without the service. It shows how to join with `solder serve`.
fn how_to_join(url: Option<&str>, replaces: Option<&str>) -> Failure {
    let url = url.map_or("URL".into(), input::plain_url);
    let replace = replaces.map(|name| format!(" --replace '{name}'")).unwrap_or_default();
    Failure::new(
        Status::BadConnection,
        format!(
            "Solder does not run as a service here, and a board joins when its server starts. Run\n  solder serve --discovery '{url}'{replace}"
        ),
    )
}
