//! Builds and parses Home Assistant's MQTT discovery configs. Each board has one, as retained JSON
//! at a topic such as `homeassistant/device/solder-kitchen/config`.
//!
//! Home Assistant removes a component only if a config lists it with just its platform. So a
//! removal takes two configs: one with that stub, and one without it. Both are sent again when Home
//! Assistant reconnects, because it may have missed them.
//!
//! A *component* describes one entity in the config. Its *platform* is its type, such as `switch`
//! or `sensor`.

use std::collections::BTreeMap;

use serde_json::{Map, Value, json};
use solder_control::device::{DeviceKind, DeviceName, DeviceState, Label};

use super::classes;
use super::identifiers::{Entity, Identifiers};
use super::topics::{Topic, TopicPart, Topics};

/// The topic filter for all device configs, including those of other programs.
pub(super) const CONFIG_FILTER: &str = "homeassistant/device/+/config";

/// The properties of a device that appear in the discovery config. They change only with its
/// settings or its label.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct EntitySpec {
    kind: DeviceKind,
    /// The device is an output that can be dimmed.
    pub(super) dims: bool,
    /// The output is only pulsed, like a push button.
    is_momentary: bool,
    unit: String,
    /// The display name. If empty, the device's name is used.
    name: String,
    room: String,
    class: Option<String>,
    state_class: Option<&'static str>,
}

/// A summary of a config that the broker retains.
pub(super) struct RetainedConfig {
    pub(super) board: String,
    /// The platform of each component, by the component's key.
    pub(super) components: BTreeMap<String, String>,
}

impl EntitySpec {
    pub(super) fn from_state(state: &DeviceState) -> EntitySpec {
        let Label { name, room, .. } = state.label.clone().unwrap_or_default();
        let (kind, is_momentary, is_output) =
            (state.kind, state.momentary, state.kind == DeviceKind::Output);
        let dims = state.dims && is_output && !is_momentary;
        let (class, state_class) = match kind {
            DeviceKind::Sensor => {
                let (class, state_class) =
                    classes::sensor_classes(&state.class, &state.unit, &state.line, state.counter);
                (class, Some(state_class))
            }
            _ if is_momentary => (None, None),
            _ => (classes::classes(kind).into_iter().find(|class| *class == state.class), None),
        };
        let (unit, class) = (state.unit.clone(), class.map(str::to_owned));
        EntitySpec { kind, dims, is_momentary, unit, name, room, class, state_class }
    }

    fn platform(&self) -> &'static str {
        match self.kind {
            DeviceKind::Output if self.is_momentary => "button",
            DeviceKind::Output if self.class.as_deref() == Some("light") => "light",
            DeviceKind::Output if self.class.as_deref() == Some("fan") => "fan",
            DeviceKind::Output => "switch",
            DeviceKind::Input => "binary_sensor",
            DeviceKind::Sensor => "sensor",
        }
    }

    /// Returns the device's entities with their platforms. A dimmable device has a slider as a
    /// second entity.
    pub(super) fn entities(&self, device: &DeviceName) -> Vec<(Entity, &'static str)> {
        let entity = |is_slider| Entity { device: device.clone(), is_slider };
        let slider = self.dims.then(|| (entity(true), "number"));
        [(entity(false), self.platform())].into_iter().chain(slider).collect()
    }
}

/// Returns a board's identifier. It includes the topic prefix, so it is unique across clusters.
fn identifier(topics: &Topics, board: &str) -> String {
    // The prefix `solder-1a2b` becomes `solder_1a2b`. Otherwise its board `kitchen` would collide
    // with a board `1a2b-kitchen` under the prefix `solder`.
    format!("{}-{board}", topics.prefix().replace('-', "_"))
}

pub(super) fn topic(ids: &Identifiers, board: &str) -> String {
    format!("homeassistant/device/{}/config", identifier(&ids.topics, &ids.board(board)))
}

/// The components of a board by their keys.
pub(super) fn components(
    ids: &Identifiers,
    board: &str,
    devices: &BTreeMap<String, EntitySpec>,
) -> Map<String, Value> {
    let id = identifier(&ids.topics, &ids.board(board));
    let device_components = |(name, spec): (&String, &EntitySpec)| {
        let device = DeviceName::new(board, name);
        let component = |(entity, platform): (Entity, &str)| {
            let key = ids.entity(&entity);
            let mut component = component(&ids.topics, &entity, spec);
            component["platform"] = json!(platform);
            component["unique_id"] = json!(format!("{id}-{key}"));
            (key, component)
        };
        spec.entities(&device).into_iter().map(component).collect::<Vec<_>>()
    };
    devices.iter().flat_map(device_components).collect()
}

/// Builds one component: the fields that all platforms share, overridden by the platform-specific
/// fields.
fn component(topics: &Topics, entity: &Entity, spec: &EntitySpec) -> Value {
    let device = &entity.device;
    let name = if spec.name.is_empty() { &device.name } else { &spec.name };
    let topic_of = |part| topics.device(device, part);
    let available =
        [topics.bridge(), topics.board(&device.board), topic_of(TopicPart::Availability)];
    let mut component = json!({
        "name": name,
        "state_topic": topic_of(TopicPart::State),
        // A component's list replaces the board's list, so it must repeat the board's entries.
        "availability": available.map(|topic| json!({"topic": topic})),
        "availability_mode": "all",
        "json_attributes_topic": topic_of(TopicPart::Attributes),
        // When the device is removed, its topics become empty, which is not valid JSON.
        "json_attributes_template": "{{ value or '{}' }}",
    });
    let state_template = "{{ None if value == 'unknown' else value }}";
    let extra = match spec.kind {
        _ if entity.is_slider => json!({
            "name": format!("{name} level"),
            "state_topic": topic_of(TopicPart::Level), "value_template": state_template,
            "min": 0, "max": 100, "unit_of_measurement": "%",
            "command_topic": topic_of(TopicPart::Set), "command_template": "{{ value }}%",
        }),
        DeviceKind::Output if spec.is_momentary => {
            json!({"command_topic": topic_of(TopicPart::Set), "payload_press": "pulse"})
        }
        // A light or a fan.
        DeviceKind::Output if spec.platform() != "switch" => {
            let mut extra = json!({"command_topic": topic_of(TopicPart::Set), "payload_on": "on", "payload_off": "off", "state_value_template": state_template});
            let level = if spec.platform() == "light" { "brightness" } else { "percentage" };
            if spec.dims {
                extra[format!("{level}_state_topic")] = json!(topic_of(TopicPart::Level));
                extra[format!("{level}_value_template")] =
                    json!("{{ None if value == 'unknown' else value | float | round | int }}");
                extra[format!("{level}_command_topic")] = json!(topic_of(TopicPart::Set));
                extra[format!("{level}_command_template")] = json!("{{ value }}%");
            }
            if spec.dims && level == "brightness" {
                (extra["brightness_scale"], extra["on_command_type"]) =
                    (json!(100), json!("brightness"));
            }
            extra
        }
        DeviceKind::Output => json!({
            "command_topic": topic_of(TopicPart::Set), "value_template": state_template,
            "payload_on": "on", "payload_off": "off", "state_on": "on", "state_off": "off",
        }),
        DeviceKind::Input => {
            json!({"payload_on": "on", "payload_off": "off", "value_template": state_template})
        }
        DeviceKind::Sensor if spec.unit.is_empty() => json!({"value_template": state_template}),
        DeviceKind::Sensor => {
            json!({"value_template": state_template, "unit_of_measurement": spec.unit})
        }
    };
    if let (Value::Object(component), Value::Object(extra)) = (&mut component, extra) {
        component.extend(extra);
        // A class that has already selected the platform, such as `light`, is not repeated as
        // `device_class`.
        let class =
            spec.class.as_deref().filter(|class| !entity.is_slider && *class != spec.platform());
        let classes = [("device_class", class), ("state_class", spec.state_class)];
        component.extend(
            classes.into_iter().filter_map(|(key, class)| Some((key.to_owned(), json!(class?)))),
        );
        // A button has no state.
        component.retain(|key, _| !(spec.is_momentary && key == "state_topic"));
    }
    component
}

/// Returns the room that has the most devices. Home Assistant accepts only one area for a whole
/// board.
pub(super) fn area(devices: &BTreeMap<String, EntitySpec>) -> Option<String> {
    let rooms = devices.values().map(|spec| &spec.room).filter(|room| !room.is_empty());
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
    let platform =
        |component: &Value| component["platform"].as_str().unwrap_or_default().to_owned();
    components.iter().map(|(key, component)| (key.clone(), platform(component))).collect()
}

/// Parses a retained config, and records its identifiers in `ids`. Returns `None` if another
/// program or cluster published it.
pub(super) fn parse_config(
    ids: &mut Identifiers,
    topic: &str,
    text: &[u8],
) -> Option<RetainedConfig> {
    let id = topic.strip_prefix("homeassistant/device/")?.strip_suffix("/config")?;
    let id = id.strip_prefix(&identifier(&ids.topics, ""))?;
    let config: Value = serde_json::from_slice(text).ok()?;
    // The identifier may differ from the board's name, so take the name from the board's
    // availability topic.
    let available =
        config["availability"].as_array()?.iter().filter_map(|entry| entry["topic"].as_str());
    let board =
        available.filter_map(|topic| ids.topics.parse(topic)).find_map(|topic| match topic {
            Topic::Board(board) => Some(board),
            Topic::Device(..) => None,
        })?;
    ids.adopt_board(&board, id);
    let components = config["components"].as_object()?;
    let platforms = platforms(components);
    for (key, component) in components {
        // A component's topic names its device. Adopt its key only if the device is on this board,
        // and the board has got this config's identifier.
        let state = component["state_topic"].as_str().or(component["command_topic"].as_str());
        let state = state.and_then(|topic| ids.topics.parse(topic));
        if let Some(Topic::Device(
            device,
            part @ (TopicPart::State | TopicPart::Level | TopicPart::Set),
        )) = state
            && device.board == board
            && ids.board(&board) == id
        {
            ids.adopt_entity(
                &Entity { device, is_slider: part == TopicPart::Level },
                key,
                &platforms[key],
            );
        }
    }
    Some(RetainedConfig { board, components: platforms })
}
