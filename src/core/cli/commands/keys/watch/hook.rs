//! Runs the user's command for watch events, with an optional random delay and retries.
//!
//! If the watch outlives a failed command, `solder status` shows the failure until a run has
//! succeeded and no retry is left.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::io::{self, ErrorKind};
use std::os::unix::ffi::OsStrExt as _;
use std::process::{Command, ExitStatus};
use std::rc::Rc;
use std::time::{Duration, Instant};

use futures_lite::future::or;
use solder_base::signal::{returning, sleep_until};
use solder_base::types::{Bytes, TASK_ERRORS_PREFIX};
use solder_cli_base::problem::ProblemReporter;
use solder_client::rpc::{Event, WatchResponse};

use super::shutdown;
use crate::support::backoff::{Backoff, RERUN, jitter};
use crate::{CliError, CliResult, ErrorCode, error_format, go, os_bytes};

/// The user's command, and its scheduled runs.
pub(super) struct Hook {
    /// The program and its arguments, or empty if there is no command.
    command: Vec<OsString>,
    /// The longest random delay. The command then runs once for all events until then.
    splay: Option<Duration>,
    on_failure: OnFailure,
    /// The last event, while its random delay lasts.
    pending: Option<Invocation>,
    /// The scheduled retries, one for each key whose newest event made the command fail.
    retries: BTreeMap<Bytes, Invocation>,
    problem: Option<Rc<ProblemReporter>>,
}

/// The environment variables of the command.
type HookEnv = [(&'static str, OsString); 8];

/// Set for every command that a watch runs.
pub(super) const EVENT_VAR: &str = "SOLDER_WATCH_EVENT";
const VALUE_VAR: &str = "SOLDER_WATCH_VALUE";

/// The memory limit for scheduled retries.
const RETRIES_BYTES_MAX: usize = 16 << 20;

/// What happens when the command fails.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum OnFailure {
    Exit,
    Continue,
    Retry,
}

/// A run of the command for one event.
struct Invocation {
    due: Instant,
    key: Bytes,
    variables: HookEnv,
    backoff: Backoff,
    /// How the last attempt has failed, for `solder status`.
    failure: Option<String>,
}

impl Invocation {
    fn bytes(&self) -> usize {
        size_of::<Invocation>() + self.variables.iter().map(|(_, value)| value.len()).sum::<usize>()
    }
}

impl Hook {
    pub(super) fn new(
        command: Vec<OsString>,
        splay: Option<Duration>,
        on_failure: OnFailure,
    ) -> Hook {
        Hook { command, splay, on_failure, pending: None, retries: BTreeMap::new(), problem: None }
    }

    pub(super) fn reporting_to(self, problem: Rc<ProblemReporter>) -> Hook {
        Hook { problem: Some(problem), ..self }
    }

    /// Waits for `receive`, which must be cancel-safe. Meanwhile runs the delayed commands and
    /// retries that become due, and fails if one of them ends the watch.
    pub(super) async fn run_until<T>(
        &mut self,
        mut receive: impl AsyncFnMut() -> T,
    ) -> CliResult<T> {
        loop {
            let received = async { Some(receive().await) };
            match or(returning(self.due(), None), received).await {
                Some(message) => return Ok(message),
                None => self.run_next().await?,
            }
        }
    }

    /// Runs the command for each event, or schedules it. A new event cancels the retry for its key.
    /// With `splay`, it replaces the pending event but keeps its due time.
    pub(super) async fn handle(&mut self, response: &WatchResponse) -> CliResult {
        if self.command.is_empty() {
            return Ok(());
        }

        let revision = response.header.as_ref().map_or(0, |header| header.revision);
        for event in &response.events {
            let key = event.kv.as_ref().map(|kv| kv.key.clone()).unwrap_or_default();
            self.retries.remove(&key);

            let due = match self.pending.take() {
                Some(pending) => pending.due,
                None => Instant::now() + jitter(self.splay),
            };
            let variables = variables(revision, event);
            let run = Invocation { due, key, variables, backoff: RERUN, failure: None };

            if self.splay.is_some() {
                // One run covers all earlier changes.
                self.retries.clear();
                self.pending = Some(run);
            } else {
                self.execute(run).await?;
            }
        }
        Ok(())
    }

    /// The next scheduled run: the pending event, or else the earliest retry.
    fn next(&self) -> Option<&Invocation> {
        self.pending.as_ref().or_else(|| self.retries.values().min_by_key(|run| run.due))
    }

    /// Returns when a scheduled command is due. Cancel-safe.
    async fn due(&self) {
        sleep_until(self.next().map(|run| run.due)).await;
    }

    /// Runs the next scheduled command, if there is one.
    async fn run_next(&mut self) -> CliResult {
        let key = self.next().map(|run| run.key.clone());
        match self.pending.take().or_else(|| self.retries.remove(&key?)) {
            Some(run) => self.execute(run).await,
            None => Ok(()),
        }
    }

    /// Makes one last run before the watch ends: the pending event after its delay, or else the
    /// earliest retry immediately.
    pub(super) async fn finish(&mut self) -> CliResult {
        if self.pending.is_some() {
            self.due().await;
        }
        self.run_next().await
    }

    /// Runs the command and applies `on_failure`. A command that cannot be started always ends the
    /// watch.
    async fn execute(&mut self, mut run: Invocation) -> CliResult {
        let (problem, on_failure) = match run_command(&self.command, &run.variables).await {
            Ok(status) if status.success() => {
                run.failure = None;
                self.report(&run);
                return Ok(());
            }
            Ok(status) => (go::exit_status(status), self.on_failure),
            Err(error) => (go::reason(&error), OnFailure::Exit),
        };

        if on_failure != OnFailure::Exit {
            // The command's arguments may contain a password.
            let program = go::quote(&os_bytes(&self.command[0]));
            let key = go::quote(&run.key);
            run.failure =
                Some(format!("the command {program} failed for the key {key} ({problem})"));
            self.report(&run);
        }

        let words: Vec<String> =
            self.command.iter().map(|word| go::quote(&os_bytes(word))).collect();
        let next = if on_failure == OnFailure::Retry { self.retry(run) } else { String::new() };
        let message = format!("command [{}] error ({problem}){next}", words.join(" "));
        if !error_format::is_json() {
            // As in etcdctl, this line has no prefix.
            errln!("{message}");
        }

        let error =
            CliError::other(message).with_code(ErrorCode::CommandFailed).json_only().print();
        if on_failure == OnFailure::Exit { Err(error) } else { Ok(()) }
    }

    /// Publishes the failure of the first key that has one, now that `run` has ended. A failure for
    /// the key of a report is left out, because reporting it would run the command again.
    fn report(&self, run: &Invocation) {
        let Some(problem) = &self.problem else { return };
        let is_report = |run: &Invocation| run.key.starts_with(TASK_ERRORS_PREFIX.as_bytes());
        if is_report(run) {
            return;
        }

        let first_retry = self.retries.values().find(|retry| !is_report(retry));
        let failed_run = run.failure.is_some().then_some(run);
        let first_failed = first_retry.into_iter().chain(failed_run).min_by_key(|run| &run.key);
        problem.replace(first_failed.and_then(|run| run.failure.clone()));
    }

    /// Schedules a retry unless too many are waiting. Returns a suffix for the error message.
    fn retry(&mut self, mut run: Invocation) -> String {
        let key = go::quote(&run.key);
        let pending_bytes: usize = self.retries.values().map(Invocation::bytes).sum();
        if pending_bytes > RETRIES_BYTES_MAX {
            return format!(". Not retrying {key}, because too many retries are pending");
        }

        let delay = run.backoff.next_pause();
        self.retries.insert(run.key.clone(), Invocation { due: Instant::now() + delay, ..run });
        format!(". Retrying {key} in {}", go::duration(delay))
    }
}

/// Runs the command with all variables that fit into an environment: a value must have no zero
/// byte, and there is a size limit.
async fn run_command(words: &[OsString], variables: &HookEnv) -> io::Result<ExitStatus> {
    let mut command = Command::new(&words[0]);
    command.args(&words[1..]);

    let mut omitted = None;
    for (name, value) in variables {
        if value.as_bytes().contains(&0) {
            // An inherited value would belong to another event.
            command.env_remove(name);
            omitted = omitted.or(Some(*name));
        } else {
            command.env(name, value);
        }
    }

    let mut status = shutdown::run(&mut command).await;
    if status.as_ref().is_err_and(|error| error.kind() == ErrorKind::ArgumentListTooLong) {
        command.env_remove(VALUE_VAR).env_remove("ETCD_WATCH_VALUE");
        status = shutdown::run(&mut command).await;
        omitted = Some(VALUE_VAR);
    }

    if let Some(name) = omitted {
        let key = variables
            .iter()
            .find(|(name, _)| *name == "ETCD_WATCH_KEY")
            .map(|(_, key)| key.display());
        errln!(
            "{name} is not set for the key {}, because the text is too long or contains a NUL \
             byte. The command can read the value with `solder get`",
            key.unwrap_or(OsStr::new("").display())
        );
    }
    status
}

/// etcdctl's variables have quotation marks and escapes; Solder's have the stored bytes.
fn variables(revision: i64, event: &Event) -> HookEnv {
    let kv = event.kv.clone().unwrap_or_default();
    let kind = event.kind.name().unwrap_or_default();
    let raw = |bytes: &[u8]| OsStr::from_bytes(bytes).to_owned();

    [
        ("ETCD_WATCH_REVISION", revision.to_string().into()),
        ("ETCD_WATCH_EVENT_TYPE", go::quote(kind.as_bytes()).into()),
        ("ETCD_WATCH_KEY", go::quote(&kv.key).into()),
        ("ETCD_WATCH_VALUE", go::quote(&kv.value).into()),
        ("SOLDER_WATCH_REVISION", kv.mod_revision.to_string().into()),
        (EVENT_VAR, kind.into()),
        ("SOLDER_WATCH_KEY", raw(&kv.key)),
        (VALUE_VAR, raw(&kv.value)),
    ]
}
