//! Starts the device tasks: the agent for this board's devices, the pigpio listeners and the MQTT publisher.

use std::{net::TcpListener, rc::Rc};

use smol::{LocalExecutor, Task};
use solder_edge::{
    devices::{self, Handle, Past, View},
    mqtt,
    pigpio::{self, Elsewhere, Pins},
};
use solder_node::member::{Cluster, Member};

use crate::{api::Api, config::Settings};

/// Binds the pigpio addresses, in the order of the settings.
pub(super) fn bind(settings: &Settings) -> Result<Vec<TcpListener>, String> {
    settings.pigpio.listen.iter().map(|(address, _)| pigpio::bind(*address)).collect()
}

/// The running device tasks. Dropping this cancels them.
pub(super) struct Running {
    own: Option<Handle>,
    _tasks: Vec<Task<()>>,
}

impl Running {
    /// Drives the outputs that need it to their safe level.
    pub(super) async fn stop(&self) {
        if let Some(own) = &self.own {
            own.stop().await;
        }
    }
}

pub(super) fn serve(
    api: Api,
    listeners: Vec<TcpListener>,
    member: &Member,
    settings: &Settings,
    executor: &Rc<LocalExecutor<'static>>,
) -> (Api, Running) {
    let (cluster, mut tasks) = (Cluster::new(member), Vec::new());
    let handle = settings.devices.clone().map(|devices| {
        let (handle, requests) = Handle::new(devices.report_bytes_a_day);
        let serving = devices::run(cluster.clone(), devices, settings.data_dir.clone(), requests);
        tasks.push(executor.spawn(serving));
        handle
    });
    let past = Past::new(&settings.data_dir);
    match &handle {
        Some(handle) => tasks.push(executor.spawn(past.clone().keep(handle.clone()))),
        None => tasks.push(executor.spawn(devices::retire(cluster.clone()))),
    }
    let view = View::new(cluster.clone(), handle.clone(), past);
    tasks.push(executor.spawn(view.clone().run()));
    for (listener, (_, board)) in listeners.into_iter().zip(&settings.pigpio.listen) {
        let pins = match (board.as_ref().filter(|board| **board != member.name()), &handle) {
            (Some(board), _) => {
                let elsewhere = Elsewhere::new(cluster.clone(), board);
                tasks.push(executor.spawn(elsewhere.clone().follow()));
                Pins::There(elsewhere)
            }
            (None, Some(handle)) => Pins::Here(handle.clone()),
            (None, None) => continue,
        };
        tasks.push(executor.spawn(pigpio::serve(listener, pins, settings.pigpio.clone(), executor.clone())));
    }
    if let Some(broker) = settings.mqtt.clone() {
        let publishing = mqtt::publish(view.clone(), broker, settings.data_dir.clone(), executor.clone());
        tasks.push(executor.spawn(publishing));
    }
    (api.with_devices(view), Running { own: handle, _tasks: tasks })
}
