//! Passes commands from the broker to the gateway in background tasks, because some take seconds
//! and must not block the session.
//!
//! A *safe* command switches a known output off, or to its safe level. It starts immediately, and
//! other commands cannot crowd it out.
//!
//! The commands for one device keep their order. A command replaces the earlier commands that have
//! not been sent yet. But it first lets a safe command finish, and a toggle lets them all finish.
//! Every command that is not safe has a ticket, so that it cannot undo a later one on its way.

use std::rc::Rc;
use std::time::{Duration, Instant};

use futures_lite::FutureExt as _;
use smol::channel::{Receiver, bounded};
use smol::lock::Semaphore;
use smol::{LocalExecutor, Task};
use solder_base::signal::within;
use solder_device_logic::{DeviceName, DeviceRegistry, DeviceState, StoredCommand};

use super::session::{IncomingMessage, PROBE_INTERVAL};
use crate::{Command, CommandError, CommandRequest, CommandSender, Gateway, Rejection, View};

/// The maximum number of unfinished commands that are not safe.
const UNFINISHED_MAX: usize = 256;

/// The maximum number of those commands that run concurrently.
const RUNNING_MAX: usize = 16;

/// The maximum number of unfinished safe commands for one output.
const SAFE_PER_OUTPUT_MAX: usize = 4;

/// A command that may be older than this when it arrives is dropped. It includes the two seconds
/// between pings.
const ARRIVAL_AGE_MAX: Duration = Duration::from_secs(5);

/// The connection has stalled if a message may be older than this when it arrives.
const STALL_MIN: Duration = PROBE_INTERVAL.saturating_add(Duration::from_millis(500));

/// How long a command that has crossed other commands is sent again. One that has taken longer
/// may undo what a person has done since.
const OVERTAKEN_RETRY_TIME: Duration = Duration::from_secs(1);

/// How long a command waits for earlier commands for its device. A program can take much longer,
/// but has received its command by then.
const ORDER_TIMEOUT: Duration = Duration::from_secs(3);

/// The client name that appears in `DeviceState::by`.
const CLIENT_NAME: &str = "MQTT";

pub(super) struct CommandTasks {
    view: View,
    executor: Rc<LocalExecutor<'static>>,
    /// In the order of arrival. A task runs to its end, so that it can withdraw its command.
    tasks: Vec<(QueuedCommand, Task<()>)>,
    /// A command that is not safe holds a permit while it runs.
    permits: Rc<Semaphore>,
}

#[derive(Clone)]
struct QueuedCommand {
    request: CommandRequest,
    is_safe: bool,
    /// Closes when the command has finished.
    finished: Receiver<()>,
}

impl CommandTasks {
    pub(super) fn new(view: View, executor: Rc<LocalExecutor<'static>>) -> CommandTasks {
        let permits = Rc::new(Semaphore::new(RUNNING_MAX));
        CommandTasks { view, executor, tasks: Vec::new(), permits }
    }

    /// Starts the command in a message. Failures are only logged, because MQTT has no response to a
    /// command.
    pub(super) fn receive(
        &mut self,
        device: DeviceName,
        message: &IncomingMessage,
        registry: Option<&DeviceRegistry>,
    ) {
        let state = registry.and_then(|registry| registry.state(&device));
        let Some(request) = parse_request(device, state.as_ref(), message) else { return };
        let device = &request.device;
        let is_safe = registry.is_some_and(|registry| {
            request.command.makes_safe(registry.safe_level(device)) && state.is_some()
        });

        self.tasks.retain(|(_, task)| !task.is_finished());
        if is_safe {
            self.limit_safe_commands(device);
        } else if self.tasks.iter().filter(|(queued, _)| !queued.is_safe).count() >= UNFINISHED_MAX
        {
            log::warn!(
                "dropping an MQTT command for {device}: {UNFINISHED_MAX} other commands are still \
                 in progress"
            );
            return;
        }

        self.spawn(request, is_safe);
    }

    /// Frees a place for a safe command. The oldest commands continue, so that they can succeed.
    fn limit_safe_commands(&mut self, device: &DeviceName) {
        let mut count = 0;
        self.tasks.retain(|(queued, _)| {
            if !queued.is_safe || queued.request.device != *device {
                return true;
            }
            count += 1;
            count < SAFE_PER_OUTPUT_MAX
        });
    }

    fn spawn(&mut self, request: CommandRequest, is_safe: bool) {
        let mut awaited = Vec::new();
        for (earlier, _) in &self.tasks {
            if earlier.request.device != request.device {
                continue;
            }
            if earlier.is_safe || request.command == Command::Toggle {
                awaited.push(earlier.clone());
            } else {
                earlier.request.is_replaced.set(true);
            }
        }

        let has_stalled = request.given_at.elapsed() > STALL_MIN;
        let (running, finished) = bounded(1);
        let queued = QueuedCommand { request: request.clone(), is_safe, finished };

        let view = self.view.clone();
        let permits = self.permits.clone();
        let executing = async move {
            let result = if is_safe {
                // Boxed, so that a command needs little memory while it waits.
                Box::pin(view.gateway().execute(&request)).await.map(drop)
            } else {
                wait_for_earlier(awaited, &request).await;
                let _permit = permits.acquire().await;
                Box::pin(execute_with_ticket(view.gateway(), &request, has_stalled)).await
            };

            if let Err(error) = result
                && !request.is_replaced.get()
            {
                log::warn!("an MQTT command for {} failed: {error}", request.device);
            }
            drop(running);
        };
        let task = self.executor.spawn(executing.boxed_local());
        self.tasks.push((queued, task));
    }
}

/// Returns `None` if the command is invalid or may be too old.
fn parse_request(
    device: DeviceName,
    state: Option<&DeviceState>,
    message: &IncomingMessage,
) -> Option<CommandRequest> {
    // A retained command may be arbitrarily old.
    if message.is_retained {
        return None;
    }

    let given_at = message.not_before;
    let problem = match StoredCommand::parse_for(&String::from_utf8_lossy(&message.payload), state)
    {
        Err(error) => error.to_string(),
        Ok(StoredCommand::Input(_)) => "MQTT cannot make a line an input".to_owned(),
        Ok(_) if given_at.elapsed() > ARRIVAL_AGE_MAX => {
            format!("the connection to the broker stalled for {} s", given_at.elapsed().as_secs())
        }
        Ok(command) => {
            let sender = CommandSender { name: CLIENT_NAME.to_owned(), is_local: false };
            let request = CommandRequest::new(device, command.into(), sender);
            return Some(CommandRequest { given_at, ..request });
        }
    };

    log::warn!("dropping an MQTT command for {device}: {problem}");
    None
}

/// Waits for the earlier commands, and replaces those that take too long. A toggle replaces none,
/// because it depends on them.
async fn wait_for_earlier(earlier: Vec<QueuedCommand>, request: &CommandRequest) {
    let all_finished = async {
        for command in &earlier {
            let _ = command.finished.recv().await;
        }
    };

    if request.command == Command::Toggle {
        all_finished.await;
    } else if within(ORDER_TIMEOUT, all_finished).await.is_none() {
        for command in &earlier {
            command.request.is_replaced.set(true);
        }
    }
}

/// After a stall, the ticket dates from the stall's beginning, and there is no second attempt.
async fn execute_with_ticket(
    gateway: Gateway<'_>,
    request: &CommandRequest,
    has_stalled: bool,
) -> Result<(), CommandError> {
    let started = Instant::now();
    loop {
        let issued_at = if has_stalled { request.given_at } else { Instant::now() };
        let ticket = Some(gateway.ticket_at(issued_at));
        let result = gateway.execute(&CommandRequest { ticket, ..request.clone() }).await;

        let is_overtaken = matches!(result, Err(CommandError::Rejected(Rejection::Overtaken)));
        if !is_overtaken || has_stalled || started.elapsed() >= OVERTAKEN_RETRY_TIME {
            return result.map(drop);
        }
    }
}
