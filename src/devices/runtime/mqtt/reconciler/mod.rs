//! Compares the broker's retained messages with the state of the devices, and computes the messages
//! to send.
//!
//! ```text
//!   retained messages --record_retained--> Reconciler --> the messages that differ
//!   DeviceRegistry -----update, reconcile------^
//! ```
//!
//! Only a digest of each retained payload is stored, so memory use depends only on the number of
//! topics.
//!
//! This module uses no sockets or clocks. `prefix_claim` decides which cluster owns the topic
//! prefix.
//!
//! A *config* is a board's Home Assistant discovery message. It lists the board's
//! [components](crate::mqtt::discovery), each with its platform. An `EntitySpec` holds the
//! properties of a device that appear in the config.
//!
//! Removing a device also deletes its settings in Home Assistant. So a device is removed only if
//! the registry is complete (it was read with a quorum), and never from an offline board whose list
//! may lack some devices.

mod cleanup;
mod configs;

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::mem;

use serde_json::{Map, Value, json};
use solder_device_logic::{
    Automation, ChangeSet, DeviceKind, DeviceName, DeviceRegistry, DeviceState, Health, KeyPart,
    PriorityRow, UNKNOWN,
};

use super::discovery::{self, EntitySpec, RetainedConfig};
use super::identifiers::Identifiers;
use super::topics::{Topic, TopicPart, Topics};

pub(super) const ONLINE: &str = "online";
pub(super) const OFFLINE: &str = "offline";

/// The maximum number of retained messages to track, enough for 100 boards with 40 devices each.
/// Untracked messages are sent again, and are never removed.
const TOPICS_MAX: usize = 20_000;

/// MQTT has two bytes for the length of a topic.
const TOPIC_BYTES_MAX: usize = 65_535;

const MILLIONTHS_PER_PERCENT: f64 = 10_000.0;

/// A message to publish. An empty payload deletes the topic's retained message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Message {
    pub(super) topic: String,
    pub(super) payload: String,
}

/// What has happened to a device's `EntitySpec`, and therefore to its board's config.
enum SpecChange {
    Unchanged,
    AddedOrChanged,
    Removed,
}

/// Tracks the messages that the broker retains for this cluster.
#[derive(Default)]
pub(super) struct Reconciler {
    ids: Identifiers,
    /// The digest of each retained payload, by topic.
    retained: BTreeMap<String, u64>,
    /// The retained discovery configs, by topic.
    configs: BTreeMap<String, RetainedConfig>,
    /// The published devices, by board and device name.
    boards: BTreeMap<String, BTreeMap<String, EntitySpec>>,
    /// The removed components that Home Assistant must delete, with their platforms, by board.
    removed: BTreeMap<String, BTreeMap<String, String>>,
    /// The devices were read while the cluster had a quorum. Otherwise recently added devices may
    /// be missing.
    is_complete: bool,
    /// The messages to send.
    messages: Vec<Message>,
}

impl Reconciler {
    pub(super) fn new(topics: Topics) -> Reconciler {
        Reconciler { ids: Identifiers::new(topics), ..Reconciler::default() }
    }

    pub(super) fn topics(&self) -> &Topics {
        &self.ids.topics
    }

    /// Forgets the retained messages before they are read again. Identifiers are kept, in case the
    /// broker has lost its data.
    pub(super) fn clear_retained(&mut self) {
        self.retained.clear();
        self.configs.clear();
    }

    /// Records a message that the broker retains.
    pub(super) fn record_retained(&mut self, topic: &str, text: &[u8]) {
        if self.retained.len() >= TOPICS_MAX {
            return;
        }

        let config_summary = discovery::parse_config(&mut self.ids, topic, text);
        let is_ours = match self.ids.topics.parse(topic) {
            Some(Topic::Device(_, part)) => part != TopicPart::Set,
            Some(Topic::Board(_)) => true,
            None => config_summary.is_some(),
        };
        if !is_ours {
            return;
        }

        if text.is_empty() {
            self.retained.remove(topic);
        } else {
            self.retained.insert(topic.to_owned(), digest(text));
        }
        if let Some(config_summary) = config_summary {
            self.configs.insert(topic.to_owned(), config_summary);
        }
    }

    /// Returns the messages that correct all retained topics. If `is_complete`, this server knows
    /// all devices, so the topics of unknown devices are removed.
    pub(super) fn reconcile(
        &mut self,
        registry: &DeviceRegistry,
        is_complete: bool,
    ) -> Vec<Message> {
        self.is_complete = is_complete;
        let everything = self.all_devices_and_boards(registry);

        // Clearing the entity specs makes `update` compare every config with the retained config.
        self.boards.clear();
        let mut messages = self.update(registry, &everything);

        if is_complete {
            self.remove_unknown(registry);
            messages.append(&mut self.messages);
        }
        messages
    }

    /// Returns all devices and boards that are published or in the registry.
    fn all_devices_and_boards(&self, registry: &DeviceRegistry) -> ChangeSet {
        let mut devices: BTreeSet<_> = registry.devices().map(|(name, _)| name).collect();
        let mut boards = BTreeSet::new();

        for (board, published) in &self.boards {
            boards.insert(board.clone());
            devices.extend(device_names(board, published));
        }

        for (board, list) in registry.boards() {
            boards.insert(board.to_owned());
            if let Some(list) = list {
                devices.extend(device_names(board, &list.devices));
            }
        }

        ChangeSet { devices, boards, has_edits: true }
    }

    /// Returns the messages to send for the changed devices and boards.
    ///
    /// It first updates the topics of each device, then the config and availability of each
    /// affected board. Last, it deletes the topics of removed devices.
    pub(super) fn update(
        &mut self,
        registry: &DeviceRegistry,
        changed: &ChangeSet,
    ) -> Vec<Message> {
        let unlisted_boards = unlisted_boards(registry);
        let mut affected_boards = changed.boards.clone();
        let mut boards_with_new_specs = BTreeSet::new();
        let mut removed = Vec::new();

        for name in self.affected_devices(changed) {
            affected_boards.insert(name.board.clone());

            let is_unlisted = unlisted_boards.contains(name.board.as_str());
            match self.update_device(registry, &name, is_unlisted) {
                SpecChange::Unchanged => {}
                SpecChange::AddedOrChanged => {
                    boards_with_new_specs.insert(name.board);
                }
                SpecChange::Removed => {
                    boards_with_new_specs.insert(name.board.clone());
                    removed.push(name);
                }
            }
        }

        if !boards_with_new_specs.is_empty() {
            self.assign_identifiers();
        }
        for board in &affected_boards {
            self.put_board(registry, board, boards_with_new_specs.contains(board));
        }

        for name in &removed {
            self.remove_device(name);
        }
        mem::take(&mut self.messages)
    }

    /// Returns the changed devices, and the published devices of the changed boards.
    fn affected_devices(&self, changed: &ChangeSet) -> BTreeSet<DeviceName> {
        let mut names = changed.devices.clone();
        for board in &changed.boards {
            if let Some(published) = self.boards.get(board) {
                names.extend(device_names(board, published));
            }
        }
        names
    }

    /// Updates a device's spec, and publishes its state. `is_unlisted` means that the devices of
    /// its board may not all be known, so that none may be added or removed.
    fn update_device(
        &mut self,
        registry: &DeviceRegistry,
        name: &DeviceName,
        is_unlisted: bool,
    ) -> SpecChange {
        let published = self.boards.entry(name.board.clone()).or_default();
        if is_unlisted && !published.contains_key(&name.name) {
            return SpecChange::Unchanged;
        }

        let Some(state) = device_state(registry, name) else {
            if self.is_complete && !is_unlisted {
                published.remove(&name.name);
                return SpecChange::Removed;
            }
            return SpecChange::Unchanged;
        };

        let mut spec = EntitySpec::from_state(&state);
        spec.has_auto_button = has_rules(&state);

        let is_unchanged = published.get(&name.name) == Some(&spec);
        published.insert(name.name.clone(), spec);
        self.put_device(name, &state);

        if is_unchanged { SpecChange::Unchanged } else { SpecChange::AddedOrChanged }
    }

    fn assign_identifiers(&mut self) {
        let mut entities = Vec::new();
        for (board, devices) in &self.boards {
            for (name, spec) in devices {
                entities.extend(spec.entities(&DeviceName::new(board, name)));
            }
        }

        self.ids.assign(&entities);
    }

    /// Publishes a device's attributes, level (in percent, only if it is dimmable), state and
    /// availability.
    fn put_device(&mut self, name: &DeviceName, state: &DeviceState) {
        let is_available = match state.health {
            Health::Healthy => true,
            // Home Assistant could not give an unavailable set point its first value.
            Health::Failed => state.number.is_some_and(|range| range.is_set_point()),
            Health::Offline => false,
        };
        let available = if is_available { ONLINE } else { OFFLINE };
        let mut parts = [
            (TopicPart::Attributes, attributes_payload(state)),
            (TopicPart::Level, level_payload(state)),
            (TopicPart::State, state_payload(state).to_owned()),
            (TopicPart::Availability, available.to_owned()),
        ];

        // Send "offline" before the state, so that an unavailable device never appears to change
        // its state.
        if !is_available {
            parts.reverse();
        }

        for (part, text) in parts {
            self.put(self.ids.topics.device(name, part), &text);
        }
    }

    /// Publishes a board's availability, and its config if necessary. `has_new_spec` means that a
    /// device was added, changed or removed. A board without devices loses its availability topic
    /// only in that case. A board with devices always gets a config if the broker has none.
    fn put_board(&mut self, registry: &DeviceRegistry, board: &str, has_new_spec: bool) {
        let has_devices = self.boards.get(board).is_some_and(|devices| !devices.is_empty());
        if !has_devices {
            self.boards.remove(board);
            // No device was removed, so the board's devices are merely unknown. Leave its topics
            // alone.
            if !has_new_spec {
                return;
            }
        }

        // The devices of this server's own board are known without the cluster.
        let replaces_config = has_new_spec && (self.is_complete || registry.is_local(board));
        let topic = discovery::topic(&self.ids, board);
        let lacks_config = !self.configs.contains_key(&topic) && has_devices;
        if lacks_config || replaces_config {
            let devices = self.boards.get(board).cloned().unwrap_or_default();
            self.put_config(&topic, board, &devices);
        }

        let available = if !has_devices {
            ""
        } else if registry.is_online(board) {
            ONLINE
        } else {
            OFFLINE
        };
        self.put(self.ids.topics.board(board), available);
    }

    fn remove_device(&mut self, name: &DeviceName) {
        // Remove the availability last, because `remove_unknown` uses it to recognize this
        // cluster's boards.
        for part in
            [TopicPart::State, TopicPart::Level, TopicPart::Attributes, TopicPart::Availability]
        {
            self.put(self.ids.topics.device(name, part), "");
        }

        self.ids.remove_device(name);
        if !self.boards.contains_key(&name.board) {
            self.ids.remove_board(&name.board);
        }
    }

    /// Queues a message, unless the broker already retains this payload. An empty payload deletes
    /// the retained message.
    fn put(&mut self, topic: String, text: &str) {
        let is_changed = if text.is_empty() {
            self.retained.remove(&topic).is_some()
        } else {
            let new = digest(text.as_bytes());
            let previous = self.retained.insert(topic.clone(), new);
            previous != Some(new)
        };

        if is_changed && topic.len() <= TOPIC_BYTES_MAX {
            self.messages.push(Message { topic, payload: text.to_owned() });
        }
    }
}

fn digest(text: &[u8]) -> u64 {
    let mut hasher = DefaultHasher::new();
    text.hash(&mut hasher);
    hasher.finish()
}

/// Returns the full names of a board's devices.
fn device_names<T>(board: &str, devices: &BTreeMap<String, T>) -> impl Iterator<Item = DeviceName> {
    devices.keys().map(move |name| DeviceName::new(board, name))
}

/// Returns the offline boards whose lists may lack some devices.
fn unlisted_boards(registry: &DeviceRegistry) -> BTreeSet<&str> {
    let inferred = registry.boards().filter(|(_, list)| list.is_some_and(|list| list.is_inferred));
    inferred.map(|(board, _)| board).filter(|board| !registry.is_online(board)).collect()
}

/// Returns a device's state, or `None` if it was removed.
///
/// A removal deletes the device's settings in Home Assistant, so it must be certain. If this
/// server's board cannot run its devices, the registry has none of them, but the board's list still
/// does. Such devices count as offline.
fn device_state(registry: &DeviceRegistry, name: &DeviceName) -> Option<DeviceState> {
    if let Some(state) = registry.state(name) {
        return Some(state);
    }

    let (_, list) = registry.boards().find(|(board, _)| *board == name.board)?;
    let listed = list?.devices.get(&name.name)?;

    let reason = format!("{} does not serve it", name.board);
    Some(DeviceState { reason, health: Health::Offline, ..DeviceState::from_listed(listed) })
}

/// Returns true if an output has rules that `auto` can return it to. Paused rules count, so that
/// pausing does not delete an entity. Wires that only send commands, such as toggles, do not count.
fn has_rules(state: &DeviceState) -> bool {
    let is_rule = |(part, value): (KeyPart, &String)| match part {
        KeyPart::Wire(_) => Automation::parse(&part, value).is_ok_and(|wire| !wire.is_button()),
        _ => true,
    };
    state.kind == DeviceKind::Output && state.automation_keys().any(is_rule)
}

/// Returns the payload of a device's state topic. A dimmed output is `on`.
fn state_payload(state: &DeviceState) -> &str {
    if state.kind == DeviceKind::Output
        && let Some(level) = state.level()
    {
        return if level.is_on() { "on" } else { "off" };
    }

    &state.state
}

/// Returns a dimmable output's level in percent. For other devices the payload is empty.
fn level_payload(state: &DeviceState) -> String {
    if !EntitySpec::from_state(state).dims {
        return String::new();
    }

    match state.level() {
        Some(level) => (f64::from(level.as_millionths()) / MILLIONTHS_PER_PERCENT).to_string(),
        None => UNKNOWN.to_owned(),
    }
}

/// Returns the JSON for the topic `attributes`. Its fields have the same names as in `DeviceState`
/// and `Control`.
fn attributes_payload(state: &DeviceState) -> String {
    let mut fields = Map::new();
    for (name, text) in [("reason", &state.reason), ("since", &state.since), ("by", &state.by)] {
        if !text.is_empty() {
            fields.insert(name.to_owned(), json!(text));
        }
    }
    if let Some(wanted) = &state.wanted {
        fields.insert("wanted".to_owned(), json!(wanted));
    }

    if let Some(control) = &state.control {
        fields.insert("decided_by".to_owned(), json!(control.decided_by));

        if let Some(PriorityRow { until_time, until, then, .. }) = control.row(control.decided_by) {
            let end = if until_time.is_empty() { until } else { until_time };
            if !end.is_empty() {
                fields.insert("until".to_owned(), json!(end));
            }
            if !then.is_empty() {
                fields.insert("then".to_owned(), json!(then));
            }
        }
    }

    Value::Object(fields).to_string()
}

#[cfg(test)]
mod tests;
