//! Subscribes to the topics of this board's devices, and passes their values to the agent.
//!
//! ```text
//!   broker --> Session --> Payload --> Inbox --> agent --> Controller
//! ```
//!
//! The subscriber has its own connection, so it needs neither the store, a quorum nor the
//! publisher's election. It reads messages as fast as they come, and `inbox` limits what the agent
//! gets. Otherwise a flood on one topic would delay the others.
//!
//! The inbox decides what a message means. A broker drops messages that the board reads too slowly.

use std::convert::Infallible;
use std::future::pending;
use std::time::{Duration, Instant};

use async_io::Timer;
use futures_lite::future::or;
use smol::channel::Receiver;
use solder_base::signal::{returning, sleep_until};
use solder_device_logic::EffectError;
use solder_device_logic::controller::{NoValue, TopicValue};

use super::Broker;
use super::connector::{Connector, Retries};
use super::error::SessionError;
use super::inbox::{DeviceUpdates, Inbox, TopicMessage};
use super::input::{MqttInputs, NAME_BYTES_MAX};
use super::payload::PAYLOAD_BYTES_MAX;
use super::session::{BrokerSession, PROBE_INTERVAL, SessionInput};
use crate::AgentHandle;
use crate::agent::DeviceAgent;

/// The longest pause before reconnecting. It is short, because messages are lost in the meantime.
const RETRY_MAX: Duration = Duration::from_secs(5);

/// The connection is given up once everything that it delivers may be this old. A limit that reads
/// a switch then trips about as soon as if the switch were on a silent board.
const SILENCE_MAX: Duration = Duration::from_secs(12);

/// The longest topic with its length, and one byte too many of a payload.
const PACKET_BYTES_MAX: usize = size_of::<u16>() + NAME_BYTES_MAX + PAYLOAD_BYTES_MAX + 1;

/// Reads the topics of the devices until the future is dropped. `reloads` delivers the devices
/// after each reload, which must not interrupt the unchanged ones.
pub async fn subscribe(
    agent: AgentHandle,
    broker: Broker,
    inputs: MqttInputs,
    reloads: Receiver<MqttInputs>,
) {
    let inbox = Inbox::new(inputs, Instant::now());
    let mut subscriber = Subscriber { agent, connector: Connector::new(broker), inbox, reloads };
    subscriber.announce(NoValue::Connecting).await;

    let mut retries = Retries::new(RETRY_MAX);
    loop {
        let connected_at = Instant::now();
        let Err(error) = subscriber.serve().await;
        retries.session_ended(connected_at);

        let details = format!("no connection to {}: {error}", subscriber.connector.broker.url());
        if retries.may_log(&error) {
            log::warn!("cannot read the MQTT topics of devices: {details}");
        }
        subscriber.announce(NoValue::Unsubscribed(EffectError::new(details))).await;

        Timer::after(retries.next_pause()).await;
    }
}

struct Subscriber {
    agent: AgentHandle,
    connector: Connector,
    inbox: Inbox,
    reloads: Receiver<MqttInputs>,
}

enum SubscriberEvent {
    Timer,
    Reload(MqttInputs),
    Input(SessionInput),
}

impl Subscriber {
    /// Tells all devices why the board is not subscribed.
    async fn announce(&mut self, cause: NoValue) {
        if let Ok(inputs) = self.reloads.try_recv() {
            self.inbox.replace_inputs(inputs);
        }

        self.inbox.unsubscribed(Instant::now(), &cause);
        self.deliver().await;
    }

    /// Waits until the agent has handled the updates that are due.
    async fn deliver(&mut self) {
        let batch = self.inbox.take_batch(Instant::now());
        let apply = move |agent: &mut DeviceAgent, _| {
            for updates in batch {
                agent.apply_updates(updates);
            }
        };
        self.agent.call(apply).await;
        self.inbox.delivered(Instant::now());
    }

    /// Receives messages until the connection fails.
    async fn serve(&mut self) -> Result<Infallible, SessionError> {
        let mut session = self.connector.connect_with_random_id().await?;
        session.become_subscriber(PACKET_BYTES_MAX);
        session.subscribe(&self.inbox.topics()).await?;

        loop {
            let deadline = session.confirmed_at() + SILENCE_MAX;
            let event = self.next_event(&mut session, deadline).await?;
            if Instant::now() >= deadline {
                return Err(SessionError::Unresponsive);
            }

            match event {
                SubscriberEvent::Timer => {}
                SubscriberEvent::Reload(inputs) => self.reload(&mut session, inputs).await?,
                SubscriberEvent::Input(input) => {
                    session.handle_input(input).await?;
                    self.take_received(&mut session);
                }
            }

            if self.inbox.due_at().is_some_and(|at| at <= Instant::now()) {
                let topics = self.inbox.take_retained_requests(Instant::now());
                if !topics.is_empty() {
                    session.subscribe(&topics).await?;
                }
                self.deliver().await;
            }
        }
    }

    async fn next_event(
        &self,
        session: &mut BrokerSession,
        deadline: Instant,
    ) -> Result<SubscriberEvent, SessionError> {
        let wake_at = self.inbox.due_at().map_or(deadline, |due_at| due_at.min(deadline));
        let timer = returning(sleep_until(Some(wake_at)), Ok(SubscriberEvent::Timer));
        let reload = async {
            let Ok(inputs) = self.reloads.recv().await else { return pending().await };
            Ok(SubscriberEvent::Reload(inputs))
        };
        let input = async { session.next_input().await.map(SubscriberEvent::Input) };

        or(reload, or(input, timer)).await
    }

    /// Subscribes to all topics again, because a new device may share the topic of another device.
    /// That does not interrupt their messages (MQTT 3.1.1, 3.8.4).
    async fn reload(
        &mut self,
        session: &mut BrokerSession,
        inputs: MqttInputs,
    ) -> Result<(), SessionError> {
        let mut unused = self.inbox.topics();
        self.inbox.replace_inputs(inputs);

        let topics = self.inbox.topics();
        unused.retain(|topic| !topics.contains(topic));
        if !unused.is_empty() {
            session.unsubscribe(&unused).await?;
        }
        session.subscribe(&topics).await
    }

    fn take_received(&mut self, session: &mut BrokerSession) {
        let now = Instant::now();
        for (topic, is_granted) in session.take_subscription_results() {
            self.inbox.subscribed(now, &topic, is_granted);
        }

        for message in session.take_received() {
            let message = TopicMessage {
                topic: &message.topic,
                payload: &message.payload,
                is_retained: message.is_retained,
                // Even a prompt message follows the last ping by up to one interval. Only the time
                // beyond that is a delay.
                sent_at: now.min(message.not_before + PROBE_INTERVAL),
            };
            self.inbox.receive(now, &message);
        }
    }
}

impl DeviceAgent {
    fn apply_updates(&mut self, DeviceUpdates { name, input, updates }: DeviceUpdates) {
        // A reload reaches the agent before it reaches the subscriber.
        let Some(device) = self.devices.get(&name) else { return };
        if device.mqtt_input() != Some(&input) {
            return;
        }
        let is_inverted = device.is_active_low;

        for (index, update) in updates.into_iter().enumerate() {
            // Rules and limits must see the previous update before this one replaces it.
            if index > 0 {
                self.run_controller();
            }

            let result = update.result.map(|value| match value {
                TopicValue::Switch(is_on) => TopicValue::Switch(is_on != is_inverted),
                TopicValue::RetainedSwitch(is_on) => {
                    TopicValue::RetainedSwitch(is_on != is_inverted)
                }
                TopicValue::Number(_) => value,
            });
            self.controller.topic_changed(self.now(), &name, result, update.sent_at.elapsed());
        }
    }
}
