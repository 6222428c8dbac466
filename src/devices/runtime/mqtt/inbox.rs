//! Decides what each message means for the devices, and holds the result until the agent gets it.
//! The inbox does no I/O and reads no clock.
//!
//! A retained message has an unknown age, so it is ignored. The exception is the state of a switch
//! whose sender is online (see `sender`), because that sender would have published any change.
//!
//! Each update costs the agent a poll of all rules, so updates are delivered in paced batches. Of
//! several numbers in a row, only the last is kept. The changes of a switch are kept, so that a
//! short press is not lost.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::mem;
use std::rc::Rc;
use std::time::{Duration, Instant};

use solder_device_logic::EffectError;
use solder_device_logic::controller::{NoValue, TopicValue};

use super::input::{MqttInput, MqttInputKind, MqttInputs};
use super::payload::Payload;
use super::sender::Sender;

/// The shortest time between two batches.
const DELIVERY_INTERVAL: Duration = Duration::from_millis(50);

/// A bridge between two brokers that reconnects sends all retained messages as new ones, in any
/// order. So a value waits this long for the news that its sender has died in the meantime.
const OFFLINE_WAIT: Duration = Duration::from_millis(200);

/// A batch has this many updates for one device at most. Older updates are dropped.
const UPDATES_MAX: usize = 8;

pub struct Inbox {
    devices: Vec<DeviceQueue>,
    /// The indexes of the devices that read each topic.
    readers: BTreeMap<String, Vec<usize>>,
    /// The earliest `DeviceQueue::due_at`.
    due_at: Option<Instant>,
    next_delivery_at: Instant,
}

pub struct TopicMessage<'a> {
    pub topic: &'a str,
    pub payload: &'a [u8],
    /// A broker sets this flag only on the messages that it had stored before the subscription. So
    /// the new states of a publisher that retains every state do not have it.
    pub is_retained: bool,
    pub sent_at: Instant,
}

/// What one device gets in a batch.
pub struct DeviceUpdates {
    pub name: String,
    pub input: Rc<MqttInput>,
    pub updates: VecDeque<Update>,
}

pub struct Update {
    pub result: Result<TopicValue, NoValue>,
    /// The time from which the age of a value counts.
    pub sent_at: Instant,
}

impl Inbox {
    pub fn new(inputs: MqttInputs, now: Instant) -> Inbox {
        let mut inbox = Inbox {
            devices: Vec::new(),
            readers: BTreeMap::new(),
            due_at: None,
            next_delivery_at: now,
        };
        inbox.replace_inputs(inputs);
        inbox
    }

    /// The unchanged devices keep their updates, and what is known of their senders.
    pub fn replace_inputs(&mut self, mut inputs: MqttInputs) {
        self.devices.retain(|device| inputs.get(&device.name) == Some(&device.input));
        for device in &self.devices {
            inputs.remove(&device.name);
        }
        self.devices.extend(inputs.into_iter().map(|(name, input)| DeviceQueue::new(name, input)));

        self.readers.clear();
        for (index, device) in self.devices.iter().enumerate() {
            for topic in BTreeSet::from_iter(device.topics()) {
                self.readers.entry(topic.clone()).or_default().push(index);
            }
        }
    }

    pub fn topics(&self) -> Vec<String> {
        self.readers.keys().cloned().collect()
    }

    /// The board has no connection to the broker.
    pub fn unsubscribed(&mut self, now: Instant, cause: &NoValue) {
        for device in &mut self.devices {
            device.unsubscribed(now, cause.clone());
        }
        self.update_due_at();
    }

    /// The broker has responded to the subscription to a topic.
    pub fn subscribed(&mut self, now: Instant, topic: &str, is_granted: bool) {
        self.visit_readers(topic, |device| device.subscribed(now, topic, is_granted));
    }

    pub fn receive(&mut self, now: Instant, message: &TopicMessage<'_>) {
        let payload = Payload::new(message.payload);
        self.visit_readers(message.topic, |device| device.receive(now, message, &payload));
    }

    /// Returns when to call `take_retained_requests` and `take_batch`.
    pub fn due_at(&self) -> Option<Instant> {
        self.due_at.map(|at| at.max(self.next_delivery_at))
    }

    /// Returns the topics to subscribe to again, so that the broker sends their retained messages.
    pub fn take_retained_requests(&mut self, now: Instant) -> Vec<String> {
        let mut topics = BTreeSet::new();
        for device in &mut self.devices {
            let Some(sender) = &mut device.sender else { continue };
            if sender.settles_at().is_none_or(|at| at > now) {
                continue;
            }

            sender.settle();
            if matches!(device.input.kind, MqttInputKind::Switch { .. }) {
                topics.insert(device.input.topic.clone());
            }
        }

        self.update_due_at();
        Vec::from_iter(topics)
    }

    /// Takes the updates that are due. Call `delivered` once the agent has handled them.
    pub fn take_batch(&mut self, now: Instant) -> Vec<DeviceUpdates> {
        let mut batch = Vec::new();
        for device in &mut self.devices {
            if device.deliver_at.take_if(|at| *at <= now).is_some() {
                let updates = mem::take(&mut device.updates);
                batch.push(DeviceUpdates {
                    name: device.name.clone(),
                    input: device.input.clone(),
                    updates,
                });
            }
        }

        self.update_due_at();
        batch
    }

    pub fn delivered(&mut self, now: Instant) {
        self.next_delivery_at = now + DELIVERY_INTERVAL;
    }

    fn visit_readers(&mut self, topic: &str, mut visit: impl FnMut(&mut DeviceQueue)) {
        for &index in self.readers.get(topic).into_iter().flatten() {
            let device = &mut self.devices[index];
            visit(device);
            self.due_at = self.due_at.into_iter().chain(device.due_at()).min();
        }
    }

    fn update_due_at(&mut self) {
        self.due_at = self.devices.iter().filter_map(DeviceQueue::due_at).min();
    }
}

struct DeviceQueue {
    name: String,
    input: Rc<MqttInput>,
    /// Only a device with `availability` has this.
    sender: Option<Sender>,
    /// The broker has rejected the subscription to the device's own topic.
    is_rejected: bool,
    updates: VecDeque<Update>,
    /// `None`: there are no updates.
    deliver_at: Option<Instant>,
}

impl DeviceQueue {
    fn new(name: String, input: MqttInput) -> DeviceQueue {
        DeviceQueue {
            name,
            sender: input.availability.as_deref().map(Sender::new),
            input: Rc::new(input),
            is_rejected: false,
            updates: VecDeque::new(),
            deliver_at: None,
        }
    }

    fn topics(&self) -> impl Iterator<Item = &String> {
        self.sender.iter().flat_map(Sender::topics).chain([&self.input.topic])
    }

    fn due_at(&self) -> Option<Instant> {
        let settles_at = self.sender.as_ref().and_then(Sender::settles_at);
        self.deliver_at.into_iter().chain(settles_at).min()
    }

    fn sender_problem(&self) -> Option<NoValue> {
        self.sender.as_ref()?.problem()
    }

    fn unsubscribed(&mut self, now: Instant, cause: NoValue) {
        if let Some(topic) = &self.input.availability {
            self.sender = Some(Sender::new(topic));
            self.discard_updates();
        }
        self.push_cause(now, cause);
    }

    fn subscribed(&mut self, now: Instant, topic: &str, is_granted: bool) {
        let rejection =
            EffectError::new("the broker does not let the user in `mqtt` subscribe to it");
        if topic == self.input.topic {
            self.is_rejected = !is_granted;
        }

        if let Some(sender) = self.sender.as_mut().filter(|_| !is_granted) {
            sender.reject(topic, &rejection);
        }
        if self.is_rejected {
            self.push_cause(now, NoValue::Unsubscribed(rejection));
        } else {
            self.push_sender_state(now);
        }
    }

    fn receive(&mut self, now: Instant, message: &TopicMessage<'_>, payload: &Payload<'_>) {
        if let Some(sender) = &mut self.sender {
            let before = sender.problem();
            sender.receive(now, message, payload);
            if sender.problem() != before && !self.is_rejected {
                self.push_sender_state(now);
            }
        }
        // A retained message is no value either while the sender is offline, but it does show that
        // the topic can be read.
        let is_from_offline_sender = self.sender_problem().is_some() && !message.is_retained;
        if message.topic != self.input.topic || is_from_offline_sender {
            return;
        }

        let result =
            if message.is_retained { self.read_retained(now, payload) } else { self.read(payload) };
        // Messages for other devices must not crowd out a value.
        let is_ignored = matches!(result, Err(NoValue::Ignored(_)));
        if !is_ignored || self.updates.iter().all(|update| update.result == Err(NoValue::NoMessage))
        {
            self.push(now, Update { result, sent_at: message.sent_at });
        }
    }

    fn read(&self, payload: &Payload<'_>) -> Result<TopicValue, NoValue> {
        match payload.value_for(&self.input) {
            Ok(Some(value)) => Ok(value),
            Ok(None) => {
                Err(NoValue::Ignored(EffectError::new(payload.explain_ignored(&self.input))))
            }
            Err(error) => Err(NoValue::Invalid(EffectError::new(error))),
        }
    }

    fn read_retained(&self, now: Instant, payload: &Payload<'_>) -> Result<TopicValue, NoValue> {
        if !self.sender.as_ref().is_some_and(|sender| sender.is_settled(now)) {
            return Err(NoValue::Retained);
        }

        match self.read(payload) {
            Ok(TopicValue::Switch(is_on)) => Ok(TopicValue::RetainedSwitch(is_on)),
            Ok(_) => Err(NoValue::Retained),
            // The device may have a newer value, which must stay.
            Err(NoValue::Invalid(error)) => {
                let details = format!("The retained message is invalid: {error}");
                Err(NoValue::Ignored(EffectError::new(details)))
            }
            Err(cause) => Err(cause),
        }
    }

    /// Tells the device whether it can expect values.
    fn push_sender_state(&mut self, now: Instant) {
        let problem = self.sender_problem();
        if problem.is_some() {
            self.discard_updates();
        }
        self.push_cause(now, problem.unwrap_or(NoValue::NoMessage));
    }

    fn discard_updates(&mut self) {
        self.updates.clear();
        self.deliver_at = None;
    }

    fn push_cause(&mut self, now: Instant, cause: NoValue) {
        self.push(now, Update { result: Err(cause), sent_at: now });
    }

    fn push(&mut self, now: Instant, update: Update) {
        // Only the first value starts the wait, so that a flood of values cannot prolong it.
        let is_first_value =
            update.result.is_ok() && self.updates.iter().all(|it| it.result.is_err());
        if is_first_value && self.sender.is_some() {
            self.deliver_at = Some(now + OFFLINE_WAIT);
        }
        self.deliver_at.get_or_insert(now);

        if self.updates.back().is_some_and(|last| update.supersedes(last)) {
            self.updates.pop_back();
        } else if self.updates.len() == UPDATES_MAX {
            self.updates.pop_front();
        }
        self.updates.push_back(update);
    }
}

impl Update {
    fn supersedes(&self, previous: &Update) -> bool {
        match (&self.result, &previous.result) {
            (Ok(TopicValue::Number(_)), Ok(TopicValue::Number(_)))
            | (Err(NoValue::Invalid(_)), Err(NoValue::Invalid(_))) => true,
            (result, previous) => result == previous,
        }
    }
}
