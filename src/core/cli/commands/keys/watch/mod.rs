//! `watch`: prints changes, or runs a command (the *hook*) for them.

mod hook;
mod initial_sync;
mod interactive;
mod shutdown;

use std::ffi::OsString;
use std::rc::Rc;
use std::time::Duration;

use clap::Args;
use futures_lite::future::or;
use solder_base::types::{AuthError, KeyRange};
use solder_cli_base::problem::ProblemReporter;
use solder_client::client::Watch;
use solder_client::internal::ErrorKind;
use solder_client::rpc::{WatchCreateRequest, WatchResponse};

use self::hook::{Hook, OnFailure};
use crate::support::long_running;
use crate::{
    CliError, CliResult, ErrorCode, Response, Session, Status, error_format, go, os_bytes,
    print_notice, store, values,
};

/// The arguments that an interactive line also accepts.
#[derive(Args, Clone)]
pub(crate) struct WatchOpArgs {
    /// The key, or the start of a range.
    key: Option<OsString>,
    /// The end of the range (exclusive).
    range_end: Option<OsString>,
    /// Watch all keys that start with KEY.
    #[arg(long)]
    prefix: bool,
    /// Start at this revision. 0 starts with the next change.
    #[arg(long, default_value_t = 0, hide_default_value = true, value_name = "REVISION")]
    rev: i64,
    /// Also print the previous key and value.
    #[arg(long)]
    prev_kv: bool,
    /// Print the current revision periodically while nothing changes.
    #[arg(long)]
    progress_notify: bool,
    /// The command to run for each event. It receives SOLDER_WATCH_KEY, SOLDER_WATCH_VALUE,
    /// SOLDER_WATCH_EVENT (PUT or DELETE) and SOLDER_WATCH_REVISION. ETCD_WATCH_KEY,
    /// ETCD_WATCH_VALUE, ETCD_WATCH_EVENT_TYPE and ETCD_WATCH_REVISION are also set, with quotation
    /// marks as in etcdctl.
    #[arg(last = true)]
    command: Vec<OsString>,
}

#[derive(Args)]
pub(crate) struct WatchArgs {
    #[command(flatten)]
    basic: WatchOpArgs,
    /// Read `watch` and `progress` commands from standard input.
    #[arg(short, long)]
    pub(crate) interactive: bool,
    /// Start with the current keys: run the command for each key, then for each change. Waits for
    /// the server if it is not running yet. Implies --retry.
    #[arg(long, conflicts_with_all = ["interactive", "rev"])]
    now: bool,
    /// Exit after the first change.
    #[arg(long, conflicts_with = "interactive")]
    once: bool,
    /// Wait a random time, up to TIME, before running the command, so that many boards do not run
    /// it simultaneously. The command runs only for the last change in that time.
    #[arg(long, value_name = "TIME", value_parser = values::duration, requires = "command")]
    splay: Option<Duration>,
    /// Retry a failed command with backoff, until it succeeds or its key has a newer value.
    /// Until then, `solder status` shows the failure.
    #[arg(long, requires = "command", conflicts_with_all = ["interactive", "once"])]
    retry: bool,
    /// With --now, continue after a failed command instead of retrying it.
    #[arg(long, requires = "now", conflicts_with = "retry")]
    no_retry: bool,
}

pub(crate) async fn run(args: WatchArgs, session: &Session) -> CliResult {
    let prefix = if session.as_etcdctl { "ETCDCTL" } else { "SOLDER" };
    let defaults = DefaultRange::from_environment(prefix)?;
    if args.interactive || !args.basic.command.is_empty() {
        shutdown::catch_stop_signals()?;
    }
    if args.interactive {
        return interactive::run(session, &defaults).await;
    }

    let separator = std::env::args_os().next_back().is_some_and(|last| last == "--");
    let request = args.basic.request(&defaults, separator)?;
    session.hint_if_wildcard(&request.key);

    // A failed command ends the watch, unless `--now` or `--retry` is given without `--once`. Then
    // the command is retried, or skipped with `--no-retry`.
    let on_failure = match args {
        WatchArgs { once: true, .. } | WatchArgs { now: false, retry: false, .. } => {
            OnFailure::Exit
        }
        WatchArgs { no_retry: true, .. } => OnFailure::Continue,
        _ => OnFailure::Retry,
    };

    let task = long_running::describe(&format!("watch {}", request.key.escape_ascii()));
    let problem = Rc::new(ProblemReporter::new(&task));
    let hook = Hook::new(args.basic.command, args.splay, on_failure).reporting_to(problem.clone());
    let watching = async {
        if args.now {
            initial_sync::run(request, hook, args.once, session).await
        } else {
            watch_changes(request, hook, args.once, session).await
        }
    };
    or(watching, problem.publish(&session.client)).await
}

/// Runs until the watch is canceled, or until the first change if `once` is set.
async fn watch_changes(
    request: WatchCreateRequest,
    hook: Hook,
    once: bool,
    session: &Session,
) -> CliResult {
    let events_max = if once { 1 } else { usize::MAX };
    let mut watcher = Watcher { watch: session.client.watch(request), hook, events_max };
    loop {
        let response = watcher.step(session).await?;
        if response.canceled {
            return Err(canceled_error(&response));
        }
        if once && !response.events.is_empty() {
            return watcher.hook.finish().await;
        }
    }
}

/// Builds the error for a canceled watch. In text, the server's reason is already printed. The
/// advice is added here, because a watch stream has no field for it.
fn canceled_error(response: &WatchResponse) -> CliError {
    let advice = match ErrorKind::of_cancel_reason(&response.cancel_reason) {
        ErrorKind::Auth(AuthError::UserNameEmpty) => {
            ". Log in with --user NAME:PASSWORD, or run `solder login` with an access token"
        }
        ErrorKind::Auth(AuthError::Denied) => {
            ". The user or access token does not have permission to read all of these keys"
        }
        _ => "",
    };
    let reason = if error_format::is_json() {
        format!(" ({})", cancel_reason(response))
    } else {
        String::new()
    };

    CliError::new(Status::Interrupted, format!("watch is canceled by the server{reason}{advice}"))
        .with_code(cancel_code(response))
}

fn cancel_code(response: &WatchResponse) -> ErrorCode {
    // Without a reason, the revision is compacted or does not exist yet.
    if response.compact_revision != 0 || response.cancel_reason.is_empty() {
        return ErrorCode::OutOfRange;
    }

    let kind = ErrorKind::of_message(&response.cancel_reason);
    ErrorCode::of_kind(kind).unwrap_or(ErrorCode::Interrupted)
}

/// The default range to watch, from `SOLDER_WATCH_KEY` and `SOLDER_WATCH_RANGE_END`, or `ETCDCTL_*`
/// in etcdctl mode.
pub(crate) struct DefaultRange {
    key: Option<OsString>,
    range_end: Option<OsString>,
}

impl DefaultRange {
    fn from_environment(prefix: &str) -> CliResult<DefaultRange> {
        // In a command that was run by a watch, these variables describe that watch's event.
        let is_hook = std::env::var_os(hook::EVENT_VAR).is_some();
        if is_hook && prefix == "SOLDER" {
            return Ok(DefaultRange { key: None, range_end: None });
        }

        let get = |name: &str| {
            std::env::var_os(format!("{prefix}_{name}")).filter(|value| !value.is_empty())
        };
        let key = get("WATCH_KEY");
        let range_end = get("WATCH_RANGE_END");
        if let (None, Some(end)) = (&key, &range_end) {
            let end = go::quote(&os_bytes(end));
            let text =
                format!("{prefix}_WATCH_KEY is empty but got {prefix}_WATCH_RANGE_END={end}");
            return Err(CliError::usage(text));
        }
        Ok(DefaultRange { key, range_end })
    }
}

impl WatchOpArgs {
    /// `separator`: the line ends with `--`, after which a command should follow.
    fn request(&self, defaults: &DefaultRange, separator: bool) -> CliResult<WatchCreateRequest> {
        let bad_count = |detail| CliError::usage(format!("bad number of arguments{detail}"));
        if separator && self.command.is_empty() {
            return Err(bad_count(" (found separator --, but no commands)"));
        }

        let (key, range_end) = match (&self.key, &defaults.key) {
            (Some(_), Some(_)) => return Err(bad_count(" (found conflicting environment key)")),
            (Some(key), None) => (key, &self.range_end),
            (None, Some(key)) => (key, &defaults.range_end),
            (None, None) => return Err(bad_count("")),
        };
        let range = match range_end {
            Some(_) if self.prefix => {
                return Err(CliError::usage("`range_end` and `--prefix` are mutually exclusive"));
            }
            Some(end) => KeyRange::new(os_bytes(key), os_bytes(end)),
            None if self.prefix => KeyRange::prefix(&os_bytes(key)),
            None => KeyRange::single(os_bytes(key)),
        };

        let WatchOpArgs { progress_notify, prev_kv, rev, .. } = *self;
        Ok(WatchCreateRequest { progress_notify, prev_kv, ..store::watch(range, rev) })
    }
}

/// A watch, and the command to run for its events.
struct Watcher<'a> {
    watch: Watch<'a>,
    hook: Hook,
    /// The maximum number of events to handle from one message.
    events_max: usize,
}

impl Watcher<'_> {
    /// Prints the next message and lets the command run.
    async fn step(&mut self, session: &Session) -> CliResult<WatchResponse> {
        let mut response = self.hook.run_until(async || self.watch.next().await).await??;
        response.events.truncate(self.events_max);
        handle(&response, &mut self.hook, session).await?;
        Ok(response)
    }
}

async fn handle(response: &WatchResponse, hook: &mut Hook, session: &Session) -> CliResult {
    print(response, session)?;
    hook.handle(response).await
}

fn print(response: &WatchResponse, session: &Session) -> CliResult {
    if response.canceled {
        // In JSON, the reason is part of the error.
        if !error_format::is_json() {
            errln!("watch was canceled ({})", cancel_reason(response));
        }
    } else if response.created {
        return Ok(());
    } else if response.events.is_empty() {
        print_notice(format_args!("progress notify: {}", store::revision_of(&response.header)));
    }
    session.print(&Response::Watch(response))
}

fn cancel_reason(response: &WatchResponse) -> &str {
    match response.cancel_reason.as_str() {
        "" if response.compact_revision != 0 => {
            "etcdserver: mvcc: required revision has been compacted"
        }
        "" => "etcdserver: mvcc: required revision is a future revision",
        text => text,
    }
}
