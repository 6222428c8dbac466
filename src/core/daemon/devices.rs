//! Starts, reloads and stops the device tasks: the agent, the pigpio listeners and the MQTT
//! publisher and subscriber.
//!
//! The agent drives and reads this board's devices, and the view serves the API and MQTT.
//! [`solder_devices`] describes both.
//!
//! A build without the `gpio` feature uses `no_devices.rs` in place of this file.

use std::collections::BTreeMap;
use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};

use futures_lite::FutureExt as _;
use smol::Task;
use solder_api::Api;
use solder_base::blocking::unblock;
use solder_base::system::listen_freebind;
use solder_cluster::member::{Cluster, Member};
use solder_config::Settings;
use solder_device_logic::Level;
use solder_device_runtime::pigpio::{self, PinBackend, RemoteBoard};
use solder_device_runtime::{
    AgentHandle, DeviceChanges, DeviceSettings, HardwareError, HistoryRecorder, Marker, View,
};

use super::Executor;
use super::error::ServeError;
use super::mqtt::MqttTask;
use super::reload::ReloadError;

/// Drives the outputs that may have been left on to their safe level. The agent must not be
/// running. Returns false if an output has failed.
pub(super) async fn make_outputs_safe(settings: &Settings) -> bool {
    let Some(local) = settings.devices.clone() else { return true };
    let data_dir = settings.data_dir.clone();
    let results =
        unblock(move || solder_device_runtime::drive_to_safe_levels(&local, &data_dir)).await;

    log_safe_levels(&results);
    results.iter().all(|(_, result)| result.is_ok())
}

fn log_safe_levels(results: &[(String, Result<Level, HardwareError>)]) {
    for (name, result) in results {
        match result {
            Ok(level) => log::info!("{name} is at its safe level: {level}"),
            Err(error) => log::error!("cannot drive {name} to its safe level: {error}"),
        }
    }
}

/// Returns the outputs that may be on although the settings lack them, each with its marker file.
pub(super) fn abandoned_outputs(settings: &Settings) -> Vec<(String, PathBuf)> {
    let mut outputs = Vec::new();
    for name in
        solder_device_runtime::find_abandoned_outputs(settings.devices.as_ref(), &settings.data_dir)
    {
        let marker = Marker::left_on(&settings.data_dir, &name);
        outputs.push((name, marker.path()));
    }
    outputs
}

/// Returns true if this board has devices, and its cluster has removed or rejected it.
pub(super) fn was_rejected(member: &Member, settings: &Settings) -> bool {
    if !settings.has_devices() {
        return false;
    }
    member.membership().was_removed(member.id()) || Marker::rejected(&settings.data_dir).is_set()
}

/// Records for later starts whether the cluster has rejected this board.
pub(super) async fn set_rejected(settings: &Settings, is_rejected: bool) {
    if !settings.has_devices() {
        return;
    }

    let marker = Marker::rejected(&settings.data_dir);
    if let Err(error) = unblock(move || marker.set(is_rejected)).await {
        log::warn!(
            "cannot record whether this board's outputs may resume at the next start: {error}"
        );
    }
}

/// The pigpio sockets, in the order of the settings.
pub(super) struct PigpioSockets(Vec<TcpListener>);

impl PigpioSockets {
    pub(super) fn bind(settings: &Settings) -> Result<PigpioSockets, ServeError> {
        let mut sockets = Vec::new();
        for &(address, _) in &settings.integrations.pigpio.listen {
            let socket = listen_freebind(address)
                .map_err(|source| ServeError::BindPigpio { address, source })?;
            sockets.push(socket);
        }
        Ok(PigpioSockets(sockets))
    }

    pub(super) fn addresses(&self) -> impl Iterator<Item = SocketAddr> {
        self.0.iter().filter_map(|socket| socket.local_addr().ok())
    }
}

/// The tasks that serve devices. Dropping this cancels them.
pub(super) struct DeviceTasks {
    view: View,
    executor: Executor,
    /// The settings that the agent gets when its last device is removed. `None` without an agent.
    empty_settings: Option<DeviceSettings>,
    /// While there is no agent, deletes the keys that an earlier run has published.
    cleanup: Option<Task<()>>,
    mqtt: MqttTask,
    tasks: Vec<Task<()>>,
}

impl DeviceTasks {
    pub(super) fn start(
        pigpio: PigpioSockets,
        member: &Member,
        settings: &Settings,
        executor: &Executor,
    ) -> DeviceTasks {
        let cluster = Cluster::new(member);
        let view = View::new(cluster.clone(), HistoryRecorder::new(&settings.data_dir));
        let mut started = DeviceTasks {
            executor: executor.clone(),
            empty_settings: None,
            cleanup: None,
            tasks: vec![executor.spawn(view.clone().run().boxed_local())],
            mqtt: MqttTask::start(&view, settings, executor),
            view,
        };

        match settings.devices.clone() {
            Some(local) => started.start_agent(local, &settings.data_dir),
            None => {
                started.cleanup = Some(
                    executor
                        .spawn(solder_device_runtime::delete_published_keys(cluster).boxed_local()),
                )
            }
        }
        started.mqtt.subscribe(&started.view, settings, executor);
        started.start_pigpio(pigpio, settings);
        started
    }

    pub(super) fn add_routes(&self, api: Api) -> Api {
        api.with_devices(self.view.clone())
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
        let config = &settings.integrations.pigpio;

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
    pub(super) async fn retire(&self, new: &Settings) -> Result<Vec<String>, ReloadError> {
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

    pub(super) async fn cancel_retirement(&self) {
        if let Some(agent) = self.view.agent() {
            agent.cancel_retirement().await;
        }
    }

    /// Applies reloaded settings after `retire`. Adds a phrase to `changes` if MQTT has changed.
    pub(super) async fn reconfigure(&mut self, new: &Settings, changes: &mut Vec<String>) {
        if let Some(local) = self.agent_settings(new) {
            // An agent that started with the devices would resume old commands for their names.
            if self.view.agent().is_none() {
                self.start_agent(without_devices(&local), &new.data_dir);
            }
            self.view.agent().expect("the agent was started").reconfigure(local).await;
        }

        let has_mqtt_changed = self.mqtt.reconfigure(&self.view, new, &self.executor).await;
        if has_mqtt_changed {
            changes.push("updated MQTT".to_owned());
        }
        self.mqtt.subscribe(&self.view, new, &self.executor);
    }

    /// Returns `None` if this board neither has nor needs an agent.
    fn agent_settings(&self, settings: &Settings) -> Option<DeviceSettings> {
        settings.devices.as_ref().or(self.empty_settings.as_ref()).cloned()
    }

    /// Drives the outputs that need it to their safe level, and saves the history.
    pub(super) async fn stop(&mut self, settings: &Settings) {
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

    /// After `stop`, drives the remaining outputs to their safe level too.
    pub(super) async fn make_plain_outputs_safe(&mut self, settings: &Settings) {
        let Some(local) = settings.devices.clone() else { return };

        // The agent holds its GPIO lines until its task has ended.
        for task in self.tasks.drain(..) {
            task.cancel().await;
        }

        let data_dir = settings.data_dir.clone();
        let drive = move || solder_device_runtime::drive_plain_to_safe_levels(&local, &data_dir);
        log_safe_levels(&unblock(drive).await);
    }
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
