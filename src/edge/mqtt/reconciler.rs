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
//! A *config* is a board's Home Assistant discovery message. It lists the board's *components*
//! (entities), each with its *platform*, such as `switch`. An `EntitySpec` holds the properties of
//! a device that appear in the config.
//!
//! Removing a device also deletes its settings in Home Assistant. So a device is removed only if
//! the registry is complete (it was read with a quorum), and never from an offline board that runs
//! version 0.1, whose devices may not all be known.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use serde_json::{Map, Value, json};
use solder_control::device::{
    BoardList, ChangeSet, DeviceKind, DeviceName, DeviceRegistry, DeviceState, Health,
    ListedDevice, UNKNOWN,
};

use super::discovery::{self, EntitySpec, RetainedConfig};
use super::identifiers::Identifiers;
use super::topics::{Topic, TopicPart, Topics};

pub(super) const ONLINE: &str = "online";
pub(super) const OFFLINE: &str = "offline";

/// The maximum number of retained messages to track, enough for 100 boards with 40 devices each.
/// Untracked messages are sent again, and are never removed.
const TOPICS_MAX: usize = 20_000;

/// The maximum number of removed components to remember per board. Each takes about 40 bytes.
const REMOVED_MAX: usize = 32;

/// MQTT has two bytes for the length of a topic.
const TOPIC_BYTES_MAX: usize = 65_535;

/// A message to publish. An empty payload deletes the topic's retained message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Message {
    pub(super) topic: String,
    pub(super) payload: String,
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
        let known =
            self.boards.iter().flat_map(|(board, devices)| devices_of(board, devices.keys()));
        let listed =
            registry.boards().flat_map(|(board, list)| devices_of(board, listed(list).keys()));
        let devices = known.chain(listed).chain(registry.devices().map(|(name, _)| name)).collect();
        let boards = registry
            .boards()
            .map(|(board, _)| board.to_owned())
            .chain(self.boards.keys().cloned())
            .collect();
        // Clearing the entity specs makes `update` compare every config with the retained config.
        self.boards.clear();
        let mut messages = self.update(registry, &ChangeSet { devices, boards });
        if is_complete {
            self.remove_unknown(registry);
            messages.append(&mut self.messages);
        }
        messages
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
        let known =
            changed.boards.iter().filter_map(|board| Some((board, self.boards.get(board)?)));
        let known = known.flat_map(|(board, devices)| devices_of(board, devices.keys()));
        let names: BTreeSet<DeviceName> = known.chain(changed.devices.iter().cloned()).collect();
        let unlisted_boards = offline_v0_1(registry);
        let mut removed = Vec::new();
        // Each affected board, and whether a spec was added, changed or removed, so that its config
        // may differ.
        let mut boards: BTreeMap<String, bool> =
            changed.boards.iter().map(|board| (board.clone(), false)).collect();
        for name in names {
            let has_new_spec = boards.entry(name.board.clone()).or_default();
            let devices = self.boards.entry(name.board.clone()).or_default();
            let is_known = devices.contains_key(&name.name);
            match state(registry, &name) {
                // The board's device list may be incomplete, so do not announce new devices for it.
                _ if unlisted_boards.contains(&*name.board) && !is_known => {}
                Some(state) => {
                    let spec = EntitySpec::from_state(&state);
                    *has_new_spec |= devices.get(&name.name) != Some(&spec);
                    devices.insert(name.name.clone(), spec);
                    self.put_device(&name, &state);
                }
                None if self.is_complete && !unlisted_boards.contains(&*name.board) => {
                    devices.remove(&name.name);
                    *has_new_spec = true;
                    removed.push(name);
                }
                None => {}
            }
        }
        self.assign_identifiers();
        for (board, has_new_spec) in boards {
            self.put_board(registry, &board, has_new_spec);
        }
        removed.iter().for_each(|name| self.remove_device(name));
        std::mem::take(&mut self.messages)
    }

    fn assign_identifiers(&mut self) {
        let devices = self.boards.iter().flat_map(|(board, devices)| {
            devices.iter().map(|(name, spec)| spec.entities(&DeviceName::new(board, name)))
        });
        self.ids.assign(&devices.flatten().collect::<Vec<_>>());
    }

    /// Queues a message, unless the broker already retains this payload.
    fn put(&mut self, topic: String, text: &str) {
        let new = (!text.is_empty()).then(|| digest(text.as_bytes()));
        let known = match new {
            Some(new) => self.retained.insert(topic.clone(), new),
            None => self.retained.remove(&topic),
        };
        if known != new && topic.len() <= TOPIC_BYTES_MAX {
            self.messages.push(Message { topic, payload: text.to_owned() });
        }
    }

    /// Publishes a device's attributes, level (in percent, only if it is dimmable), state and
    /// availability.
    fn put_device(&mut self, name: &DeviceName, state: &DeviceState) {
        let is_available = state.health == Health::Healthy;
        let available = if is_available { ONLINE } else { OFFLINE };
        let level = (state.kind == DeviceKind::Output).then(|| state.level()).flatten();
        // Dimmed lamps are on.
        let text = level.map_or(&*state.state, |level| if level.is_on() { "on" } else { "off" });
        let percent = level.map(|level| (f64::from(level.as_millionths()) / 10_000.0).to_string());
        let dims = EntitySpec::from_state(state).dims;
        let percent = if dims { percent.unwrap_or(UNKNOWN.to_owned()) } else { String::new() };
        let mut parts = [
            (TopicPart::Attributes, attributes(state)),
            (TopicPart::Level, percent),
            (TopicPart::State, text.to_owned()),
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
        let devices = self.boards.get(board).cloned().unwrap_or_default();
        if devices.is_empty() {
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
        let is_announced = self.configs.contains_key(&topic);
        if (!is_announced && !devices.is_empty()) || replaces_config {
            self.put_config(&topic, board, &devices);
        }
        let available = match devices.is_empty() {
            true => "",
            false if registry.is_online(board) => ONLINE,
            false => OFFLINE,
        };
        self.put(self.ids.topics.board(board), available);
    }

    /// Publishes a board's config, or deletes it if the board has no devices. Remembers the
    /// components that the config no longer has, for `repeat_removals`.
    fn put_config(&mut self, topic: &str, board: &str, devices: &BTreeMap<String, EntitySpec>) {
        if devices.is_empty() {
            self.configs.remove(topic);
            return self.put(topic.to_owned(), "");
        }
        let components = discovery::components(&self.ids, board, devices);
        let platforms = discovery::platforms(&components);
        let known =
            self.configs.get(topic).map(|known| known.components.clone()).unwrap_or_default();
        // The components of the retained config that were removed, or that now have another
        // platform.
        let changed: BTreeMap<String, String> = known
            .into_iter()
            .filter(|(key, platform)| platforms.get(key) != Some(platform))
            .collect();
        let removed = self.removed.entry(board.to_owned()).or_default();
        removed.retain(|key, _| !platforms.contains_key(key));
        for (key, platform) in changed.iter().filter(|(key, _)| !platforms.contains_key(*key)) {
            if removed.len() >= REMOVED_MAX {
                removed.pop_first();
            }
            removed.insert(key.clone(), platform.clone());
        }
        self.send_config(board, &components, &changed);
        let config = RetainedConfig { board: board.to_owned(), components: platforms };
        self.configs.insert(topic.to_owned(), config);
    }

    /// Publishes a board's config. If components were removed, a config with their stubs goes first
    /// (see `discovery`).
    fn send_config(
        &mut self,
        board: &str,
        components: &Map<String, Value>,
        removed: &BTreeMap<String, String>,
    ) {
        let (topic, area) =
            (discovery::topic(&self.ids, board), self.boards.get(board).and_then(discovery::area));
        if !removed.is_empty() {
            let stubs = removed
                .iter()
                .map(|(key, platform)| (key.clone(), json!({ "platform": platform })));
            let with_stubs = components.clone().into_iter().chain(stubs).collect();
            self.put(
                topic.clone(),
                &discovery::config(&self.ids, board, area.as_deref(), &with_stubs),
            );
        }
        self.put(topic, &discovery::config(&self.ids, board, area.as_deref(), components));
    }

    /// Repeats the removal of the components that were removed while this server was publishing.
    /// Home Assistant may have missed them before it reconnected.
    pub(super) fn repeat_removals(&mut self) -> Vec<Message> {
        for (board, removed) in
            self.removed.clone().into_iter().filter(|(_, removed)| !removed.is_empty())
        {
            let Some(devices) = self.boards.get(&board) else { continue };
            let components = discovery::components(&self.ids, &board, devices);
            self.send_config(&board, &components, &removed);
        }
        std::mem::take(&mut self.messages)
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

    /// Removes the retained messages of boards and devices that no longer exist.
    ///
    /// It touches only boards that certainly belong to this cluster. Configs are deleted first and
    /// the availability of devices last, so that the board is still recognized after an
    /// interruption. Offline boards that run version 0.1 keep their topics, and are marked as
    /// offline.
    fn remove_unknown(&mut self, registry: &DeviceRegistry) {
        let unlisted_boards = offline_v0_1(registry);
        let parse = |topic: &String| Some((topic.clone(), self.ids.topics.parse(topic)?));
        let retained_topics: Vec<(String, Topic)> =
            self.retained.keys().filter_map(parse).collect();
        // Version 0.1 does not publish the availability of a device, and all its clusters share one
        // prefix. So a board without such a topic may belong to another cluster.
        let ours = retained_topics.iter().filter_map(|(_, topic)| match topic {
            Topic::Device(name, TopicPart::Availability) => Some(&name.board),
            _ => None,
        });
        let ours: BTreeSet<&String> = ours.collect();
        let may_remove = |board: &String| {
            !unlisted_boards.contains(&**board)
                && (ours.contains(board) || self.boards.contains_key(board))
        };
        let is_obsolete = |(topic, RetainedConfig { board, .. }): &(&String, &RetainedConfig)| {
            let is_current =
                self.boards.contains_key(board) && **topic == discovery::topic(&self.ids, board);
            !is_current && may_remove(board)
        };
        let old_configs =
            Vec::from_iter(self.configs.iter().filter(is_obsolete).map(|(topic, _)| topic.clone()));
        let is_known = |topic: &Topic| match topic {
            Topic::Board(board) => self.boards.contains_key(board),
            Topic::Device(name, part) => {
                let spec = self.boards.get(&name.board).and_then(|devices| devices.get(&name.name));
                spec.is_some_and(|spec| *part != TopicPart::Level || spec.dims)
            }
        };
        let is_stale = |topic: &Topic| {
            let (Topic::Board(board) | Topic::Device(DeviceName { board, .. }, _)) = topic;
            may_remove(board) && !is_known(topic)
        };
        let mut old: Vec<_> = retained_topics.iter().filter(|(_, topic)| is_stale(topic)).collect();
        old.sort_by_key(|(_, topic)| matches!(topic, Topic::Device(_, TopicPart::Availability)));
        for topic in old_configs.iter().chain(old.into_iter().map(|(topic, _)| topic)) {
            self.configs.remove(topic);
            self.put(topic.clone(), "");
        }
        for board in unlisted_boards {
            if self.retained.contains_key(&self.ids.topics.board(board)) {
                self.put(self.ids.topics.board(board), OFFLINE);
            }
        }
    }
}

fn digest(text: &[u8]) -> u64 {
    let mut hasher = DefaultHasher::new();
    text.hash(&mut hasher);
    hasher.finish()
}

fn devices_of<'a>(
    board: &'a str,
    names: impl Iterator<Item = &'a String> + 'a,
) -> impl Iterator<Item = DeviceName> + 'a {
    names.map(move |name| DeviceName::new(board, name))
}

fn listed(list: Option<&BoardList>) -> &BTreeMap<String, ListedDevice> {
    static EMPTY: BTreeMap<String, ListedDevice> = BTreeMap::new();
    list.and_then(|list| list.devices.as_ref()).unwrap_or(&EMPTY)
}

/// Returns the offline boards that run version 0.1. Those boards do not list their devices, so a
/// server that has not seen their reports may know only some devices.
fn offline_v0_1(registry: &DeviceRegistry) -> BTreeSet<&str> {
    let is_offline_v0_1 = |board: &str, list: Option<&BoardList>| {
        list.is_some_and(|list| list.devices.is_none()) && !registry.is_online(board)
    };
    registry
        .boards()
        .filter(|(board, list)| is_offline_v0_1(board, *list))
        .map(|(board, _)| board)
        .collect()
}

/// Returns a device's state, or `None` if it was removed.
///
/// A removal deletes the device's settings in Home Assistant, so it must be certain. If this
/// server's board cannot run its devices, the registry has none of them, but the board's list still
/// does. Such devices count as failed.
fn state(registry: &DeviceRegistry, name: &DeviceName) -> Option<DeviceState> {
    registry.state(name).or_else(|| {
        let (_, list) = registry.boards().find(|(board, _)| *board == name.board)?;
        let listed = listed(list).get(&name.name)?;
        let reason = format!("{} does not serve it", name.board);
        Some(DeviceState { reason, health: Health::Failed, ..DeviceState::from_listed(listed) })
    })
}

/// Returns the JSON for the topic `attributes`. Its fields have the same names as in `DeviceState`.
fn attributes(state: &DeviceState) -> String {
    let texts = [("reason", &state.reason), ("since", &state.since), ("by", &state.by)];
    let texts = texts.into_iter().filter(|(_, text)| !text.is_empty());
    let mut fields: Map<String, Value> =
        texts.map(|(name, text)| (name.to_owned(), json!(text))).collect();
    fields.extend(state.wanted.as_ref().map(|wanted| ("wanted".to_owned(), json!(wanted))));
    Value::Object(fields).to_string()
}

#[cfg(test)]
mod tests {
    use solder_base::types::Revision;
    use solder_control::device::{KeyPart, ListedLine, Report};

    use super::*;

    /// Simulates the broker's retained messages, and the entities that Home Assistant creates from
    /// the configs.
    #[derive(Default)]
    struct Broker {
        retained: BTreeMap<String, String>,
        /// The platform and name of each entity, by identifier.
        entities: BTreeMap<String, (String, String)>,
    }

    impl Broker {
        fn take(&mut self, messages: &[Message]) {
            for Message { topic, payload } in messages {
                if payload.is_empty() {
                    self.retained.remove(topic);
                } else {
                    drop(self.retained.insert(topic.clone(), payload.clone()))
                }
                let Some(board) = topic.strip_prefix("homeassistant/device/") else { continue };
                let prefix = format!("{}-", board.trim_end_matches("/config"));
                if payload.is_empty() {
                    self.entities.retain(|id, _| !id.starts_with(&prefix));
                    continue;
                }
                let config: Value = serde_json::from_str(payload).expect("JSON");
                for (key, component) in config["components"].as_object().expect("components") {
                    let field =
                        |name: &str| component[name].as_str().unwrap_or_default().to_owned();
                    match component["unique_id"].as_str() {
                        Some(id) => {
                            let known = self
                                .entities
                                .insert(id.to_owned(), (field("platform"), field("name")));
                            let platform = known.map_or(field("platform"), |known| known.0);
                            assert_eq!(
                                platform,
                                field("platform"),
                                "Home Assistant changes no platform"
                            );
                        }
                        None => drop(self.entities.remove(&format!("{prefix}{key}"))),
                    }
                }
            }
        }

        fn text(&self, topic: &str) -> &str {
            self.retained.get(topic).map_or("", |text| text)
        }

        fn names(&self) -> Vec<&str> {
            self.entities.values().map(|(_, name)| &**name).collect()
        }
    }

    fn publication(broker: &Broker) -> Reconciler {
        let mut publication = Reconciler::new(Topics::new("solder"));
        broker
            .retained
            .iter()
            .for_each(|(topic, text)| publication.record_retained(topic, text.as_bytes()));
        publication
    }

    /// Adds a board. Each device is given as name, kind and state: `lamp output 40%`.
    fn board(registry: &mut DeviceRegistry, board: &str, devices: &[&str]) {
        let mut list = BTreeMap::new();
        for (at, device) in devices.iter().enumerate() {
            let [name, kind, state] = device.splitn(3, ' ').collect::<Vec<_>>()[..] else {
                panic!("{device}")
            };
            let name = name.replace('_', " ");
            let direction = if kind == "sensor" { "input" } else { kind }.to_owned();
            let (kind, dims) =
                (kind.replace("input", "").replace("output", ""), state.contains('%'));
            let (line, unit) =
                (format!("line{at}"), if kind.is_empty() { "" } else { "°C" }.to_owned());
            let listed =
                ListedDevice { line, direction, kind, dims, unit, ..ListedDevice::default() };
            let error = if state == UNKNOWN { "it is broken".to_owned() } else { String::new() };
            let report = Report {
                state: state.to_owned(),
                device: listed.clone(),
                error,
                ..Report::default()
            };
            let report = serde_json::to_vec(&report).expect("a report");
            registry.apply_key(
                &DeviceName::new(board, &name),
                Revision(5),
                KeyPart::Info,
                Some(&report),
            );
            list.insert(name, listed);
        }
        registry.apply_list(board, Some(BoardList { devices: Some(list), ..BoardList::default() }));
    }

    fn lose(registry: &mut DeviceRegistry, board: &str, devices: &[&str]) {
        for name in devices {
            registry.apply_key(&DeviceName::new(board, name), Revision(6), KeyPart::Info, None);
        }
    }

    /// Returns the messages for the latest changes of the registry.
    fn follow(publication: &mut Reconciler, registry: &mut DeviceRegistry) -> Vec<Message> {
        let changed = registry.take_changed();
        publication.update(registry, &changed)
    }

    #[test]
    fn states_in_the_words_of_the_config() {
        let (mut registry, mut broker) = (DeviceRegistry::new(None), Broker::default());
        board(
            &mut registry,
            "kitchen",
            &["lamp output 40%", "bell_push input off", "outside sensor -1.5"],
        );
        broker.take(&publication(&broker).reconcile(&registry, true));
        for (topic, text) in [
            ("solder/kitchen/availability", "online"),
            ("solder/kitchen/lamp", "on"),
            ("solder/kitchen/lamp/level", "40"),
            ("solder/kitchen/lamp/availability", "online"),
            ("solder/kitchen/lamp/attributes", "{}"),
            ("solder/kitchen/bell push", "off"),
            ("solder/kitchen/bell push/level", ""),
            ("solder/kitchen/outside", "-1.5"),
        ] {
            assert_eq!(broker.text(topic), text, "{topic}");
        }
        let config: Value =
            serde_json::from_str(broker.text("homeassistant/device/solder-kitchen/config"))
                .expect("JSON");
        let component = |key: &str, field: &str| {
            config["components"][key][field].as_str().unwrap_or_default().to_owned()
        };
        for (key, field, text) in [
            ("lamp", "platform", "switch"),
            ("lamp", "unique_id", "solder-kitchen-lamp"),
            ("lamp", "command_topic", "solder/kitchen/lamp/set"),
            ("lamp-level", "platform", "number"),
            ("lamp-level", "state_topic", "solder/kitchen/lamp/level"),
            ("lamp-level", "command_topic", "solder/kitchen/lamp/set"),
            ("bell_push", "platform", "binary_sensor"),
            ("bell_push", "state_topic", "solder/kitchen/bell push"),
            ("outside", "platform", "sensor"),
            ("outside", "unit_of_measurement", "°C"),
        ] {
            assert_eq!(component(key, field), text, "{key} {field}");
        }
    }

    #[test]
    fn only_what_differs_is_sent() {
        let (mut registry, mut broker) = (DeviceRegistry::new(None), Broker::default());
        board(&mut registry, "kitchen", &["lamp output on", "fan output off"]);
        let mut first = publication(&broker);
        broker.take(&first.reconcile(&registry, true));
        assert_eq!(publication(&broker).reconcile(&registry, true), []);
        registry.take_changed();
        board(&mut registry, "kitchen", &["lamp output off", "fan output off"]);
        let message = Message { topic: "solder/kitchen/lamp".into(), payload: "off".into() };
        assert_eq!(follow(&mut first, &mut registry), std::slice::from_ref(&message));
        assert_eq!(publication(&broker).reconcile(&registry, true), [message]);
        // The broker has lost everything.
        first.clear_retained();
        let mut empty = Broker::default();
        empty.take(&first.reconcile(&registry, true));
        assert!(empty.retained.len() == broker.retained.len());
    }

    /// A board that is cut off cannot tell whether it knows all devices of other boards.
    #[test]
    fn a_board_that_is_cut_off_announces_its_own_devices() {
        let own = |names: &[&str]| {
            let report = Report::parse(br#"{"state":"off","direction":"output","line":"line"}"#)
                .expect("a report");
            let mut registry = DeviceRegistry::new(Some("kitchen"));
            registry.set_local_reports(
                names.iter().map(|name| ((*name).to_owned(), report.clone())).collect(),
            );
            registry.set_cut_off(true);
            registry
        };
        let mut broker = Broker::default();
        broker.take(&publication(&broker).reconcile(&own(&["lamp"]), false));
        assert_eq!(broker.names(), ["lamp"]);
        broker.take(&publication(&broker).reconcile(&own(&["lamp", "fan"]), false));
        assert_eq!(broker.names(), ["fan", "lamp"]);
    }

    #[test]
    fn a_removed_device_leaves_nothing_and_its_board_stays_online() {
        let (mut registry, mut broker) = (DeviceRegistry::new(None), Broker::default());
        board(&mut registry, "kitchen", &["lamp output 40%", "fan output off"]);
        let mut publication = publication(&broker);
        broker.take(&publication.reconcile(&registry, true));
        registry.take_changed();
        board(&mut registry, "kitchen", &["fan output off"]);
        broker.take(&follow(&mut publication, &mut registry));
        assert_eq!(broker.names(), ["fan"]);
        assert_eq!(broker.text("solder/kitchen/availability"), "online");
        assert!(
            !broker.retained.keys().any(|topic| topic.contains("lamp")),
            "{:?}",
            broker.retained
        );
        board(&mut registry, "kitchen", &[]);
        broker.take(&follow(&mut publication, &mut registry));
        assert!(broker.names().is_empty() && broker.retained.is_empty(), "{:?}", broker.retained);
    }

    #[test]
    fn home_assistant_shows_the_names_that_people_give() {
        let (mut registry, mut broker) = (DeviceRegistry::new(None), Broker::default());
        board(&mut registry, "kitchen", &["lamp output 40%"]);
        let mut publication = publication(&broker);
        broker.take(&publication.reconcile(&registry, true));
        let ids: Vec<String> = broker.entities.keys().cloned().collect();
        registry.take_changed();
        let label: &[u8] = b"Ceiling light";
        for (label, names) in [
            (Some(label), ["Ceiling light", "Ceiling light level"]),
            (None, ["lamp", "lamp level"]),
        ] {
            registry.apply_key(
                &DeviceName::new("kitchen", "lamp"),
                Revision(9),
                KeyPart::Label,
                label,
            );
            broker.take(&follow(&mut publication, &mut registry));
            assert_eq!(broker.names(), names);
            assert!(broker.entities.keys().eq(&ids), "they are the same entities");
        }
    }

    /// A broker sends only the last config to a client that reconnects.
    #[test]
    fn home_assistant_forgets_what_was_removed_while_it_was_off() {
        let (mut registry, mut broker) = (DeviceRegistry::new(None), Broker::default());
        board(&mut registry, "kitchen", &["lamp output on", "fan output off", "outside sensor 20"]);
        let mut publication = publication(&broker);
        broker.take(&publication.reconcile(&registry, true));
        registry.take_changed();
        let mut off = Broker { entities: broker.entities.clone(), ..Broker::default() };
        for devices in [&["fan output off", "outside sensor 20"][..], &["fan output off"]] {
            board(&mut registry, "kitchen", devices);
            broker.take(&follow(&mut publication, &mut registry));
        }
        assert!(!broker.text("homeassistant/device/solder-kitchen/config").contains("lamp"));
        off.take(&publication.repeat_removals());
        assert_eq!(off.names(), ["fan"]);
        assert!(!off.text("homeassistant/device/solder-kitchen/config").contains("lamp"));
        // The lamp comes back.
        board(&mut registry, "kitchen", &["lamp output on", "fan output on"]);
        broker.take(&follow(&mut publication, &mut registry));
        broker.take(&publication.repeat_removals());
        assert_eq!(broker.names(), ["fan", "lamp"]);
    }

    #[test]
    fn a_board_that_takes_over_corrects_what_has_changed_since() {
        let (mut registry, mut broker) = (DeviceRegistry::new(None), Broker::default());
        board(&mut registry, "kitchen", &["lamp output on", "button input off"]);
        board(&mut registry, "hall", &["lamp output on"]);
        board(&mut registry, "attic", &["lamp output on"]);
        broker.take(&publication(&broker).reconcile(&registry, true));
        // The publisher dies. Then the hall goes offline, the attic is renamed, and the button
        // becomes an output.
        let mut registry = DeviceRegistry::new(None);
        board(&mut registry, "kitchen", &["light output on", "button output off"]);
        board(&mut registry, "hall", &["lamp output on"]);
        lose(&mut registry, "hall", &["lamp"]);
        board(&mut registry, "roof", &["lamp output on"]);
        let before = broker.retained.clone();
        let mut next = publication(&broker);
        // Without a quorum, nothing may be removed.
        broker.take(&next.reconcile(&registry, false));
        assert!(before.keys().all(|topic| broker.retained.contains_key(topic)));
        broker.take(&next.reconcile(&registry, true));
        assert_eq!(broker.names(), ["lamp", "button", "light", "lamp"]);
        assert_eq!(broker.entities["solder-kitchen-button"].0, "switch");
        assert_eq!(broker.text("solder/hall/availability"), "offline");
        let old = |topic: &&String| topic.contains("attic") || topic.contains("kitchen/lamp");
        assert_eq!(broker.retained.keys().find(old), None);
    }

    /// Clusters of version 0.1 share one prefix, and their boards do not list their devices.
    #[test]
    fn what_released_builds_have_published() {
        let mut broker = Broker::default();
        for (board, device) in [("Лампы", "Насос"), ("shed", "pump")] {
            let id = if board == "shed" { "shed" } else { "_____" };
            let text = json!({
                "availability": [{"topic": "solder/bridge"}, {"topic": format!("solder/{board}/availability")}],
                "components": {if device == "pump" { "pump" } else { "_____" }:
                    {"platform": "switch", "name": device, "state_topic": format!("solder/{board}/{device}"),
                     "unique_id": format!("solder-{id}-{}", if device == "pump" { "pump" } else { "_____" })}},
            });
            let topic = format!("homeassistant/device/solder-{id}/config");
            broker.take(&[
                Message { topic, payload: text.to_string() },
                Message { topic: format!("solder/{board}/{device}"), payload: "on".into() },
                Message { topic: format!("solder/{board}/availability"), payload: "online".into() },
            ]);
        }
        let mut registry = DeviceRegistry::new(None);
        board(&mut registry, "Лампы", &["Насос output on", "Лампа output on"]);
        broker.take(&publication(&broker).reconcile(&registry, true));
        assert_eq!(broker.entities["solder-_____-_____"].1, "Насос", "it keeps its identifier");
        assert_eq!(broker.names().len(), 3);
        assert_eq!(
            broker.text("solder/shed/availability"),
            "online",
            "it may be of another cluster"
        );
        // Now the board belongs to this cluster, and is offline.
        let line = |user: &str| ListedLine { consumer: user.into(), ..ListedLine::default() };
        let lines = vec![line("solder fan"), line("")];
        registry.apply_list("shed", Some(BoardList { lines, ..BoardList::default() }));
        broker.take(&publication(&broker).reconcile(&registry, true));
        assert_eq!(broker.text("solder/shed/availability"), "offline");
        assert!(broker.names().contains(&"pump"), "{:?}", broker.names());
    }

    #[test]
    fn a_failed_device_has_no_state() {
        let (mut registry, mut broker) = (DeviceRegistry::new(None), Broker::default());
        board(&mut registry, "kitchen", &["outside sensor 21.5", "lamp output on"]);
        let mut publication = publication(&broker);
        broker.take(&publication.reconcile(&registry, true));
        registry.take_changed();
        board(&mut registry, "kitchen", &["outside sensor unknown", "lamp output on"]);
        let messages = follow(&mut publication, &mut registry);
        broker.take(&messages);
        assert_eq!(
            messages[0].topic, "solder/kitchen/outside/availability",
            "it comes before the state"
        );
        assert_eq!(broker.text("solder/kitchen/outside"), "unknown");
        assert_eq!(broker.text("solder/kitchen/outside/availability"), "offline");
        assert_eq!(
            broker.text("solder/kitchen/outside/attributes"),
            r#"{"reason":"it is broken"}"#
        );
        assert_eq!(broker.text("solder/kitchen/lamp/availability"), "online");
        assert!(
            !messages.iter().any(|message| message.topic.contains("config")),
            "it stays a sensor"
        );
    }
}
