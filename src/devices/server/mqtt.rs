//! Runs the MQTT publisher and the subscriber, and restarts them when their settings change.

use futures_lite::FutureExt as _;
use smol::Task;
use smol::channel::{Sender, bounded};
use solder_base::blocking::unblock;
use solder_base::input;
use solder_client::rpc::conditions::MQTT_NOT_RUNNING;
use solder_config::Settings;
use solder_daemon::Executor;
use solder_device_runtime::View;
use solder_device_runtime::mqtt::{self, Broker, MqttInputs, Tls};

use crate::settings::{DeviceExtras, HasDevices as _};

/// Dropping this disconnects from the broker.
pub(super) struct MqttTask {
    broker: Option<Broker>,
    /// The content of the `mqtt-ca` file when the task started.
    ca: Option<Vec<u8>>,
    task: Option<Task<()>>,
    /// Runs only while a device has a topic.
    subscriber: Option<SubscriberTask>,
}

struct SubscriberTask {
    reloads: Sender<MqttInputs>,
    _task: Task<()>,
}

impl MqttTask {
    pub(super) fn start(view: &View, settings: &Settings, executor: &Executor) -> MqttTask {
        let broker = DeviceExtras::of(settings).mqtt.clone();
        let ca = broker.as_ref().and_then(read_ca);
        MqttTask { broker, ca, task: spawn(view, settings, executor), subscriber: None }
    }

    /// Subscribes to the topics of the devices, which the agent must have been given.
    pub(super) fn subscribe(&mut self, view: &View, settings: &Settings, executor: &Executor) {
        let inputs = mqtt_inputs(settings);
        if inputs.is_empty() {
            self.subscriber = None;
        } else if let Some(subscriber) = &self.subscriber {
            // This replaces the devices of an earlier reload that the subscriber has not taken.
            let _ = subscriber.reloads.force_send(inputs);
        } else if let (Some(agent), Some(broker)) = (view.agent(), &self.broker) {
            let (reloads, receiver) = bounded(1);
            let subscribing = mqtt::subscribe(agent.clone(), broker.clone(), inputs, receiver);
            let _task = executor.spawn(subscribing.boxed_local());
            self.subscriber = Some(SubscriberTask { reloads, _task });
        }
    }

    /// Returns whether anything has changed. Otherwise the connection stays, because Home Assistant
    /// shows all devices as unavailable during a reconnection.
    pub(super) async fn reconfigure(
        &mut self,
        view: &View,
        settings: &Settings,
        executor: &Executor,
    ) -> bool {
        let broker = DeviceExtras::of(settings).mqtt.clone();
        let ca = match broker.clone() {
            Some(broker) => unblock(move || read_ca(&broker)).await,
            None => None,
        };
        if broker == self.broker && ca == self.ca {
            return false;
        }

        if let Some(task) = self.task.take() {
            task.cancel().await;
        }
        view.cluster().clear(MQTT_NOT_RUNNING);

        *self = MqttTask { broker, ca, task: spawn(view, settings, executor), subscriber: None };
        true
    }
}

fn spawn(view: &View, settings: &Settings, executor: &Executor) -> Option<Task<()>> {
    let broker = DeviceExtras::of(settings).mqtt.clone()?;
    let data_dir = settings.data_dir.clone();
    Some(
        executor
            .spawn(mqtt::publish(view.clone(), broker, data_dir, executor.clone()).boxed_local()),
    )
}

fn mqtt_inputs(settings: &Settings) -> MqttInputs {
    let devices = settings.devices().into_iter().flat_map(|local| &local.devices);
    devices
        .filter_map(|(name, device)| Some((name.clone(), device.mqtt_input()?.clone())))
        .collect()
}

/// The publisher reports an unreadable file itself.
fn read_ca(broker: &Broker) -> Option<Vec<u8>> {
    let Tls::Ca(file) = &broker.tls else { return None };
    input::read_settings_file(file).ok()
}
