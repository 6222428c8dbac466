//! `render TEMPLATE FILE`: the arguments and output of [`crate::render`].

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use solder_cli::{ClientNeeds, Format, LongRunning, Output, Report, Session, values};
use solder_cli_base::{CliError, CliResult};

use crate::problem::problems_prefix;
use crate::render::{self, OutputFile, ReloadCommands, RenderReport, Template};

#[derive(Args)]
pub(crate) struct RenderArgs {
    /// The Jinja template file. It can use get("key"), keys("prefix/"), services("name") and self.
    template: PathBuf,
    /// The file to write. A symbolic link is followed. A new file is private, unless everyone can read
    /// the template. With '-', print the output once and exit.
    file: PathBuf,
    /// Validate the new file with this shell command. If the command contains {}, Solder replaces
    /// {} with the new file's path, and runs the command before replacing the old file.
    #[arg(long, value_name = "COMMAND")]
    check: Option<String>,
    /// Run this shell command to make the program read the new file. If the command starts a
    /// daemon, redirect the daemon's output, because writes to that output fail once the command
    /// has exited. The command cannot run 'solder render' for a file in the same directory.
    #[arg(long, value_name = "COMMAND")]
    reload: Option<String>,
    /// Minimum time between two reloads. The default stays within systemd's limit of five starts in
    /// ten seconds.
    #[arg(long, value_name = "TIME", default_value = "3s", value_parser = values::duration)]
    min_interval: Duration,
    /// Kill a check or reload that takes longer than this.
    #[arg(long, value_name = "TIME", default_value = "2m", value_parser = values::nonzero_duration)]
    time_limit: Duration,
    /// Reject line breaks in a stored value even if the value is alone on its line, unless it has a
    /// filter such as `raw`.
    #[arg(long)]
    strict: bool,
    /// Overwrite the file instead of replacing it, so that a container that mounts the file sees
    /// changes. Readers may see a partial file. This is automatic if the file is a mount point. Its
    /// directory must still be writable.
    #[arg(long)]
    in_place: bool,
    /// Write the file once and exit. The exit status is 1 if the template, the check or the reload
    /// fails.
    #[arg(long)]
    once: bool,
    /// Wait a random time, up to TIME, after a change, so that many boards do not reload
    /// simultaneously.
    #[arg(long, value_name = "TIME", value_parser = values::duration)]
    splay: Option<Duration>,
}

impl RenderArgs {
    pub(crate) fn needs(&self) -> ClientNeeds {
        let name = format!("render {}", self.file.display());
        LongRunning::new(name).with_unit_token(vec![problems_prefix()]).into()
    }
}

pub(crate) async fn run(args: RenderArgs, session: &Session) -> CliResult {
    let RenderArgs { template, file, strict, in_place, once, splay, .. } = args;
    let template = Template { path: template, is_strict: strict, client: &session.client };

    if file == Path::new("-") || file == Path::new("/dev/stdout") {
        let text = render::text(&template).await?;
        Output::stdout().bytes(&text);
        return Ok(());
    }
    if is_same_file(&file, &template.path) {
        return Err(CliError::usage(
            "the output file would overwrite the template. Choose another file",
        ));
    }

    let RenderArgs { check, reload, min_interval, time_limit, .. } = args;
    let commands = ReloadCommands { check, reload, min_interval, time_limit };
    let target = OutputFile::new(file, template.path.clone(), commands, in_place);
    if once {
        let report = render::write_once(&template, &target, splay).await?;
        return session.printer().print_change(&report, report.written);
    }
    render::keep_updated(template, target, splay, &|report| session.printer().print(report)).await
}

fn is_same_file(first: &Path, second: &Path) -> bool {
    let Ok(first) = fs::canonicalize(first) else { return false };
    fs::canonicalize(second).is_ok_and(|second| first == second)
}

impl Report for RenderReport {
    /// For people, this is a log message, so it goes to standard error.
    fn write_text(&self, _: &mut Output, _: Format) {
        errln!("{}", self.message);
    }
}
