//! `render TEMPLATE FILE`: renders a file from keys, keeps it up to date, and reloads the program
//! that uses it.
//!
//! ```text
//!   template + keys at one revision --> text --differs--> swap, check, reload --fails--> old file back, retry
//!        ^                                                                                        |
//!        +------------- a key that was read changes, or the template does ------------------------+
//! ```
//!
//! `template` renders the text. Its `functions` get keys from the `reader`, and its `filters`
//! validate and `quote` them. `missing` and `lines` reject output that lacks a key or has injected
//! lines. `file` replaces the file, and runs commands with `shell`.

mod file;
mod filters;
mod functions;
mod lines;
mod missing;
pub(crate) mod quote;
mod reader;
mod shell;
mod template;

use std::collections::BTreeSet;
use std::fs;
use std::future::pending;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime};

use async_io::Timer;
use clap::Args;
use futures_lite::StreamExt as _;
use futures_lite::future::or;
use solder_base::signal::{returning, sleep_until};
use solder_client::client::Client;

use self::file::OutputFile;
use self::reader::ReadSet;
use self::template::Rendered;
use crate::support::backoff::{Backoff, RECONNECT, RERUN, jitter};
use crate::support::problem::ProblemReporter;
use crate::{CliError, CliResult, Output, Session, child, store, values};

/// Debounce time. Changes that are closer together than this are combined, for at most
/// `DEBOUNCE_MAX`.
const DEBOUNCE: Duration = Duration::from_millis(200);
const DEBOUNCE_MAX: Duration = Duration::from_secs(2);

/// Limits the wait for the boot to finish, so that a unit that never becomes ready cannot block the
/// file forever.
const BOOT_WAIT_MAX: Duration = Duration::from_secs(120);

const TEMPLATE_POLL: Duration = Duration::from_secs(2);

/// Render at least this often. No watch event reports a new address of the board, an edited file or
/// a hanging server.
const RENDER_INTERVAL: Duration = Duration::from_secs(60);

#[derive(Args)]
pub(crate) struct RenderArgs {
    /// The Jinja template file. It can use get("key"), keys("prefix/"), services("name") and self.
    template: PathBuf,
    /// The file to write. With '-', print the output once and exit.
    file: PathBuf,
    #[command(flatten)]
    commands: ReloadArgs,
    /// Reject line breaks in a stored value even if the value is alone on its line, unless it has a
    /// filter such as `raw`.
    #[arg(long)]
    strict: bool,
    /// Overwrite the file instead of replacing it, so that a container that mounts the file sees
    /// changes. Readers may see a partial file.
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
    /// Run this shell command to make the program read the new file.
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

/// Prints the text if the file is `-`, writes the file once with `--once`, and otherwise runs
/// `RenderLoop`.
pub(crate) async fn run(args: RenderArgs, session: &Session) -> CliResult {
    let RenderArgs { template, file, commands, strict, in_place, once, splay } = args;
    let client = &session.client;
    if ["-", "/dev/stdout"].map(Path::new).contains(&&*file) {
        let rendered = template::render(&template, strict, client).await;
        print_warnings(&rendered.reads, &BTreeSet::new());
        let text = rendered.into_text()?;
        Output::new().bytes(&text);
        return Ok(());
    }
    let resolve = |path| fs::canonicalize(path).ok();
    if resolve(&file).is_some_and(|file| resolve(&template) == Some(file)) {
        return Err(CliError::usage(
            "the output file would overwrite the template. Choose another file",
        ));
    }
    let is_checked_in_place = commands.check.as_ref().is_some_and(|check| !check.contains("{}"));
    let target = OutputFile::new(file, commands, in_place);
    // Ignore errors here. Each attempt starts with the same recovery and reports them.
    let _ = target.recover().await;
    // At boot, programs that read the file wait for this notification. Without systemd, it does
    // nothing.
    let _ = sd_notify::notify(&[sd_notify::NotifyState::Ready]);
    if once {
        Timer::after(jitter(splay)).await;
        let rendered = template::render(&template, strict, client).await;
        print_warnings(&rendered.reads, &BTreeSet::new());
        // A signal must not leave a file that was not checked.
        let _signals = child::stop_signals()?;
        let (revision, text) = (rendered.reads.revision, rendered.into_text());
        // Even if rendering failed, `install` completes a pending reload. The render error is
        // reported first.
        let installed = target.install(text.as_deref().ok()).await;
        text?;
        errln!("{}", target.success_message(installed?, revision));
        return Ok(());
    }
    if is_checked_in_place && std::env::var_os("NOTIFY_SOCKET").is_some() {
        // Wait for the boot to finish. A program that starts while a bad file is being checked
        // would fail and stay down. The outcome of the boot does not matter.
        let _ = shell::run("systemctl is-system-running --wait", BOOT_WAIT_MAX).await;
    }
    let problem = ProblemReporter::new(&format!("render {}", target.path.display()));
    let mut render_loop = RenderLoop { target, problem: &problem, failed: None, is_first: true };
    or(render_loop.run(&template, strict, splay, client), problem.publish(client)).await
}

fn print_warnings(reads: &ReadSet, already_printed: &BTreeSet<String>) {
    reads.warnings.difference(already_printed).for_each(|warning| errln!("Warning: {warning}"));
}

/// The long-running loop that keeps the file up to date.
struct RenderLoop<'a> {
    target: OutputFile,
    problem: &'a ProblemReporter,
    failed: Option<FailedInstall>,
    is_first: bool,
}

/// A failed install. It is retried until it succeeds or the rendered text changes.
struct FailedInstall {
    text: Option<Vec<u8>>,
    retry_at: Instant,
    backoff: Backoff,
}

impl RenderLoop<'_> {
    async fn run(
        &mut self,
        template: &Path,
        is_strict: bool,
        splay: Option<Duration>,
        client: &Client,
    ) -> CliResult {
        let mut signals = child::stop_signals()?;
        let (mut backoff, mut warnings) = (RECONNECT, BTreeSet::new());
        loop {
            let modified = modified_at(template);
            let Rendered { text, reads } = template::render(template, is_strict, client).await;
            print_warnings(&reads, &warnings);
            warnings.clone_from(&reads.warnings);
            self.attempt(text, reads.revision).await;
            // Render again after this delay, or sooner if a key or the template changes, or a
            // failed install is due.
            let delay = match &reads.error {
                Some(error) if store::is_retryable(error) => backoff.next_pause(),
                Some(_) => RENDER_INTERVAL / 6,
                None => {
                    backoff = RECONNECT;
                    RENDER_INTERVAL
                }
            };
            let retry_at = self.failed.as_ref().map(|failed| failed.retry_at);
            let timers = or(sleep_until(Some(Instant::now() + delay)), sleep_until(retry_at));
            // Waits until the next render is due. Yields false, whereas a stop signal yields true.
            let next_render_due = async {
                let unchanged = returning(or(timers, wait_for_edit(template, modified)), false);
                if or(keys_changed(client, &reads), unchanged).await {
                    Timer::after(jitter(splay)).await;
                }
                // Waiting before the next render lets one reload cover all changes until then.
                Timer::at(self.target.next_reload_at.get()).await;
                false
            };
            if or(async { signals.next().await.is_some() }, next_render_due).await {
                return Ok(());
            }
        }
    }

    /// Installs the rendered text and reports the outcome. If rendering failed, only completes a
    /// pending reload. Text whose install has failed is not tried again before its `retry_at`.
    async fn attempt(&mut self, text: CliResult<Vec<u8>>, revision: i64) {
        let path = self.target.path.display();
        let text = text
            .map_err(|reason| self.problem.set(format!("{path} was not updated: {reason}")))
            .ok();
        self.failed.take_if(|failed| failed.text != text);
        if self.failed.as_ref().is_some_and(|failed| Instant::now() < failed.retry_at) {
            return;
        }
        let mut backoff = self.failed.take().map_or(RERUN, |failed| failed.backoff);
        match self.target.install(text.as_deref()).await {
            Ok(_) if text.is_none() => {}
            Ok(is_written) => {
                // Report success after a problem, on the first success, and after a write. `|` runs
                // both resets.
                if self.problem.clear() | std::mem::take(&mut self.is_first) | is_written {
                    errln!("{}", self.target.success_message(is_written, revision));
                }
            }
            Err(reason) => {
                self.problem.set(format!("{reason}. Retrying"));
                self.failed = Some(FailedInstall {
                    text,
                    retry_at: Instant::now() + backoff.next_pause(),
                    backoff,
                });
            }
        }
    }
}

/// Waits until the keys must be read again. Returns true if they changed or their history was
/// compacted, and false if the watch failed.
async fn keys_changed(client: &Client, reads: &ReadSet) -> bool {
    if reads.ranges.is_empty() {
        return pending().await;
    }
    if let Ok(mut changes) = store::ChangeStream::after(client, &reads.ranges, reads.revision).await
        && changes.next().await.is_ok()
    {
        let last = Instant::now() + DEBOUNCE_MAX;
        let quiet = || returning(Timer::at(last.min(Instant::now() + DEBOUNCE)), Ok(None));
        while let Ok(Some(_)) = or(quiet(), changes.next()).await {}
        return true;
    }
    // If the error persists, the next read hits it too and reports it.
    Timer::after(Duration::from_secs(1)).await;
    false
}

fn modified_at(template: &Path) -> Option<SystemTime> {
    fs::metadata(template).and_then(|found| found.modified()).ok()
}

async fn wait_for_edit(template: &Path, before: Option<SystemTime>) {
    while modified_at(template) == before {
        Timer::after(TEMPLATE_POLL).await;
    }
    // The editor may still be writing.
    Timer::after(DEBOUNCE).await;
}
