//! The long-running loop of `solder render`, which keeps the output file up to date.
//!
//! Each round renders the template, *installs* the text (replaces, checks and reloads the file),
//! and waits until the template or a key that it has read changes. Errors do not end the loop: it
//! retries, and reports them as a *problem*, on standard error and in `solder status`.

use std::collections::BTreeSet;
use std::fs;
use std::future::pending;
use std::path::Path;
use std::time::{Duration, Instant, SystemTime};

use async_io::Timer;
use futures_lite::StreamExt as _;
use futures_lite::future::or;
use solder_base::signal::{returning, sleep_until};
use solder_cli_base::backoff::{Backoff, RECONNECT, RERUN, jitter};
use solder_cli_base::problem::ProblemReporter;
use solder_cli_base::store::{self, ChangeStream};
use solder_cli_base::{CliResult, child};
use solder_client::client::{Client, ClientError};

use super::RenderReport;
use super::file::OutputFile;
use super::reader::ReadSet;
use super::template::{Rendered, Template};

/// Debounce time. Changes that are closer together than this are combined, for at most
/// `DEBOUNCE_MAX`.
const DEBOUNCE: Duration = Duration::from_millis(200);
const DEBOUNCE_MAX: Duration = Duration::from_secs(2);

/// How often to check whether the template was edited.
const TEMPLATE_POLL: Duration = Duration::from_secs(2);

/// Render at least this often. No watch event reports a new address of the board, an edited output
/// file or a hanging server.
const RENDER_INTERVAL: Duration = Duration::from_secs(60);

/// The delay after a read error that the user must fix, such as a missing permission.
const READ_ERROR_DELAY: Duration = Duration::from_secs(10);

/// The delay after a watch has failed, which keeps the loop from spinning.
const WATCH_ERROR_DELAY: Duration = Duration::from_secs(1);

pub(super) struct RenderLoop<'a> {
    template: Template<'a>,
    target: OutputFile,
    /// The longest random delay after a key has changed.
    splay: Option<Duration>,
    problem: &'a ProblemReporter,
    on_report: &'a dyn Fn(&RenderReport) -> CliResult,
    read_backoff: Backoff,
    failed: Option<FailedInstall>,
    has_succeeded: bool,
}

/// A failed install. It is retried until it succeeds or the rendered text changes.
struct FailedInstall {
    /// `None` if rendering had failed, and the install only ran a pending reload.
    text: Option<Vec<u8>>,
    retry_at: Instant,
    backoff: Backoff,
}

impl<'a> RenderLoop<'a> {
    pub(super) fn new(
        template: Template<'a>,
        target: OutputFile,
        splay: Option<Duration>,
        problem: &'a ProblemReporter,
        on_report: &'a dyn Fn(&RenderReport) -> CliResult,
    ) -> RenderLoop<'a> {
        RenderLoop {
            template,
            target,
            splay,
            problem,
            on_report,
            read_backoff: RECONNECT,
            failed: None,
            has_succeeded: false,
        }
    }

    /// Runs until a stop signal arrives. A signal never interrupts an install.
    pub(super) async fn run(&mut self) -> CliResult {
        let mut signals = child::stop_signals()?;
        let mut printed_warnings = BTreeSet::new();
        loop {
            let modified = modified_at(self.template.source.path());
            let Rendered { text, reads } = self.template.render().await;
            reads.print_warnings(&printed_warnings);
            printed_warnings.clone_from(&reads.warnings);

            self.install(text, reads.revision).await;

            let delay = self.next_delay(&reads);
            let next_round = self.wait_for_next_round(Instant::now() + delay, &reads, modified);
            let stop_signal = or(signals.next(), returning(next_round, None)).await;
            if stop_signal.is_some() {
                return Ok(());
            }
        }
    }

    /// How long to wait before rendering again if nothing changes.
    fn next_delay(&mut self, reads: &ReadSet) -> Duration {
        match &reads.error {
            Some(error) if store::is_retryable(error) => self.read_backoff.next_pause(),
            Some(_) => READ_ERROR_DELAY,
            None => {
                self.read_backoff = RECONNECT;
                RENDER_INTERVAL
            }
        }
    }

    /// Waits until `deadline`, or until a key or the template changes, or a failed install is due.
    async fn wait_for_next_round(
        &self,
        deadline: Instant,
        reads: &ReadSet,
        template_modified: Option<SystemTime>,
    ) {
        let retry_at = self.failed.as_ref().map(|failed| failed.retry_at);
        let timers = or(sleep_until(Some(deadline)), sleep_until(retry_at));
        let local_event = or(timers, wait_for_edit(self.template.source.path(), template_modified));

        // All boards see a changed key at the same moment, so only that needs the random delay.
        let watch = wait_for_keys(self.template.client, reads);
        let keys_changed = or(watch, returning(local_event, false)).await;
        if keys_changed {
            Timer::after(jitter(self.splay)).await;
        }

        // Wait out `--min-interval` before rendering, so that one reload covers all changes until
        // then.
        Timer::at(self.target.next_reload_at.get()).await;
    }

    /// Installs the rendered text and reports the outcome. If rendering failed, only completes a
    /// pending reload. Text whose install has failed is not tried again before its `retry_at`.
    async fn install(&mut self, text: CliResult<Vec<u8>>, revision: i64) {
        if let Err(reason) = &text {
            self.problem.set(format!("{} was not updated: {reason}", self.target.path.display()));
        }
        let text = text.ok();

        let mut backoff = RERUN;
        if let Some(failed) = &self.failed
            && failed.text == text
        {
            if Instant::now() < failed.retry_at {
                return;
            }
            backoff = failed.backoff;
        }
        self.failed = None;

        match self.target.install(text.as_deref()).await {
            // The problem with rendering remains.
            Ok(_) if text.is_none() => {}
            Ok(is_written) => self.report_success(is_written, revision),
            Err(reason) => {
                self.problem.set(format!("{reason}. Retrying"));
                let retry_at = Instant::now() + backoff.next_pause();
                self.failed = Some(FailedInstall { text, retry_at, backoff });
            }
        }
    }

    /// Prints a message after a problem, on the first success, and after a write.
    fn report_success(&mut self, is_written: bool, revision: i64) {
        let had_problem = self.problem.clear();
        if had_problem || !self.has_succeeded || is_written {
            let report = RenderReport::new(&self.target, is_written, revision);
            if let Err(error) = (self.on_report)(&report) {
                error.print();
            }
        }
        self.has_succeeded = true;
    }
}

/// Waits until the keys must be read again. Returns true if they changed or their history was
/// compacted, and false if the watch failed.
async fn wait_for_keys(client: &Client, reads: &ReadSet) -> bool {
    if reads.ranges.is_empty() {
        return pending().await;
    }

    match watch_until_settled(client, reads).await {
        Ok(()) => true,
        Err(_) => {
            // If the error persists, the next read hits it too and reports it.
            Timer::after(WATCH_ERROR_DELAY).await;
            false
        }
    }
}

/// Waits for a change of the keys in `reads`, and then for a pause in the changes.
async fn watch_until_settled(client: &Client, reads: &ReadSet) -> Result<(), ClientError> {
    let mut changes = ChangeStream::after(client, &reads.ranges, reads.revision).await?;
    changes.next().await?;

    let deadline = Instant::now() + DEBOUNCE_MAX;
    loop {
        let pause = Timer::at(deadline.min(Instant::now() + DEBOUNCE));
        let next_change = async { matches!(changes.next().await, Ok(Some(_))) };
        let changed_again = or(returning(pause, false), next_change).await;
        if !changed_again {
            return Ok(());
        }
    }
}

fn modified_at(template: Option<&Path>) -> Option<SystemTime> {
    fs::metadata(template?).and_then(|metadata| metadata.modified()).ok()
}

async fn wait_for_edit(template: Option<&Path>, before: Option<SystemTime>) {
    while modified_at(template) == before {
        Timer::after(TEMPLATE_POLL).await;
    }

    // The editor may still be writing.
    Timer::after(DEBOUNCE).await;
}
