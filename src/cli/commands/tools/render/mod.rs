//! `render TEMPLATE FILE`: renders a file from keys, keeps it up to date, and reloads the program that uses it.
//!
//! ```text
//!   template + keys at one revision --> text --differs--> swap, check, reload --fails--> old file back, retry
//!        ^                                                                                        |
//!        +------------- a key that was read changes, or the template does ------------------------+
//! ```
//!
//! `template` renders the text. Its `functions` get keys from the `reader`, and its `filters` validate and `quote`
//! them. `missing` and `lines` reject output that lacks a key or has injected lines. `file` replaces the file, and runs
//! commands with `shell`.

mod file;
mod filters;
mod functions;
mod lines;
mod missing;
pub(crate) mod quote;
mod reader;
mod shell;
mod template;

use std::{
    collections::BTreeSet,
    fs,
    future::pending,
    path::{Path, PathBuf},
    time::{Duration, Instant, SystemTime},
};

use async_io::Timer;
use clap::Args;
use futures_lite::{StreamExt as _, future::or};
use solder_base::signal::{moment, returning};
use solder_client::client::Client;

use self::{file::Target, reader::Reads, template::Rendered};
use crate::{
    Failure, Output, Session, child, store,
    support::{
        backoff::{Backoff, RECONNECT, RERUN, chance},
        trouble::Trouble,
    },
    values,
};

/// Debounce time. Changes that are closer together than this are combined, for at most `COLLECTED_MAX`.
const QUIET: Duration = Duration::from_millis(200);
const COLLECTED_MAX: Duration = Duration::from_secs(2);

/// Limits the wait for the boot to finish, so that a unit that never becomes ready cannot block the file forever.
const BOOT_WAIT_MAX: Duration = Duration::from_secs(120);

const TEMPLATE_POLL: Duration = Duration::from_secs(2);

/// Render at least this often. No watch event reports a new address of the board, an edited file or a hanging server.
const RENDER_EVERY: Duration = Duration::from_secs(60);

#[derive(Args)]
pub(crate) struct Arguments {
    /// A Jinja template with get('key'), keys('prefix/'), services('name') and self.
    template: PathBuf,
    /// The file to write. With - the text is printed once.
    file: PathBuf,
    #[command(flatten)]
    commands: Commands,
    /// Reject line breaks from stored data even in a value that stands alone on its line, unless it has a filter such as `raw`.
    #[arg(long)]
    strict: bool,
    /// Overwrite the file instead of replacing it, so that a container that mounts it sees changes. Readers may see a partial file.
    #[arg(long)]
    in_place: bool,
    /// Write the file once and exit. The exit status is 1 if the template, the check or the reload fails.
    #[arg(long)]
    once: bool,
    /// Wait a random time, at most TIME, after a change, so that many boards do not reload at once.
    #[arg(long, value_name = "TIME", value_parser = values::duration)]
    splay: Option<Duration>,
}

#[derive(Args)]
struct Commands {
    /// A shell command that must accept the new file. With {} for its path, it runs before the old file is replaced.
    #[arg(long, value_name = "COMMAND")]
    check: Option<String>,
    /// A shell command that makes the program read the file.
    #[arg(long, value_name = "COMMAND")]
    reload: Option<String>,
    /// Minimum time between two reloads. The default stays within systemd's limit of five starts in ten seconds.
    #[arg(long, value_name = "TIME", default_value = "3s", value_parser = values::duration)]
    min_interval: Duration,
    /// Kill a check or reload that takes longer than this.
    #[arg(long, value_name = "TIME", default_value = "2m", value_parser = values::nonzero_duration)]
    time_limit: Duration,
}

pub(crate) async fn run(arguments: Arguments, session: &Session) -> Result<(), Failure> {
    let Arguments { template, file, commands, strict, in_place, once, splay } = arguments;
    let client = &session.client;
    if ["-", "/dev/stdout"].map(Path::new).contains(&&*file) {
        let rendered = template::render(&template, strict, client).await;
        warn(&rendered.reads, &BTreeSet::new());
        let text = rendered.into_text()?;
        Output::new().bytes(&text);
        return Ok(());
    }
    let resolve = |path| fs::canonicalize(path).ok();
    if resolve(&file).is_some_and(|file| resolve(&template) == Some(file)) {
        return Err(Failure::bad_arguments("the file would replace its own template: name another one"));
    }
    let is_checked_in_place = commands.check.as_ref().is_some_and(|check| !check.contains("{}"));
    let target = Target::new(file, commands, in_place);
    // Ignore errors here. Each attempt starts with the same recovery and reports them.
    let _ = target.recover().await;
    // At boot, programs that read the file wait for this notification. Without systemd, it does nothing.
    let _ = sd_notify::notify(&[sd_notify::NotifyState::Ready]);
    if once {
        Timer::after(chance(splay)).await;
        let rendered = template::render(&template, strict, client).await;
        warn(&rendered.reads, &BTreeSet::new());
        // A signal must not leave a file that was not checked.
        let _signals = child::stop_signals()?;
        let (revision, text) = (rendered.reads.revision, rendered.into_text());
        let installed = target.install(text.as_deref().ok()).await;
        text?;
        errln!("{}", target.done(installed?, revision));
        return Ok(());
    }
    if is_checked_in_place && std::env::var_os("NOTIFY_SOCKET").is_some() {
        // Wait for the boot to finish. A program that starts while a bad file is being checked would fail and stay
        // down. The outcome of the boot does not matter.
        let _ = shell::run("systemctl is-system-running --wait", BOOT_WAIT_MAX).await;
    }
    let trouble = Trouble::new(&format!("render {}", target.path.display()));
    let mut keeper = Keeper { target, trouble: &trouble, failed: None, is_first: true };
    or(keeper.run(&template, strict, splay, client), trouble.publish(client)).await
}

fn warn(reads: &Reads, already_printed: &BTreeSet<String>) {
    reads.warnings.difference(already_printed).for_each(|warning| errln!("Warning: {warning}"));
}

/// The long-running loop that keeps the file up to date.
struct Keeper<'a> {
    target: Target,
    trouble: &'a Trouble,
    failed: Option<Failed>,
    is_first: bool,
}

/// A failed install. It is retried until it succeeds or the rendered text changes.
struct Failed {
    text: Option<Vec<u8>>,
    retry_at: Instant,
    backoff: Backoff,
}

impl Keeper<'_> {
    async fn run(
        &mut self,
        template: &Path,
        is_strict: bool,
        splay: Option<Duration>,
        client: &Client,
    ) -> Result<(), Failure> {
        let mut signals = child::stop_signals()?;
        let (mut backoff, mut warnings) = (RECONNECT, BTreeSet::new());
        loop {
            let saved = saved_at(template);
            let Rendered { text, reads } = template::render(template, is_strict, client).await;
            warn(&reads, &warnings);
            warnings.clone_from(&reads.warnings);
            self.attempt(text, reads.revision).await;
            let pause = match &reads.error {
                Some(error) if store::may_pass(error) => backoff.next_pause(),
                Some(_) => RENDER_EVERY / 6,
                None => {
                    backoff = RECONNECT;
                    RENDER_EVERY
                }
            };
            let retry_at = self.failed.as_ref().map(|failed| failed.retry_at);
            let timers = or(moment(Some(Instant::now() + pause)), moment(retry_at));
            let is_stopped = async {
                let unchanged = returning(or(timers, edited(template, saved)), false);
                if or(keys_changed(client, &reads), unchanged).await {
                    Timer::after(chance(splay)).await;
                }
                // Waiting before the next render lets one reload cover all changes until then.
                Timer::at(self.target.next_reload_at()).await;
                false
            };
            if or(async { signals.next().await.is_some() }, is_stopped).await {
                return Ok(());
            }
        }
    }

    async fn attempt(&mut self, text: Result<Vec<u8>, String>, revision: i64) {
        let path = self.target.path.display();
        let text = text.map_err(|why| self.trouble.set(format!("{path} is not updated: {why}"))).ok();
        self.failed.take_if(|failed| failed.text != text);
        if self.failed.as_ref().is_some_and(|failed| Instant::now() < failed.retry_at) {
            return;
        }
        let mut backoff = self.failed.take().map_or(RERUN, |failed| failed.backoff);
        match self.target.install(text.as_deref()).await {
            Ok(_) if text.is_none() => {}
            Ok(is_written) => {
                if self.trouble.end() | std::mem::take(&mut self.is_first) | is_written {
                    errln!("{}", self.target.done(is_written, revision));
                }
            }
            Err(why) => {
                self.trouble.set(format!("{why}. Retrying"));
                self.failed = Some(Failed { text, retry_at: Instant::now() + backoff.next_pause(), backoff });
            }
        }
    }
}

/// Waits until the keys must be read again. Returns true if they changed or their history was compacted, and false if
/// the watch failed.
async fn keys_changed(client: &Client, reads: &Reads) -> bool {
    if reads.ranges.is_empty() {
        return pending().await;
    }
    if let Ok(mut changes) = store::Changes::after(client, &reads.ranges, reads.revision).await
        && changes.next().await.is_ok()
    {
        let last = Instant::now() + COLLECTED_MAX;
        let quiet = || returning(Timer::at(last.min(Instant::now() + QUIET)), Ok(None));
        while let Ok(Some(_)) = or(quiet(), changes.next()).await {}
        return true;
    }
    // If the error persists, the next read hits it too and reports it.
    Timer::after(Duration::from_secs(1)).await;
    false
}

fn saved_at(template: &Path) -> Option<SystemTime> {
    fs::metadata(template).and_then(|found| found.modified()).ok()
}

async fn edited(template: &Path, before: Option<SystemTime>) {
    while saved_at(template) == before {
        Timer::after(TEMPLATE_POLL).await;
    }
    // The editor may still be writing.
    Timer::after(QUIET).await;
}
