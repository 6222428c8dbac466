//! `render TEMPLATE FILE`: renders a file from keys, keeps it up to date, and reloads the program
//! that uses it.
//!
//! 1. `template` renders the text from the keys at one revision. Its `functions` get keys from the
//!    `reader`, and its `filters` validate and `quote` them. With `--env`, `environment` takes
//!    the place of a template file.
//! 2. `missing` and `lines` reject output that lacks a key or has injected lines.
//! 3. If the text differs from the file, `file` replaces the file, and runs the check and reload
//!    commands with `shell`. If a command fails, the old file is restored.
//! 4. `render_loop` starts again when the template or a key that it has read changes.

mod attributes;
pub(crate) mod command;
mod environment;
mod file;
mod filters;
mod functions;
mod line_filters;
mod lines;
mod locked_file;
mod marks;
mod missing;
mod new_mode;
pub(crate) mod quote;
mod reader;
mod render_loop;
mod shell;
mod template;

use std::collections::BTreeSet;
use std::env;
use std::time::Duration;

use async_io::Timer;
use futures_lite::future::or;
use sd_notify::NotifyState;
use serde::Serialize;
use solder_cli_base::backoff::jitter;
use solder_cli_base::problem::ProblemReporter;
use solder_cli_base::{CliResult, child};

pub(crate) use self::file::{OutputFile, ReloadCommands};
use self::render_loop::RenderLoop;
pub(crate) use self::template::{Source, Template};

/// Limits the wait for the boot to finish, so that a unit that never becomes ready cannot block the
/// file forever.
const BOOT_WAIT_MAX: Duration = Duration::from_secs(120);

/// The file is up to date.
#[derive(Serialize)]
pub(crate) struct RenderReport {
    file: String,
    /// False if the file already had the text.
    pub(crate) written: bool,
    revision: i64,
    #[serde(skip)]
    pub(crate) message: String,
}

impl RenderReport {
    fn new(target: &OutputFile, written: bool, revision: i64) -> RenderReport {
        let message = target.success_message(written, revision);
        RenderReport { file: target.path.display().to_string(), written, revision, message }
    }
}

/// Renders the template without writing a file.
pub(crate) async fn text(template: &Template<'_>) -> CliResult<Vec<u8>> {
    let rendered = template.render().await;
    rendered.reads.print_warnings(&BTreeSet::new());
    rendered.into_text()
}

/// Keeps the file up to date until a stop signal arrives. `splay` is the longest random delay after
/// a change.
pub(crate) async fn keep_updated(
    template: Template<'_>,
    target: OutputFile,
    splay: Option<Duration>,
    on_report: &dyn Fn(&RenderReport) -> CliResult,
) -> CliResult {
    start(&target).await;
    let checks_after_swap =
        target.commands.check.as_ref().is_some_and(|check| !check.contains("{}"));
    if checks_after_swap {
        // A program that starts while a bad file is being checked would fail and stay down.
        wait_for_boot().await;
    }

    // `publish` keeps the loop's current error in a key, for `solder status`. It never returns.
    let client = template.client;
    let problem = ProblemReporter::new(&format!("render {}", target.path.display()));
    let mut render_loop = RenderLoop::new(template, target, splay, &problem, on_report);
    or(render_loop.run(), problem.publish(client)).await
}

/// Updates the file once, after a random delay of up to `splay`.
pub(crate) async fn write_once(
    template: &Template<'_>,
    target: &OutputFile,
    splay: Option<Duration>,
) -> CliResult<RenderReport> {
    start(target).await;
    Timer::after(jitter(splay)).await;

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

    Ok(RenderReport::new(target, is_written, revision))
}

async fn start(target: &OutputFile) {
    // Roll back a change that an earlier run left unfinished. Errors can be ignored here, because
    // each `install` starts with the same recovery and reports them.
    let _ = target.recover().await;
    // At boot, programs that read the file wait for this notification. Without systemd, it does
    // nothing.
    let _ = sd_notify::notify(&[NotifyState::Ready]);
}

/// Waits for the boot to finish, if systemd has started this process.
async fn wait_for_boot() {
    if env::var_os("NOTIFY_SOCKET").is_some() {
        // The outcome of the boot does not matter.
        let _ = shell::run("systemctl is-system-running --wait", BOOT_WAIT_MAX).await;
    }
}
