//! Starts, reloads and stops the device tasks: the agent, the pigpio listeners and the MQTT
//! publisher and subscriber.
//!
//! The agent drives and reads this board's devices, and the view serves the API and MQTT.
//! [`solder_device_runtime`] describes both.

use std::collections::BTreeMap;
use std::net::{SocketAddr, TcpListener};
use std::path::Path;

use futures_lite::FutureExt as _;
use smol::Task;
use solder_base::blocking::unblock;
use solder_base::signal::Boxed;
use solder_base::system::listen_freebind;
use solder_client::rpc::conditions;
use solder_config::Settings;
use solder_daemon::{Bound, Executor, ReloadRefusal, Running, ServeError, Server};
use solder_device_runtime::pigpio::{self, PinBackend, RemoteBoard};
use solder_device_runtime::{
    AgentHandle, DeviceChanges, DeviceSettings, HistoryRecorder, RetireError, View,
    delete_published_keys,
};
use solder_member::Cluster;

use super::mqtt::MqttTask;
use super::safe_levels::{log_safe_levels, make_outputs_safe};
use crate::api::DeviceApi;
use crate::settings::{DeviceExtras, HasDevices as _};

/// The pigpio sockets, in the order of the settings.
pub(super) struct PigpioSockets(Vec<TcpListener>);

impl PigpioSockets {
    pub(super) fn bind(settings: &Settings) -> Result<PigpioSockets, ServeError> {
        let mut sockets = Vec::new();
        for &(address, _) in &DeviceExtras::of(settings).pigpio.listen {
            let socket = listen_freebind(address).map_err(|error| {
                ServeError::Extension(format!("--pigpio cannot listen on {address}: {error}"))
            })?;
            sockets.push(socket);
        }
        Ok(PigpioSockets(sockets))
    }
}

impl Bound for PigpioSockets {
    fn addresses(&self) -> Vec<SocketAddr> {
        self.0.iter().filter_map(|socket| socket.local_addr().ok()).collect()
    }

    fn start(self: Box<Self>, server: &Server<'_>) -> Box<dyn Running> {
        Box::new(DeviceTasks::start(*self, server))
    }
}

/// The tasks that serve devices. Dropping this cancels them.
struct DeviceTasks {
    view: View,
    executor: Executor,
    /// The settings that the agent gets when its last device is removed. `None` without an agent.
    empty_settings: Option<DeviceSettings>,
    /// While there is no agent, deletes the keys that an earlier run has published.
    cleanup: Option<Task<()>>,
    mqtt: MqttTask,
    tasks: Vec<Task<()>>,
}

impl Running for DeviceTasks {
    fn api(&self) -> Box<dyn solder_api::Extension> {
        Box::new(DeviceApi { view: Some(self.view.clone()) })
    }

    fn retire<'a>(&'a self, new: &'a Settings) -> Boxed<'a, Result<Vec<String>, ReloadRefusal>> {
        Box::pin(async {
            self.retire_outputs(new).await.map_err(|error| ReloadRefusal {
                reason: error.to_string(),
                fix: "repair the output and reload again. Or switch it off by hand, and run `sudo \
                      systemctl restart solder`",
            })
        })
    }

    fn cancel_retirement(&self) -> Boxed<'_, ()> {
        Box::pin(async {
            if let Some(agent) = self.view.agent() {
                agent.cancel_retirement().await;
            }
        })
    }

    fn reconfigure<'a>(&'a mut self, _: &'a Settings, new: &'a Settings) -> Boxed<'a, Vec<String>> {
        Box::pin(self.apply(new))
    }

    fn stop<'a>(&'a mut self, settings: &'a Settings) -> Boxed<'a, ()> {
        Box::pin(self.stop_agent(settings))
    }

    /// A removed board accepts no commands, so nobody could switch an output off later.
    fn leave<'a>(&'a mut self, settings: &'a Settings) -> Boxed<'a, ()> {
        Box::pin(self.make_plain_outputs_safe(settings))
    }
}

impl DeviceTasks {
    fn start(pigpio: PigpioSockets, server: &Server<'_>) -> DeviceTasks {
        let &Server { member, settings, executor, .. } = server;
        let cluster = Cluster::new(member);
        report_mistakes(settings, &cluster);

        let view = View::new(cluster.clone(), HistoryRecorder::new(&settings.data_dir));
        let mut started = DeviceTasks {
            executor: executor.clone(),
            empty_settings: None,
            cleanup: None,
            tasks: vec![executor.spawn(view.clone().run().boxed_local())],
            mqtt: MqttTask::start(&view, settings, executor),
            view,
        };

        match settings.devices().cloned() {
            Some(local) => started.start_agent(local, &settings.data_dir),
            None => {
                let has_devices = DeviceExtras::of(settings).has_tables;
                let cleanup =
                    delete_published_keys(cluster, settings.data_dir.clone(), has_devices);
                started.cleanup = Some(executor.spawn(cleanup.boxed_local()));
            }
        }
        started.mqtt.subscribe(&started.view, settings, executor);
        started.start_pigpio(pigpio, settings);
        started
    }

    /// Starts the agent and records its history.
    fn start_agent(&mut self, local: DeviceSettings, data_dir: &Path) {
        self.cleanup = None;
        self.empty_settings = Some(without_devices(&local));

        let cluster = self.view.cluster().clone();
        let history = self.view.history().clone();
        let (agent, requests) = AgentHandle::new(local.report_bytes_per_day);
        let serving = solder_device_runtime::run(
            cluster,
            local,
            data_dir.to_owned(),
            history.clone(),
            requests,
        );

        self.tasks.push(self.executor.spawn(serving.boxed_local()));
        self.tasks.push(self.executor.spawn(history.run(agent.clone()).boxed_local()));
        self.view.set_agent(agent);
    }

    /// Serves each pigpio socket with the lines of the board that it names, or else of this board.
    fn start_pigpio(&mut self, sockets: PigpioSockets, settings: &Settings) {
        let cluster = self.view.cluster();
        let config = &DeviceExtras::of(settings).pigpio;

        for (listener, (_, board)) in sockets.0.into_iter().zip(&config.listen) {
            let pins = if let Some(board) = board
                && *board != cluster.name()
            {
                let remote = RemoteBoard::new(self.view.clone(), board);
                self.tasks.push(self.executor.spawn(remote.clone().follow().boxed_local()));
                PinBackend::Remote(remote)
            } else if let Some(agent) = self.view.agent() {
                PinBackend::Local(agent.clone())
            } else {
                // GPIO is off, so this board has no lines to serve.
                continue;
            };

            let serving = pigpio::serve(listener, pins, config.clone(), self.executor.clone());
            self.tasks.push(self.executor.spawn(serving.boxed_local()));
        }
    }

    /// Holds the outputs that `new` removes or redefines at their safe level. Returns a phrase for
    /// each kind of change.
    async fn retire_outputs(&self, new: &Settings) -> Result<Vec<String>, RetireError> {
        let Some(local) = self.agent_settings(new) else { return Ok(Vec::new()) };

        let changes = match self.view.agent() {
            Some(agent) => agent.retire(&local).await?,
            None => DeviceChanges {
                added: local.devices.into_keys().collect(),
                ..DeviceChanges::default()
            },
        };
        Ok(describe(changes))
    }

    /// Applies reloaded settings after `retire`. Returns a phrase if MQTT has changed.
    async fn apply(&mut self, new: &Settings) -> Vec<String> {
        report_mistakes(new, self.view.cluster());

        if let Some(local) = self.agent_settings(new) {
            // An agent that started with the devices would resume old commands for their names.
            if self.view.agent().is_none() {
                self.start_agent(without_devices(&local), &new.data_dir);
            }
            self.view.agent().expect("the agent was started").reconfigure(local).await;
        }

        let has_mqtt_changed = self.mqtt.reconfigure(&self.view, new, &self.executor).await;
        self.mqtt.subscribe(&self.view, new, &self.executor);
        Vec::from_iter(has_mqtt_changed.then(|| "updated MQTT".to_owned()))
    }

    /// Returns `None` if this board neither has nor needs an agent.
    fn agent_settings(&self, settings: &Settings) -> Option<DeviceSettings> {
        settings.devices().or(self.empty_settings.as_ref()).cloned()
    }

    /// Drives the outputs that need it to their safe level, and saves the history.
    async fn stop_agent(&mut self, settings: &Settings) {
        let Some(agent) = self.view.agent() else { return };

        if agent.has_started() {
            agent.stop().await;
            self.view.history().catch_up(agent).await;
            self.view.history().flush().await;
        } else {
            // The agent is still waiting for the store, which may have failed.
            self.tasks.clear();
            make_outputs_safe(settings).await;
        }
    }

    /// After `stop_agent`, drives the remaining outputs to their safe level too.
    async fn make_plain_outputs_safe(&mut self, settings: &Settings) {
        let Some(local) = settings.devices().cloned() else { return };

        // The agent holds its GPIO lines until its task has ended.
        for task in self.tasks.drain(..) {
            task.cancel().await;
        }

        let data_dir = settings.data_dir.clone();
        let drive = move || solder_device_runtime::drive_plain_to_safe_levels(&local, &data_dir);
        log_safe_levels(&unblock(drive).await);
    }
}

/// Shows the mistakes in the device settings, or withdraws them. They have been logged already.
fn report_mistakes(settings: &Settings, cluster: &Cluster) {
    let mistakes = &DeviceExtras::of(settings).mistakes;
    if mistakes.is_empty() {
        return cluster.clear(conditions::CONFIG_SUSPECT);
    }

    let problems: Vec<String> =
        mistakes.iter().map(|it| format!("device {}: {}", it.device, it.problem)).collect();
    let mut fixes: Vec<&str> = mistakes.iter().map(|it| it.fix.as_str()).collect();
    fixes.dedup();

    let fix = format!("{}. Then run `sudo solder reload`", fixes.join(", and "));
    cluster.report(conditions::CONFIG_SUSPECT.with(problems.join("; "), fix));
}

fn without_devices(settings: &DeviceSettings) -> DeviceSettings {
    DeviceSettings { devices: BTreeMap::new(), ..settings.clone() }
}

fn describe(changes: DeviceChanges) -> Vec<String> {
    let DeviceChanges { added, changed, removed } = changes;

    let mut phrases = Vec::new();
    for (verb, names) in [("added", added), ("changed", changed), ("removed", removed)] {
        if !names.is_empty() {
            phrases.push(format!("{verb} {}", names.join(", ")));
        }
    }
    phrases
}
