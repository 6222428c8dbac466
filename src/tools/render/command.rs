//! `render TEMPLATE FILE`: the arguments and output of [`crate::render`].

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use solder_cli::{
    ClientNeeds, Format, LongRunning, Output, Report, Session, is_serializable, values,
};
use solder_cli_base::{CliError, CliResult};

use crate::render::{self, OutputFile, ReloadCommands, RenderReport, Source, Template};

#[derive(Args)]
pub(crate) struct RenderArgs {
    /// The Jinja template file. It can use get("key"), keys("prefix/"), services("name") and self.
    /// With --env, a prefix instead.
    template: PathBuf,
    /// The file to write. A symbolic link is followed. A new file is private, unless everyone can read
    /// the template. With '-', print the output once and exit.
    file: PathBuf,
    /// Write the keys under a prefix as a systemd EnvironmentFile, without a template. With the
    /// prefix app/, the key app/db/host becomes the variable DB_HOST.
    #[arg(long)]
    env: bool,
    /// Read consistency: linearizable (l) or serializable (s). A serializable read works without a
    /// quorum, but may be out of date.
    #[arg(long, value_name = "l|s", default_value = "l")]
    consistency: String,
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
        LongRunning::new(name).with_reporting_token().into()
    }
}

pub(crate) async fn run(args: RenderArgs, session: &Session) -> CliResult {
    let RenderArgs { file, in_place, once, splay, .. } = args;
    let source = if args.env {
        let prefix = args.template.to_string_lossy();
        Source::Environment { prefix: format!("{}/", prefix.trim_suffix('/')) }
    } else {
        Source::Jinja { path: args.template, is_strict: args.strict }
    };
    let is_serializable = is_serializable(&args.consistency)?;
    let template = Template { source, client: &session.client, is_serializable };

    if file == Path::new("-") || file == Path::new("/dev/stdout") {
        let text = render::text(&template).await?;
        Output::stdout().bytes(&text);
        return Ok(());
    }
    let template_path = template.source.path();
    if template_path.is_some_and(|path| is_same_file(&file, path)) {
        return Err(CliError::usage(
            "the output file would overwrite the template. Choose another file",
        ));
    }

    let RenderArgs { check, reload, min_interval, time_limit, .. } = args;
    let commands = ReloadCommands { check, reload, min_interval, time_limit };
    let target = OutputFile::new(file, template_path.map(Path::to_owned), commands, in_place);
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
