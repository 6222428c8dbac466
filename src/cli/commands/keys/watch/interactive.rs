//! `watch -i`: reads `watch KEY …` and `progress` commands from standard input, one per line.

use std::{fmt::Display, io::BufReader};

use clap::Parser;
use futures_lite::FutureExt as _;
use smol::{
    LocalExecutor, Unblock,
    channel::{Receiver, Sender, bounded},
    io::AsyncBufReadExt as _,
};

use super::{Basic, Defaults, Follower, Hook};
use crate::{Failure, Session, Status, commands::keys::txn::words};

/// A line without its first word.
#[derive(Parser)]
#[command(no_binary_name = true, disable_help_flag = true)]
struct Line {
    #[command(flatten)]
    basic: Basic,
}

pub(super) async fn run(session: &Session, defaults: &Defaults) -> Result<(), Failure> {
    let executor = LocalExecutor::new();
    let (failed, failures) = bounded(1);
    let mut watches = Watches { session, executor: &executor, failed, progress: Vec::new() };
    let fatal = async { Err(failures.recv().await.unwrap_or_else(|_| Failure::silent(Status::Error))) };
    executor.run(watches.read(defaults).or(fatal)).await
}

/// The watches that input lines have started.
struct Watches<'a, 'e> {
    session: &'a Session,
    executor: &'e LocalExecutor<'a>,
    /// Receives the error of a watch that cannot continue, which ends the command.
    failed: Sender<Failure>,
    /// One sender for each watch, to ask for its progress.
    progress: Vec<Sender<()>>,
}

impl<'a> Watches<'a, '_> {
    async fn read(&mut self, defaults: &Defaults) -> Result<(), Failure> {
        let mut input = smol::io::BufReader::new(Unblock::new(BufReader::new(std::io::stdin())));
        let unread = |problem: &dyn Display| {
            Failure::invalid_input(format!("error reading watch request line: {problem}"))
        };
        loop {
            let mut line = Vec::new();
            match input.read_until(b'\n', &mut line).await {
                Ok(_) if line.ends_with(b"\n") => self.obey(line.trim_ascii_end(), defaults)?,
                Ok(_) => return Err(unread(&"EOF")),
                Err(error) => return Err(unread(&error)),
            }
        }
    }

    fn obey(&mut self, line: &[u8], defaults: &Defaults) -> Result<(), Failure> {
        let shown = String::from_utf8_lossy(line);
        let words = words::split(line).ok_or_else(|| Failure::invalid_input("invalid syntax"))?;
        let Some((first, rest)) = words.split_first() else {
            errln!("Invalid command: {shown} (watch and progress supported)");
            return Ok(());
        };
        match first.to_str() {
            Some("watch") if rest.is_empty() && defaults.key.is_none() => {
                errln!("Invalid command {shown} (command type or key is not provided)");
            }
            Some("watch") => {
                let line = Line::try_parse_from(rest).map_err(|error| {
                    let text = error.to_string();
                    let first_line = text.lines().next().unwrap_or_default();
                    Failure::bad_arguments(first_line.trim_start_matches("error: "))
                })?;
                let request = line.basic.request(defaults, rest.last().is_some_and(|last| last == "--"))?;
                let watch = self.session.client.watch(request);
                let hook = Hook::new(line.basic.command, None, super::OnFailure::End);
                self.begin(Follower { watch, hook, events_max: usize::MAX });
            }
            Some("progress") => self.progress.retain(|watch| {
                // If the channel is full, a progress request is already pending.
                !matches!(watch.try_send(()), Err(smol::channel::TrySendError::Closed(())))
            }),
            _ => errln!("Invalid command {shown} (only support watch)"),
        }
        Ok(())
    }

    fn begin(&mut self, follower: Follower<'a>) {
        let (sender, asked) = bounded(1);
        self.progress.push(sender);
        let (session, failed) = (self.session, self.failed.clone());
        let task = self.executor.spawn(async move {
            if let Err(failure) = follow(follower, session, asked).await {
                let _ = failed.try_send(failure);
            }
        });
        task.detach();
    }
}

/// Prints events until the server ends the watch.
async fn follow(mut follower: Follower<'_>, session: &Session, asked: Receiver<()>) -> Result<(), Failure> {
    loop {
        let message = async { follower.step(session).await.map(Some) };
        let progress = async {
            match asked.recv().await {
                Ok(()) => Ok(None),
                Err(_) => futures_lite::future::pending().await,
            }
        };
        match message.or(progress).await? {
            Some(told) if told.canceled => return Ok(()),
            Some(_) => {}
            None => follower.watch.request_progress(),
        }
    }
}
