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

pub(super) struct CommandTasks {
    view: View,
    executor: Rc<LocalExecutor<'static>>,
    tasks: BTreeMap<DeviceName, Task<()>>,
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

    pub(super) fn spawn(&mut self, device: DeviceName, action: Action) {
        self.tasks.retain(|_, task| !task.is_finished());
        // The newest command for a device wins, so cancel the previous command.
        drop(self.tasks.remove(&device));
        if self.tasks.len() >= DEVICES_MAX {
            return log::warn!(
                "dropping an MQTT command for {device}: {DEVICES_MAX} other commands are still in progress"
            );
        }
        let (view, permits, name) = (self.view.clone(), self.permits.clone(), device.clone());
        let task = self.executor.spawn(async move {
            let Some(_permit) = within(QUEUE_TIMEOUT, permits.acquire()).await else {
                return log::warn!(
                    "dropping an MQTT command for {name}: other commands took too long"
                );
            };
            let client = CommandSender { name: CLIENT_NAME.to_owned(), is_local: false };
            let result =
                view.command(&name, &Command::Action(action), &client, IfOffline::Fail).await;
            if let Err(failure) = result {
                log::warn!("an MQTT command for {name} failed: {failure}");
            }
        });
        self.tasks.insert(device, task);
    }
}
