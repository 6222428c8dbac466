//! Starts the task that sends alerts once `on-alert` is set, and tells it when the setting changes.

use std::rc::Rc;

use futures_lite::FutureExt as _;
use smol::Task;
use smol::channel::{Sender, bounded};
use solder_api::{Api, send_alerts};
use solder_config::Settings;
use solder_member::Cluster;
use solder_program_runner::{Program, ProgramRunner};

use super::Executor;

/// Dropping this cancels the task.
pub(super) struct AlertTask {
    api: Rc<Api>,
    cluster: Cluster,
    executor: Executor,
    /// The task outlives its program, because it remembers which alerts it has sent.
    running: Option<(Task<()>, Sender<Option<Program>>)>,
}

impl AlertTask {
    pub(super) fn start(
        api: Rc<Api>,
        cluster: Cluster,
        settings: &Settings,
        executor: &Executor,
    ) -> AlertTask {
        let mut alerts = AlertTask { api, cluster, executor: executor.clone(), running: None };
        alerts.configure(settings);
        alerts
    }

    pub(super) fn configure(&mut self, settings: &Settings) {
        let program = settings.integrations.on_alert.clone();

        if let Some((_, updates)) = &self.running {
            // Only the latest setting matters, and the task never closes the channel.
            let _ = updates.force_send(program);
        } else if let Some(program) = program {
            let (updates, receiver) = bounded(1);
            let runner = ProgramRunner(settings.integrations.command_socket.clone());
            let sending =
                send_alerts(self.api.clone(), self.cluster.clone(), program, runner, receiver);
            self.running = Some((self.executor.spawn(sending.boxed_local()), updates));
        }
    }
}
