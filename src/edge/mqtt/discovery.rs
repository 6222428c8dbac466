//! Builds and parses Home Assistant's MQTT discovery configs. Each board has one, as retained JSON at a topic such as
//! `homeassistant/device/solder-kitchen/config`.
//!
//! Home Assistant removes a component only if a config lists it with just its platform. So a removal takes two configs:
//! one with that stub, and one without it. Both are sent again when Home Assistant reconnects, because it may have
//! missed them.

use std::collections::BTreeMap;

use serde_json::{Map, Value, json};
use solder_control::device::{DeviceName, Kind, Label, State};

use super::{
    classes,
    identifiers::{Entity, Identifiers},
    topics::{Part, Topic, Topics},
};

/// The topic filter for all device configs, including those of other programs.
pub(super) const CONFIGS: &str = "homeassistant/device/+/config";

/// The properties of a device that appear in the discovery config. They change only with its settings or its label.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Shape {
    kind: Kind,
    pub(super) dims: bool,
    is_momentary: bool,
    unit: String,
    /// The display name. If empty, the device's name is used.
    name: String,
    room: String,
    class: Option<String>,
    state_class: Option<&'static str>,
}

/// A summary of a config that the broker retains.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Announced {
    pub(super) board: String,
    /// The platform of each component, by the component's key.
    pub(super) components: BTreeMap<String, String>,
}

impl Shape {
    pub(super) fn of(state: &State) -> Shape {
        let Label { name, room, .. } = state.label.clone().unwrap_or_default();
        let dims = state.dims && state.kind == Kind::Output && !state.momentary;
        let (class, state_class) = match state.kind {
            Kind::Sensor => {
                let (class, state_class) =
                    classes::of_sensor(&state.class, &state.unit, &state.line, state.counter);
                (class, Some(state_class))
            }
            _ if state.momentary => (None, None),
            kind => (classes::classes(kind == Kind::Output, false).find(|class| *class == state.class), None),
        };
        let (unit, class) = (state.unit.clone(), class.map(str::to_owned));
        Shape { kind: state.kind, dims, is_momentary: state.momentary, unit, name, room, class, state_class }
    }

    fn platform(&self) -> &'static str {
        match self.kind {
            Kind::Output if self.is_momentary => "button",
            Kind::Output if self.class.as_deref() == Some("light") => "light",
            Kind::Output if self.class.as_deref() == Some("fan") => "fan",
            Kind::Output => "switch",
            Kind::Input => "binary_sensor",
            Kind::Sensor => "sensor",
        }
    }

    /// Returns the device's entities with their platforms. A dimmable device has a slider as a second entity.
    pub(super) fn entities(&self, device: &DeviceName) -> Vec<(Entity, &'static str)> {
        let entity = |is_slider| Entity { device: device.clone(), is_slider };
        let slider = self.dims.then(|| (entity(true), "number"));
        [(entity(false), self.platform())].into_iter().chain(slider).collect()
    }
}

/// Returns a board's identifier. It includes the topic prefix, so it is unique across clusters.
fn identifier(topics: &Topics, board: &str) -> String {
    // The prefix `solder-1a2b` becomes `solder_1a2b`. Otherwise its board `kitchen` would collide with a board
    // `1a2b-kitchen` under the prefix `solder`.
    format!("{}-{board}", topics.prefix().replace('-', "_"))
}

pub(super) fn topic(ids: &Identifiers, board: &str) -> String {
    format!("homeassistant/device/{}/config", identifier(&ids.topics, &ids.board(board)))
}

/// The components of a board by their keys.
pub(super) fn components(
    ids: &Identifiers,
    board: &str,
    devices: &BTreeMap<String, Shape>,
) -> Map<String, Value> {
    let id = identifier(&ids.topics, &ids.board(board));
    let of_device = |(name, shape): (&String, &Shape)| {
        let device = DeviceName::new(board, name);
        let component = |(entity, platform): (Entity, &str)| {
            let key = ids.entity(&entity);
            let mut component = component(&ids.topics, &entity, shape);
            component["platform"] = json!(platform);
            component["unique_id"] = json!(format!("{id}-{key}"));
            (key, component)
        };
        shape.entities(&device).into_iter().map(component).collect::<Vec<_>>()
    };
    devices.iter().flat_map(of_device).collect()
}

fn component(topics: &Topics, entity: &Entity, shape: &Shape) -> Value {
    let device = &entity.device;
    let name = if shape.name.is_empty() { &device.name } else { &shape.name };
    let of = |part| topics.device(device, part);
    let available = [topics.bridge(), topics.board(&device.board), of(Part::Availability)];
    let mut component = json!({
        "name": name,
        "state_topic": of(Part::State),
        // A component's list replaces the board's list, so it must repeat the board's entries.
        "availability": available.map(|topic| json!({"topic": topic})),
        "availability_mode": "all",
        "json_attributes_topic": of(Part::Attributes),
        // When the device is removed, its topics become empty, which is not valid JSON.
        "json_attributes_template": "{{ value or '{}' }}",
    });
    let known = "{{ None if value == 'unknown' else value }}";
    let more = match shape.kind {
        _ if entity.is_slider => json!({
            "name": format!("{name} level"),
            "state_topic": of(Part::Level), "value_template": known,
            "min": 0, "max": 100, "unit_of_measurement": "%",
            "command_topic": of(Part::Set), "command_template": "{{ value }}%",
        }),
        Kind::Output if shape.is_momentary => {
            json!({"command_topic": of(Part::Set), "payload_press": "pulse"})
        }
        Kind::Output if shape.platform() != "switch" => {
            let mut more = json!({"command_topic": of(Part::Set), "payload_on": "on", "payload_off": "off", "state_value_template": known});
            let level = if shape.platform() == "light" { "brightness" } else { "percentage" };
            if shape.dims {
                more[format!("{level}_state_topic")] = json!(of(Part::Level));
                more[format!("{level}_value_template")] =
                    json!("{{ None if value == 'unknown' else value | float | round | int }}");
                more[format!("{level}_command_topic")] = json!(of(Part::Set));
                more[format!("{level}_command_template")] = json!("{{ value }}%");
            }
            if shape.dims && level == "brightness" {
                (more["brightness_scale"], more["on_command_type"]) = (json!(100), json!("brightness"));
            }
            more
        }
        Kind::Output => json!({
            "command_topic": of(Part::Set), "value_template": known,
            "payload_on": "on", "payload_off": "off", "state_on": "on", "state_off": "off",
        }),
        Kind::Input => json!({"payload_on": "on", "payload_off": "off", "value_template": known}),
        Kind::Sensor if shape.unit.is_empty() => json!({"value_template": known}),
        Kind::Sensor => json!({"value_template": known, "unit_of_measurement": shape.unit}),
    };
    if let (Value::Object(component), Value::Object(more)) = (&mut component, more) {
        component.extend(more);
        let class = shape.class.as_deref().filter(|class| !entity.is_slider && *class != shape.platform());
        let classes = [("device_class", class), ("state_class", shape.state_class)];
        component
            .extend(classes.into_iter().filter_map(|(key, class)| Some((key.to_owned(), json!(class?)))));
        component.retain(|key, _| !(shape.is_momentary && key == "state_topic"));
    }
    component
}

/// Returns the room that has the most devices. Home Assistant accepts only one area for a whole board.
pub(super) fn area(devices: &BTreeMap<String, Shape>) -> Option<String> {
    let rooms = devices.values().map(|shape| &shape.room).filter(|room| !room.is_empty());
    rooms.clone().max_by_key(|room| rooms.clone().filter(|other| other == room).count()).cloned()
}

pub(super) fn config(
    ids: &Identifiers,
    board: &str,
    area: Option<&str>,
    components: &Map<String, Value>,
) -> String {
    let (topics, version) = (&ids.topics, env!("CARGO_PKG_VERSION"));
    let mut config = json!({
        "device": {
            "identifiers": [identifier(topics, &ids.board(board))],
            "name": board, "manufacturer": "Solder", "sw_version": version,
        },
        "origin": {"name": "Solder", "sw_version": version},
        "availability": [{"topic": topics.bridge()}, {"topic": topics.board(board)}],
        "availability_mode": "all",
        "components": components,
    });
    if let Some(area) = area {
        config["device"]["suggested_area"] = json!(area);
    }
    config.to_string()
}

/// The platforms of components, by their keys.
pub(super) fn platforms(components: &Map<String, Value>) -> BTreeMap<String, String> {
    let platform = |component: &Value| component["platform"].as_str().unwrap_or_default().to_owned();
    components.iter().map(|(key, component)| (key.clone(), platform(component))).collect()
}

/// Parses a retained config, and records its identifiers in `ids`. Returns `None` if another program or cluster
/// published it.
pub(super) fn read(ids: &mut Identifiers, topic: &str, text: &[u8]) -> Option<Announced> {
    let id = topic.strip_prefix("homeassistant/device/")?.strip_suffix("/config")?;
    let id = id.strip_prefix(&identifier(&ids.topics, ""))?;
    let config: Value = serde_json::from_slice(text).ok()?;
    let available = config["availability"].as_array()?.iter().filter_map(|entry| entry["topic"].as_str());
    let board = available.filter_map(|topic| ids.topics.read(topic)).find_map(|topic| match topic {
        Topic::Board(board) => Some(board),
        Topic::Device(..) => None,
    })?;
    ids.learn_board(&board, id);
    let components = config["components"].as_object()?;
    let platforms = platforms(components);
    for (key, component) in components {
        let state = component["state_topic"].as_str().or(component["command_topic"].as_str());
        let state = state.and_then(|topic| ids.topics.read(topic));
        if let Some(Topic::Device(device, part @ (Part::State | Part::Level | Part::Set))) = state
            && device.board == board
            && ids.board(&board) == id
        {
            ids.learn(&Entity { device, is_slider: part == Part::Level }, key, &platforms[key]);
        }
    }
    Some(Announced { board, components: platforms })
}
