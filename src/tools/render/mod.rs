//! `render TEMPLATE FILE`: renders a file from keys, keeps it up to date, and reloads the program
//! that uses it.
//!
//! 1. `template` renders the text from the keys at one revision. Its `functions` get keys from the
//!    `reader`, and its `filters` validate and `quote` them.
//! 2. `missing` and `lines` reject output that lacks a key or has injected lines.
//! 3. If the text differs from the file, `file` replaces the file, and runs the check and reload
//!    commands with `shell`. If a command fails, the old file is restored.
//! 4. `render_loop` starts again when the template or a key that it has read changes.

mod attributes;
mod file;
mod filters;
mod functions;
mod line_filters;
mod lines;
mod locked_file;
mod marks;
mod missing;
pub(crate) mod quote;
mod reader;
mod render_loop;
mod shell;
mod template;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{env, fs};

use async_io::Timer;
use clap::Args;
use futures_lite::future::or;
use sd_notify::NotifyState;
use serde::Serialize;

use self::file::OutputFile;
use self::render_loop::RenderLoop;
use self::template::Template;
use crate::support::backoff::jitter;
use crate::support::problem::ProblemReporter;
use crate::{CliError, CliResult, Format, Output, Printer, Report, Session, child, values};

/// Limits the wait for the boot to finish, so that a unit that never becomes ready cannot block the
/// file forever.
const BOOT_WAIT_MAX: Duration = Duration::from_secs(120);

#[derive(Args)]
pub(crate) struct RenderArgs {
    /// The Jinja template file. It can use get("key"), keys("prefix/"), services("name") and self.
    template: PathBuf,
    /// The file to write. A symbolic link is followed. With '-', print the output once and exit.
    file: PathBuf,
    #[command(flatten)]
    commands: ReloadArgs,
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

#[derive(Args)]
struct ReloadArgs {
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
}

/// The file is up to date.
#[derive(Serialize)]
struct RenderReport {
    file: String,
    /// False if the file already had the text.
    written: bool,
    revision: i64,
    #[serde(skip)]
    message: String,
}

impl RenderReport {
    fn new(target: &OutputFile, written: bool, revision: i64) -> RenderReport {
        let message = target.success_message(written, revision);
        RenderReport { file: target.path.display().to_string(), written, revision, message }
    }
}

impl Report for RenderReport {
    /// For people, this is a log message, so it goes to standard error.
    fn write_text(&self, _: &mut Output, _: Format) {
        errln!("{}", self.message);
    }
}

/// Prints the text if the file is `-`, writes the file once with `--once`, and otherwise runs
/// `RenderLoop`.
pub(crate) async fn run(args: RenderArgs, session: &Session) -> CliResult {
    let RenderArgs { template, file, commands, strict, in_place, once, splay } = args;
    let client = &session.client;
    let template = Template { path: template, is_strict: strict, client };

    if file == Path::new("-") || file == Path::new("/dev/stdout") {
        return print_once(&template).await;
    }
    if is_same_file(&file, &template.path) {
        return Err(CliError::usage(
            "the output file would overwrite the template. Choose another file",
        ));
    }

    let checks_after_swap = commands.check.as_ref().is_some_and(|check| !check.contains("{}"));
    let target = OutputFile::new(file, commands, in_place);
    // Roll back a change that an earlier run left unfinished. Errors can be ignored here, because
    // each `install` starts with the same recovery and reports them.
    let _ = target.recover().await;
    // At boot, programs that read the file wait for this notification. Without systemd, it does
    // nothing.
    let _ = sd_notify::notify(&[NotifyState::Ready]);

    if once {
        Timer::after(jitter(splay)).await;
        return write_once(&template, &target, session.printer()).await;
    }
    if checks_after_swap {
        // A program that starts while a bad file is being checked would fail and stay down.
        wait_for_boot().await;
    }

    // `publish` keeps the loop's current error in a key, for `solder status`. It never returns.
    let problem = ProblemReporter::new(&format!("render {}", target.path.display()));
    let mut render_loop = RenderLoop::new(template, target, splay, &problem, session.printer());
    or(render_loop.run(), problem.publish(client)).await
}

fn is_same_file(first: &Path, second: &Path) -> bool {
    let Ok(first) = fs::canonicalize(first) else { return false };
    fs::canonicalize(second).is_ok_and(|second| first == second)
}

async fn print_once(template: &Template<'_>) -> CliResult {
    let rendered = template.render().await;
    rendered.reads.print_warnings(&BTreeSet::new());

    let text = rendered.into_text()?;
    Output::new().bytes(&text);
    Ok(())
}

async fn write_once(template: &Template<'_>, target: &OutputFile, printer: Printer) -> CliResult {
    let rendered = template.render().await;
    rendered.reads.print_warnings(&BTreeSet::new());

    // Catch and ignore stop signals from here on, so that they cannot leave an unchecked file.
    let _signals = child::stop_signals()?;
    let revision = rendered.reads.revision;
    let text = rendered.into_text();

    // Even if rendering failed, `install` completes a pending reload. The render error is reported
    // first.
    let installed = target.install(text.as_deref().ok()).await;
    text?;
    let is_written = installed?;

    printer.print_change(&RenderReport::new(target, is_written, revision), is_written)
}

/// Waits for the boot to finish, if systemd has started this process.
async fn wait_for_boot() {
    if env::var_os("NOTIFY_SOCKET").is_some() {
        // The outcome of the boot does not matter.
        let _ = shell::run("systemctl is-system-running --wait", BOOT_WAIT_MAX).await;
    }
}
