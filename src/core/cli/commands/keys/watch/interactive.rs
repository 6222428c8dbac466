//! `watch -i`: reads `watch KEY …` and `progress` commands from standard input, one per line.

use std::fmt::Display;
use std::io::BufReader;

use clap::Parser;
use futures_lite::FutureExt as _;
use smol::channel::{Receiver, Sender, bounded};
use smol::io::{AsyncBufReadExt as _, AsyncReadExt as _};
use smol::{LocalExecutor, Unblock};
use solder_base::signal::returning;

use super::{DefaultRange, Hook, WatchOpArgs, Watcher};
use crate::commands::keys::txn::words;
use crate::{CliError, CliResult, Session, Status};

/// Far more than two keys and a command need.
const LINE_KIB_MAX: u64 = 64;

/// A line without its first word.
#[derive(Parser)]
#[command(no_binary_name = true, disable_help_flag = true)]
struct WatchLine {
    #[command(flatten)]
    basic: WatchOpArgs,
}

/// Runs until an error occurs. The end of the input counts as an error. `defaults` is the range
/// from the environment, for a `watch` line without a key.
pub(super) async fn run(session: &Session, defaults: &DefaultRange) -> CliResult {
    let executor = LocalExecutor::new();
    let (errors, failures) = bounded(1);
    let mut watches = Watches { session, executor: &executor, errors, progress: Vec::new() };

    let fatal =
        async { Err(failures.recv().await.unwrap_or_else(|_| CliError::silent(Status::Error))) };
    executor.run(watches.read(defaults).or(fatal)).await
}

/// The watches that input lines have started.
struct Watches<'a, 'e> {
    session: &'a Session,
    executor: &'e LocalExecutor<'a>,
    /// Receives the error of a watch that cannot continue, which ends the command.
    errors: Sender<CliError>,
    /// One sender for each watch, to ask for its progress.
    progress: Vec<Sender<()>>,
}

impl<'a> Watches<'a, '_> {
    async fn read(&mut self, defaults: &DefaultRange) -> CliResult {
        let mut input = smol::io::BufReader::new(Unblock::new(BufReader::new(std::io::stdin())));
        let read_error = |problem: &dyn Display| {
            CliError::invalid_input(format!("error reading watch request line: {problem}"))
        };

        loop {
            let mut line = Vec::new();
            match (&mut input).take(LINE_KIB_MAX << 10).read_until(b'\n', &mut line).await {
                Ok(_) if line.ends_with(b"\n") => self.run_line(line.trim_ascii_end(), defaults)?,
                Ok(bytes) if bytes as u64 == LINE_KIB_MAX << 10 => {
                    return Err(read_error(&format!(
                        "it is too large (the limit is {LINE_KIB_MAX} KiB)"
                    )));
                }
                Ok(_) => return Err(read_error(&"EOF")),
                Err(error) => return Err(read_error(&error)),
            }
        }
    }

    fn run_line(&mut self, line: &[u8], defaults: &DefaultRange) -> CliResult {
        let printable = String::from_utf8_lossy(line);
        let words = words::split(line).ok_or_else(|| CliError::invalid_input("invalid syntax"))?;
        let Some((first, rest)) = words.split_first() else {
            errln!("Invalid command: {printable} (watch and progress supported)");
            return Ok(());
        };

        match first.to_str() {
            Some("watch") if rest.is_empty() && defaults.key.is_none() => {
                errln!("Invalid command {printable} (command type or key is not provided)");
            }
            Some("watch") => {
                let line = WatchLine::try_parse_from(rest).map_err(|error| {
                    let text = error.to_string();
                    let first_line = text.lines().next().unwrap_or_default();
                    CliError::usage(first_line.trim_start_matches("error: "))
                })?;
                let ends_with_separator = rest.last().is_some_and(|last| last == "--");
                let request = line.basic.request(defaults, ends_with_separator)?;

                let watch = self.session.client.watch(request);
                let hook = Hook::new(line.basic.command, None, super::OnFailure::Exit);
                self.spawn(Watcher { watch, hook, events_max: usize::MAX });
            }
            Some("progress") => self.progress.retain(|watch| {
                // If the channel is full, a progress request is already pending.
                !matches!(watch.try_send(()), Err(smol::channel::TrySendError::Closed(())))
            }),
            _ => errln!("Invalid command {printable} (only support watch)"),
        }
        Ok(())
    }

    fn spawn(&mut self, watcher: Watcher<'a>) {
        let (sender, progress_requests) = bounded(1);
        self.progress.push(sender);

        let session = self.session;
        let failed = self.errors.clone();
        let task = self.executor.spawn(async move {
            if let Err(error) = follow(watcher, session, progress_requests).await {
                let _ = failed.try_send(error);
            }
        });
        task.detach();
    }
}

/// Prints events until the server ends the watch.
async fn follow(
    mut watcher: Watcher<'_>,
    session: &Session,
    progress_requests: Receiver<()>,
) -> CliResult {
    loop {
        let message = async { watcher.step(session).await.map(Some) };
        // The channel stays open, because `Watches` keeps the sender for as long as this task runs.
        let progress = returning(progress_requests.recv(), Ok(None));
        match message.or(progress).await? {
            Some(response) if response.canceled => {
                // The other watches continue.
                super::canceled_error(&response).json_only().print();
                return Ok(());
            }
            Some(_) => {}
            None => watcher.watch.request_progress(),
        }
    }
}
