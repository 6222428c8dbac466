//! Starts and stops the device tasks: the agent, the pigpio listeners and the MQTT publisher.
//!
//! The *agent* drives and reads this board's devices. The *view* has the state of all boards'
//! devices, for the API and MQTT. A *wire* is a stored rule by which an input switches an output.
//!
//! A build without the `gpio` feature uses `no_devices.rs` in place of this file.

use std::net::TcpListener;

use smol::Task;
use solder_edge::devices::{self, AgentHandle, HistoryRecorder, Marker, View};
use solder_edge::mqtt;
use solder_edge::pigpio::{self, PinBackend, RemoteBoard};
use solder_node::member::{Cluster, Member};

use super::Executor;
use super::error::ServeError;
use crate::api::Api;
use crate::config::Settings;

/// Returns true if the settings name a device or allow all lines. A board that only lists its GPIO
/// lines has no commands or wires to lose, so it does not count.
pub(super) fn has_devices(settings: &Settings) -> bool {
    let Some(local) = &settings.devices else { return false };
    local.allows_free_lines || !local.devices.is_empty()
}

/// Drives the outputs that may have been left on to their safe level. The agent must not be
/// running. Returns false if an output has failed.
pub(super) async fn make_outputs_safe(settings: &Settings) -> bool {
    let Some(local) = settings.devices.clone() else { return true };
    let data_dir = settings.data_dir.clone();
    let results = smol::unblock(move || devices::drive_to_safe_levels(&local, &data_dir)).await;

    for (name, result) in &results {
        match result {
            Ok(level) => log::info!("{name} is at its safe level: {level}"),
            Err(error) => log::error!("cannot drive {name} to its safe level: {error}"),
        }
    }
    results.iter().all(|(_, result)| result.is_ok())
}

/// Returns true if this board has devices, and its cluster has removed or rejected it.
pub(super) fn was_rejected(member: &Member, settings: &Settings) -> bool {
    if !has_devices(settings) {
        return false;
    }
    member.membership().was_removed(member.id()) || Marker::rejected(&settings.data_dir).is_set()
}

/// Records for later starts whether the cluster has rejected this board.
pub(super) async fn set_rejected(settings: &Settings, is_rejected: bool) {
    if !has_devices(settings) {
        return;
    }

    let marker = Marker::rejected(&settings.data_dir);
    if let Err(error) = smol::unblock(move || marker.set(is_rejected)).await {
        log::warn!(
            "cannot record whether this board's outputs may resume at the next start: {error}"
        );
    }
}

/// The sockets and tasks that serve devices. Dropping this cancels the tasks.
pub(super) struct DeviceTasks {
    /// The pigpio sockets, in the order of the settings, until `start` hands them to their tasks.
    pigpio: Vec<TcpListener>,
    /// The agent of this board's devices, if it has any.
    agent: Option<AgentHandle>,
    history: HistoryRecorder,
    tasks: Vec<Task<()>>,
}

impl DeviceTasks {
    /// Binds the pigpio addresses. Nothing runs until `start`.
    pub(super) fn bind(settings: &Settings) -> Result<DeviceTasks, ServeError> {
        let mut pigpio = Vec::new();
        for (address, _) in &settings.integrations.pigpio.listen {
            pigpio.push(pigpio::bind(*address)?);
        }

        let history = HistoryRecorder::new(&settings.data_dir);
        Ok(DeviceTasks { pigpio, agent: None, history, tasks: Vec::new() })
    }

    /// Spawns the tasks, and returns `api` with the device routes added.
    pub(super) fn start(
        &mut self,
        api: Api,
        member: &Member,
        settings: &Settings,
        executor: &Executor,
    ) -> Api {
        let cluster = Cluster::new(member);
        self.start_agent(&cluster, settings, executor);

        let view = View::new(cluster.clone(), self.agent.clone(), self.history.clone());
        self.tasks.push(executor.spawn(view.clone().run()));

        self.start_pigpio(&cluster, &member.name(), settings, executor);

        if let Some(broker) = settings.integrations.mqtt.clone() {
            let publishing =
                mqtt::publish(view.clone(), broker, settings.data_dir.clone(), executor.clone());
            self.tasks.push(executor.spawn(Box::pin(publishing)));
        }

        api.with_devices(view)
    }

    /// Starts the agent and records its history. If GPIO is off, deletes the keys that an earlier
    /// run has published instead.
    fn start_agent(&mut self, cluster: &Cluster, settings: &Settings, executor: &Executor) {
        let Some(local) = settings.devices.clone() else {
            self.tasks.push(executor.spawn(devices::delete_published_keys(cluster.clone())));
            return;
        };

        let (agent, requests) = AgentHandle::new(local.report_bytes_per_day);
        let serving = devices::run(cluster.clone(), local, settings.data_dir.clone(), requests);
        self.tasks.push(executor.spawn(Box::pin(serving)));

        let recording = self.history.clone().run(agent.clone());
        self.tasks.push(executor.spawn(recording));
        self.agent = Some(agent);
    }

    /// Serves each pigpio socket with the lines of the board that it names, or else of this board.
    fn start_pigpio(
        &mut self,
        cluster: &Cluster,
        own_name: &str,
        settings: &Settings,
        executor: &Executor,
    ) {
        let config = &settings.integrations.pigpio;
        for (listener, (_, board)) in self.pigpio.drain(..).zip(&config.listen) {
            let pins = if let Some(board) = board
                && board != own_name
            {
                let remote = RemoteBoard::new(cluster.clone(), board);
                self.tasks.push(executor.spawn(remote.clone().follow()));
                PinBackend::Remote(remote)
            } else if let Some(agent) = &self.agent {
                PinBackend::Local(agent.clone())
            } else {
                // GPIO is off, so this board has no lines to serve.
                continue;
            };

            let serving = pigpio::serve(listener, pins, config.clone(), executor.clone());
            self.tasks.push(executor.spawn(Box::pin(serving)));
        }
    }

    /// Drives the outputs that need it to their safe level, and saves the history.
    pub(super) async fn stop(&mut self, settings: &Settings) {
        let Some(agent) = &self.agent else { return };

        if agent.has_started() {
            agent.stop().await;
            self.history.flush().await;
        } else {
            // The agent is still waiting for the store, which may have failed.
            self.tasks.clear();
            make_outputs_safe(settings).await;
        }
    }
}
