//! Executes commands from the broker in background tasks, because some take seconds and must not
//! block the session.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use smol::lock::Semaphore;
use smol::{LocalExecutor, Task};
use solder_base::signal::within;
use solder_control::device::{Action, DeviceName};

use crate::devices::{Command, CommandSender, IfOffline, View};

/// The maximum number of devices with an unfinished command.
const DEVICES_MAX: usize = 256;

/// The maximum number of commands that run concurrently.
const RUNNING_MAX: usize = 16;

/// How long a command may wait for its turn. After that it is dropped, because switching so late
/// would surprise people.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(5);

/// The client name that appears in `DeviceState::by`.
const CLIENT_NAME: &str = "MQTT";

/// The unfinished commands, at most one for each device.
pub(super) struct CommandTasks {
    view: View,
    executor: Rc<LocalExecutor<'static>>,
    /// Dropping a task cancels its command, but does not withdraw a command that was already sent.
    tasks: BTreeMap<DeviceName, Task<()>>,
    /// A command holds a permit while it runs.
    permits: Rc<Semaphore>,
}

impl CommandTasks {
    pub(super) fn new(view: View, executor: Rc<LocalExecutor<'static>>) -> CommandTasks {
        CommandTasks {
            view,
            executor,
            tasks: BTreeMap::new(),
            permits: Rc::new(Semaphore::new(RUNNING_MAX)),
        }
    }

    /// Starts a command. Failures are only logged, because MQTT has no response to a command.
    pub(super) fn spawn(&mut self, device: DeviceName, action: Action) {
        self.tasks.retain(|_, task| !task.is_finished());
        // The newest command for a device wins, so cancel the previous command.
        self.tasks.remove(&device);

        if self.tasks.len() >= DEVICES_MAX {
            log::warn!(
                "dropping an MQTT command for {device}: {DEVICES_MAX} other commands are still in \
                 progress"
            );
            return;
        }

        let command = run_command(self.view.clone(), self.permits.clone(), device.clone(), action);
        let task = self.executor.spawn(command);
        self.tasks.insert(device, task);
    }
}

async fn run_command(view: View, permits: Rc<Semaphore>, device: DeviceName, action: Action) {
    let Some(_permit) = within(QUEUE_TIMEOUT, permits.acquire()).await else {
        log::warn!("dropping an MQTT command for {device}: other commands took too long");
        return;
    };

    let sender = CommandSender { name: CLIENT_NAME.to_owned(), is_local: false };
    let result = view.command(&device, &Command::Action(action), &sender, IfOffline::Fail).await;
    if let Err(failure) = result {
        log::warn!("an MQTT command for {device} failed: {failure}");
    }
}
