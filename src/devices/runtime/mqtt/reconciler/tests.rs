//! Tests the reconciler against a simulated broker and Home Assistant. Each test changes a device
//! registry, delivers the resulting messages, and checks the retained topics and the entities. The
//! second argument of `reconcile` says whether the registry was read with a quorum.

use std::slice;

use solder_base::types::Revision;
use solder_device_logic::controller::Changes;
use solder_device_logic::{BoardList, KeyPart, ListedDevice, Report};

use super::*;

/// Simulates the broker's retained messages, and the entities that Home Assistant creates from
/// the configs.
#[derive(Default)]
struct Broker {
    retained: BTreeMap<String, String>,
    /// The entities by identifier.
    entities: BTreeMap<String, ShownEntity>,
}

#[derive(Clone)]
struct ShownEntity {
    platform: String,
    name: String,
}

impl Broker {
    fn receive(&mut self, messages: &[Message]) {
        for Message { topic, payload } in messages {
            if payload.is_empty() {
                self.retained.remove(topic);
            } else {
                self.retained.insert(topic.clone(), payload.clone());
            }

            if let Some(path) = topic.strip_prefix("homeassistant/device/") {
                self.apply_config(path.trim_end_matches("/config"), payload);
            }
        }
    }

    fn apply_config(&mut self, board_id: &str, payload: &str) {
        let prefix = format!("{board_id}-");
        if payload.is_empty() {
            self.entities.retain(|id, _| !id.starts_with(&prefix));
            return;
        }

        let config: Value = serde_json::from_str(payload).expect("JSON");
        for (key, component) in config["components"].as_object().expect("components") {
            let Some(id) = component["unique_id"].as_str() else {
                // A stub removes its entity.
                self.entities.remove(&format!("{prefix}{key}"));
                continue;
            };

            let field = |name: &str| component[name].as_str().unwrap_or_default().to_owned();
            let entity = ShownEntity { platform: field("platform"), name: field("name") };
            if let Some(known) = self.entities.get(id) {
                assert_eq!(known.platform, entity.platform, "an entity cannot change its platform");
            }
            self.entities.insert(id.to_owned(), entity);
        }
    }

    fn text(&self, topic: &str) -> &str {
        self.retained.get(topic).map_or("", |text| text)
    }

    fn names(&self) -> Vec<&str> {
        self.entities.values().map(|entity| entity.name.as_str()).collect()
    }
}

/// Returns a new reconciler that has read the broker's retained messages.
fn connect(broker: &Broker) -> Reconciler {
    let mut reconciler = Reconciler::new(Topics::new("solder"));
    for (topic, text) in &broker.retained {
        reconciler.record_retained(topic, text.as_bytes());
    }
    reconciler
}

/// Sets a board's devices. Each is given as name, kind and state: `lamp output 40%`. An
/// underscore in the name stands for a space.
fn set_devices(registry: &mut DeviceRegistry, board: &str, devices: &[&str]) {
    let mut list = BTreeMap::new();
    for (index, description) in devices.iter().enumerate() {
        let words: Vec<_> = description.splitn(3, ' ').collect();
        let [name, kind, state] = words[..] else { panic!("{description}") };
        let device = DeviceName::new(board, &name.replace('_', " "));

        let report = device_report(index, kind, state);
        let json = serde_json::to_vec(&report).expect("a report");
        registry.apply_key(&device, Revision(5), KeyPart::Info, Some(&json));
        list.insert(device.name, report.device);
    }

    registry.apply_list(board, Some(BoardList { devices: list, ..BoardList::default() }));
}

fn device_report(line: usize, kind: &str, state: &str) -> Report {
    let mut device = ListedDevice {
        line: format!("line{line}"),
        direction: kind.to_owned(),
        dims: state.contains('%'),
        ..ListedDevice::default()
    };
    if kind == "sensor" {
        device.direction = "input".to_owned();
        device.kind = "sensor".to_owned();
        device.unit = "°C".to_owned();
    }

    let error = if state == UNKNOWN { "it is broken".to_owned() } else { String::new() };
    Report { state: state.to_owned(), device, error, ..Report::default() }
}

/// Deletes the reports of these devices, as happens when their board goes offline.
fn expire_reports(registry: &mut DeviceRegistry, board: &str, devices: &[&str]) {
    for name in devices {
        registry.apply_key(&DeviceName::new(board, name), Revision(6), KeyPart::Info, None);
    }
}

/// Returns the retained messages of a board with one output, without the output's availability.
fn ownerless_messages(board: &str, board_id: &str, device: &str, key: &str) -> [Message; 3] {
    let config_topic = format!("homeassistant/device/solder-{board_id}/config");
    let state_topic = format!("solder/{board}/{device}");
    let availability_topic = format!("solder/{board}/availability");
    let config = json!({
        "availability": [{"topic": "solder/bridge"}, {"topic": availability_topic}],
        "components": {
            key: {
                "platform": "switch",
                "name": device,
                "state_topic": state_topic,
                "unique_id": format!("solder-{board_id}-{key}"),
            },
        },
    });

    [
        Message { topic: config_topic, payload: config.to_string() },
        Message { topic: state_topic, payload: "on".into() },
        Message { topic: availability_topic, payload: "online".into() },
    ]
}

/// Returns the messages for the latest changes of the registry.
fn follow(reconciler: &mut Reconciler, registry: &mut DeviceRegistry) -> Vec<Message> {
    let changed = registry.take_changed();
    reconciler.update(registry, &changed)
}

#[test]
fn publishes_states_and_a_config_that_refers_to_them() {
    let mut registry = DeviceRegistry::new(None);
    let mut broker = Broker::default();
    set_devices(
        &mut registry,
        "kitchen",
        &["lamp output 40%", "bell_push input off", "outside sensor -1.5"],
    );

    broker.receive(&connect(&broker).reconcile(&registry, true));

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
fn sends_only_messages_that_differ() {
    let mut registry = DeviceRegistry::new(None);
    let mut broker = Broker::default();
    set_devices(&mut registry, "kitchen", &["lamp output on", "fan output off"]);
    let mut first = connect(&broker);
    broker.receive(&first.reconcile(&registry, true));
    assert_eq!(connect(&broker).reconcile(&registry, true), []);

    registry.take_changed();
    set_devices(&mut registry, "kitchen", &["lamp output off", "fan output off"]);
    let message = Message { topic: "solder/kitchen/lamp".into(), payload: "off".into() };
    assert_eq!(follow(&mut first, &mut registry), slice::from_ref(&message));
    assert_eq!(connect(&broker).reconcile(&registry, true), [message]);

    // The broker has lost everything.
    first.clear_retained();
    let mut empty = Broker::default();
    empty.receive(&first.reconcile(&registry, true));
    assert_eq!(empty.retained.len(), broker.retained.len());
}

/// A board that is cut off cannot tell whether it knows all devices of other boards.
#[test]
fn a_board_that_is_cut_off_announces_its_own_devices() {
    let own = |names: &[&str]| {
        let report = Report::parse(br#"{"state":"off","direction":"output","line":"line"}"#)
            .expect("a report");
        let mut registry = DeviceRegistry::new(Some("kitchen"));
        registry.set_local_reports(Changes::complete(
            names.iter().map(|name| ((*name).to_owned(), report.clone())).collect(),
        ));
        registry.set_cut_off(true);
        registry
    };

    let mut broker = Broker::default();
    broker.receive(&connect(&broker).reconcile(&own(&["lamp"]), false));
    assert_eq!(broker.names(), ["lamp"]);

    broker.receive(&connect(&broker).reconcile(&own(&["lamp", "fan"]), false));
    assert_eq!(broker.names(), ["fan", "lamp"]);
}

#[test]
fn a_removed_device_leaves_nothing_and_its_board_stays_online() {
    let mut registry = DeviceRegistry::new(None);
    let mut broker = Broker::default();
    set_devices(&mut registry, "kitchen", &["lamp output 40%", "fan output off"]);
    let mut reconciler = connect(&broker);
    broker.receive(&reconciler.reconcile(&registry, true));
    registry.take_changed();

    set_devices(&mut registry, "kitchen", &["fan output off"]);
    broker.receive(&follow(&mut reconciler, &mut registry));
    assert_eq!(broker.names(), ["fan"]);
    assert_eq!(broker.text("solder/kitchen/availability"), "online");
    assert!(!broker.retained.keys().any(|topic| topic.contains("lamp")), "{:?}", broker.retained);

    set_devices(&mut registry, "kitchen", &[]);
    broker.receive(&follow(&mut reconciler, &mut registry));
    assert!(broker.names().is_empty() && broker.retained.is_empty(), "{:?}", broker.retained);
}

#[test]
fn labels_rename_entities_and_keep_their_identifiers() {
    let mut registry = DeviceRegistry::new(None);
    let mut broker = Broker::default();
    set_devices(&mut registry, "kitchen", &["lamp output 40%"]);
    let mut reconciler = connect(&broker);
    broker.receive(&reconciler.reconcile(&registry, true));
    let ids: Vec<String> = broker.entities.keys().cloned().collect();
    registry.take_changed();

    let label: &[u8] = b"Ceiling light";
    for (label, names) in
        [(Some(label), ["Ceiling light", "Ceiling light level"]), (None, ["lamp", "lamp level"])]
    {
        registry.apply_key(&DeviceName::new("kitchen", "lamp"), Revision(9), KeyPart::Label, label);
        broker.receive(&follow(&mut reconciler, &mut registry));

        assert_eq!(broker.names(), names);
        assert!(broker.entities.keys().eq(&ids), "they are the same entities");
    }
}

/// A broker sends only the last config to a client that reconnects.
#[test]
fn repeats_removals_that_home_assistant_has_missed() {
    let mut registry = DeviceRegistry::new(None);
    let mut broker = Broker::default();
    set_devices(
        &mut registry,
        "kitchen",
        &["lamp output on", "fan output off", "outside sensor 20"],
    );
    let mut reconciler = connect(&broker);
    broker.receive(&reconciler.reconcile(&registry, true));
    registry.take_changed();

    // This copy receives nothing while two devices are removed.
    let mut offline = Broker { entities: broker.entities.clone(), ..Broker::default() };
    for devices in [&["fan output off", "outside sensor 20"][..], &["fan output off"]] {
        set_devices(&mut registry, "kitchen", devices);
        broker.receive(&follow(&mut reconciler, &mut registry));
    }
    assert!(!broker.text("homeassistant/device/solder-kitchen/config").contains("lamp"));

    offline.receive(&reconciler.repeat_removals());
    assert_eq!(offline.names(), ["fan"]);
    assert!(!offline.text("homeassistant/device/solder-kitchen/config").contains("lamp"));

    // The lamp comes back.
    set_devices(&mut registry, "kitchen", &["lamp output on", "fan output on"]);
    broker.receive(&follow(&mut reconciler, &mut registry));
    broker.receive(&reconciler.repeat_removals());
    assert_eq!(broker.names(), ["fan", "lamp"]);
}

#[test]
fn a_board_that_takes_over_corrects_stale_topics() {
    let mut registry = DeviceRegistry::new(None);
    let mut broker = Broker::default();
    set_devices(&mut registry, "kitchen", &["lamp output on", "button input off"]);
    set_devices(&mut registry, "hall", &["lamp output on"]);
    set_devices(&mut registry, "attic", &["lamp output on"]);
    broker.receive(&connect(&broker).reconcile(&registry, true));

    // The publisher dies. Then the hall goes offline, the attic is renamed, and the button
    // becomes an output.
    let mut registry = DeviceRegistry::new(None);
    set_devices(&mut registry, "kitchen", &["light output on", "button output off"]);
    set_devices(&mut registry, "hall", &["lamp output on"]);
    expire_reports(&mut registry, "hall", &["lamp"]);
    set_devices(&mut registry, "roof", &["lamp output on"]);

    let before = broker.retained.clone();
    let mut next = connect(&broker);
    // Without a quorum, nothing may be removed.
    broker.receive(&next.reconcile(&registry, false));
    assert!(before.keys().all(|topic| broker.retained.contains_key(topic)));

    broker.receive(&next.reconcile(&registry, true));
    assert_eq!(broker.names(), ["lamp", "button", "light", "lamp"]);
    assert_eq!(broker.entities["solder-kitchen-button"].platform, "switch");
    assert_eq!(broker.text("solder/hall/availability"), "offline");
    let old = |topic: &&String| topic.contains("attic") || topic.contains("kitchen/lamp");
    assert_eq!(broker.retained.keys().find(old), None);
}

#[test]
fn keeps_the_entities_of_a_board_whose_cluster_or_devices_are_unknown() {
    let mut broker = Broker::default();
    broker.receive(&ownerless_messages("Лампы", "_____", "Насос", "_____"));
    broker.receive(&ownerless_messages("shed", "shed", "pump", "pump"));

    let mut registry = DeviceRegistry::new(None);
    set_devices(&mut registry, "Лампы", &["Насос output on", "Лампа output on"]);
    broker.receive(&connect(&broker).reconcile(&registry, true));
    assert_eq!(broker.entities["solder-_____-_____"].name, "Насос", "it keeps its identifier");
    assert_eq!(broker.names().len(), 3);
    assert_eq!(
        broker.text("solder/shed/availability"),
        "online",
        "the board may belong to another cluster"
    );

    // Now the board belongs to this cluster, and is offline.
    registry.apply_list("shed", BoardList::parse(br#"{"lines":[{"user":"solder fan"}]}"#));
    broker.receive(&connect(&broker).reconcile(&registry, true));
    assert_eq!(broker.text("solder/shed/availability"), "offline");
    assert!(broker.names().contains(&"pump"), "{:?}", broker.names());
}

#[test]
fn a_failed_device_has_no_state() {
    let mut registry = DeviceRegistry::new(None);
    let mut broker = Broker::default();
    set_devices(&mut registry, "kitchen", &["outside sensor 21.5", "lamp output on"]);
    let mut reconciler = connect(&broker);
    broker.receive(&reconciler.reconcile(&registry, true));
    registry.take_changed();

    set_devices(&mut registry, "kitchen", &["outside sensor unknown", "lamp output on"]);
    let messages = follow(&mut reconciler, &mut registry);
    broker.receive(&messages);

    assert_eq!(
        messages[0].topic, "solder/kitchen/outside/availability",
        "it comes before the state"
    );
    assert_eq!(broker.text("solder/kitchen/outside"), "unknown");
    assert_eq!(broker.text("solder/kitchen/outside/availability"), "offline");
    assert_eq!(broker.text("solder/kitchen/outside/attributes"), r#"{"reason":"it is broken"}"#);
    assert_eq!(broker.text("solder/kitchen/lamp/availability"), "online");
    assert!(!messages.iter().any(|message| message.topic.contains("config")), "it stays a sensor");
}
