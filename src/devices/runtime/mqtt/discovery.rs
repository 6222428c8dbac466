//! Builds and parses Home Assistant's MQTT discovery configs. Each board has one, as retained JSON
//! at a topic such as `homeassistant/device/solder-kitchen/config`.
//!
//! Home Assistant removes a component only if a config lists it with just its platform. So a
//! removal takes two configs: one with that stub, and one without it. Both are sent again when Home
//! Assistant reconnects, because it may have missed them.
//!
//! A *component* describes one *entity*, which is one control or reading in Home Assistant. Its
//! *platform* is its type, such as `switch` or `sensor`.
//!
//! A `class` other than `light` and `fan` keeps the platform, so Home Assistant keeps the entity
//! and its ID. Every sensor has a state class, which gives it long-term statistics.

use std::collections::BTreeMap;

use serde_json::{Map, Value, json};
use solder_device_logic::{DeviceKind, DeviceName, DeviceState, Label, NumberRange};

use super::classes;
use super::identifiers::{Entity, EntityRole, Identifiers};
use super::topics::{Topic, TopicPart, Topics};

/// The topic filter for all device configs, including those of other programs.
pub(super) const CONFIG_FILTER: &str = "homeassistant/device/+/config";

/// The template that turns the payload `unknown` into Home Assistant's missing value.
const STATE_TEMPLATE: &str = "{{ None if value == 'unknown' else value }}";

/// A light's brightness has no missing value, but Home Assistant ignores an empty level. The
/// payload is empty when the device is removed.
const ROUNDED_LEVEL_TEMPLATE: &str =
    "{{ '' if value in ['unknown', ''] else value | float | round | int }}";

/// The template that turns a level into a command such as `40%`.
const LEVEL_COMMAND_TEMPLATE: &str = "{{ value }}%";

/// Home Assistant rejects a number with a smaller step.
const STEP_MIN: f64 = 0.001;

/// The properties of a device that appear in the discovery config. They change only with its
/// settings, its label or its rules.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct EntitySpec {
    kind: DeviceKind,
    /// The device is an output that can be dimmed.
    pub(super) dims: bool,
    /// The output is only pulsed, like a push button.
    is_momentary: bool,
    /// The output has rules, and its board accepts the command `auto`.
    pub(super) has_auto_button: bool,
    /// The device is a virtual number that users set. A number with `max-age` is a plain sensor.
    set_point: Option<NumberRange>,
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
    /// Leaves `has_auto_button` false. The caller sets it, because it depends on the rules.
    pub(super) fn from_state(state: &DeviceState) -> EntitySpec {
        let Label { name, room, .. } = state.label.clone().unwrap_or_default();
        let kind = state.kind;
        let set_point = state.number.filter(NumberRange::is_set_point);

        let class = match kind {
            DeviceKind::Sensor => {
                classes::sensor_class(&state.class, &state.unit, &state.line, state.counter)
            }
            _ if state.momentary => None,
            _ => classes::classes(kind).into_iter().find(|class| *class == state.class),
        };
        let is_measured = kind == DeviceKind::Sensor && set_point.is_none();
        let state_class = is_measured.then(|| classes::state_class(class, state.counter));

        EntitySpec {
            kind,
            dims: state.dims && kind == DeviceKind::Output && !state.momentary,
            is_momentary: state.momentary,
            has_auto_button: false,
            set_point,
            unit: state.unit.clone(),
            name,
            room,
            class: class.map(str::to_owned),
            state_class,
        }
    }

    fn platform(&self) -> &'static str {
        match self.kind {
            DeviceKind::Output if self.is_momentary => "button",
            DeviceKind::Output if self.class.as_deref() == Some("light") => "light",
            DeviceKind::Output if self.class.as_deref() == Some("fan") => "fan",
            DeviceKind::Output => "switch",
            DeviceKind::Input => "binary_sensor",
            DeviceKind::Sensor if self.set_point.is_some() => "number",
            DeviceKind::Sensor => "sensor",
        }
    }

    /// Returns the device's entities with their platforms.
    pub(super) fn entities(&self, device: &DeviceName) -> Vec<(Entity, &'static str)> {
        let main = Entity { device: device.clone(), role: EntityRole::Main };
        let mut entities = vec![(main, self.platform())];

        if self.dims {
            let slider = Entity { device: device.clone(), role: EntityRole::Slider };
            entities.push((slider, "number"));
        }
        if self.has_auto_button {
            let button = Entity { device: device.clone(), role: EntityRole::AutoButton };
            entities.push((button, "button"));
        }
        entities
    }
}

/// Returns a board's identifier. It includes the topic prefix, so it is unique across clusters.
fn identifier(topics: &Topics, board: &str) -> String {
    // The prefix `solder-1a2b` becomes `solder_1a2b`. Otherwise its board `kitchen` would collide
    // with a board `1a2b-kitchen` under the prefix `solder`.
    format!("{}-{board}", topics.prefix().replace('-', "_"))
}

/// Returns the topic of a board's config.
pub(super) fn topic(ids: &Identifiers, board: &str) -> String {
    format!("homeassistant/device/{}/config", identifier(&ids.topics, &ids.board(board)))
}

/// Returns the components of a board by their keys.
pub(super) fn components(
    ids: &Identifiers,
    board: &str,
    devices: &BTreeMap<String, EntitySpec>,
) -> Map<String, Value> {
    let board_id = identifier(&ids.topics, &ids.board(board));

    let mut components = Map::new();
    for (name, spec) in devices {
        for (entity, platform) in spec.entities(&DeviceName::new(board, name)) {
            let key = ids.entity(&entity);
            let mut component = component(&ids.topics, &entity, spec);
            component["platform"] = json!(platform);
            component["unique_id"] = json!(format!("{board_id}-{key}"));
            components.insert(key, component);
        }
    }
    components
}

/// Builds one component: the fields that all platforms share, overridden by the platform-specific
/// fields.
fn component(topics: &Topics, entity: &Entity, spec: &EntitySpec) -> Value {
    let device = &entity.device;
    let name = if spec.name.is_empty() { &device.name } else { &spec.name };

    let specific = match entity.role {
        EntityRole::Main => platform_fields(topics, device, spec),
        EntityRole::Slider => slider_fields(topics, device, name),
        EntityRole::AutoButton => auto_button_fields(topics, device, name),
    };
    let mut fields = into_map(shared_fields(topics, device, name));
    fields.extend(into_map(specific));
    if entity.role != EntityRole::Main {
        return Value::Object(fields);
    }

    // A class that has already selected the platform, such as `light`, is not repeated.
    if let Some(class) = &spec.class
        && class != spec.platform()
    {
        fields.insert("device_class".to_owned(), json!(class));
    }
    if let Some(state_class) = spec.state_class {
        fields.insert("state_class".to_owned(), json!(state_class));
    }

    // A button has no state.
    if spec.is_momentary {
        fields.retain(|key, _| key != "state_topic");
    }

    Value::Object(fields)
}

fn into_map(fields: Value) -> Map<String, Value> {
    let Value::Object(fields) = fields else { unreachable!("fields are built as JSON objects") };
    fields
}

fn shared_fields(topics: &Topics, device: &DeviceName, name: &str) -> Value {
    json!({
        "name": name,
        "state_topic": topics.device(device, TopicPart::State),
        // A component's list replaces the board's list, so it must repeat the board's entries.
        "availability": [
            {"topic": topics.bridge()},
            {"topic": topics.board(&device.board)},
            {"topic": topics.device(device, TopicPart::Availability)},
        ],
        "availability_mode": "all",
        "json_attributes_topic": topics.device(device, TopicPart::Attributes),
        // When the device is removed, its topics become empty, which is not valid JSON.
        "json_attributes_template": "{{ value or '{}' }}",
    })
}

fn slider_fields(topics: &Topics, device: &DeviceName, name: &str) -> Value {
    json!({
        "name": format!("{name} level"),
        "state_topic": topics.device(device, TopicPart::Level),
        "value_template": STATE_TEMPLATE,
        "min": 0,
        "max": 100,
        "unit_of_measurement": "%",
        "command_topic": topics.device(device, TopicPart::Set),
        "command_template": LEVEL_COMMAND_TEMPLATE,
    })
}

fn auto_button_fields(topics: &Topics, device: &DeviceName, name: &str) -> Value {
    json!({
        "name": format!("{name} Auto"),
        "command_topic": topics.device(device, TopicPart::Set),
        "payload_press": "auto",
        // Home Assistant ignores this field of a button. `entity_of_component` needs it to
        // distinguish the button from the device's main entity.
        "state_topic": topics.device(device, TopicPart::Attributes),
    })
}

/// Returns the platform-specific fields of a device's main entity.
fn platform_fields(topics: &Topics, device: &DeviceName, spec: &EntitySpec) -> Value {
    match spec.kind {
        DeviceKind::Output if spec.is_momentary => json!({
            "command_topic": topics.device(device, TopicPart::Set),
            "payload_press": "pulse",
        }),
        DeviceKind::Output if spec.platform() == "switch" => json!({
            "command_topic": topics.device(device, TopicPart::Set),
            "value_template": STATE_TEMPLATE,
            "payload_on": "on",
            "payload_off": "off",
            "state_on": "on",
            "state_off": "off",
        }),
        DeviceKind::Output => light_or_fan_fields(topics, device, spec),
        DeviceKind::Input => json!({
            "payload_on": "on",
            "payload_off": "off",
            "value_template": STATE_TEMPLATE,
        }),
        DeviceKind::Sensor => sensor_or_number_fields(topics, device, spec),
    }
}

fn sensor_or_number_fields(topics: &Topics, device: &DeviceName, spec: &EntitySpec) -> Value {
    let mut fields = json!({"value_template": STATE_TEMPLATE});
    if !spec.unit.is_empty() {
        fields["unit_of_measurement"] = json!(spec.unit);
    }

    if let Some(range) = spec.set_point {
        fields["command_topic"] = json!(topics.device(device, TopicPart::Set));
        fields["min"] = json!(range.min);
        fields["max"] = json!(range.max);
        fields["step"] = json!(range.step.0.max(STEP_MIN));
    }
    fields
}

fn light_or_fan_fields(topics: &Topics, device: &DeviceName, spec: &EntitySpec) -> Value {
    let command_topic = topics.device(device, TopicPart::Set);
    let mut fields = json!({
        "command_topic": command_topic,
        "payload_on": "on",
        "payload_off": "off",
        "state_value_template": STATE_TEMPLATE,
    });
    if !spec.dims {
        return fields;
    }

    // Lights and fans have the same fields for their level, under different names.
    let is_light = spec.platform() == "light";
    let level = if is_light { "brightness" } else { "percentage" };
    fields[format!("{level}_state_topic")] = json!(topics.device(device, TopicPart::Level));
    fields[format!("{level}_value_template")] = json!(ROUNDED_LEVEL_TEMPLATE);
    fields[format!("{level}_command_topic")] = json!(command_topic);
    fields[format!("{level}_command_template")] = json!(LEVEL_COMMAND_TEMPLATE);

    if is_light {
        fields["brightness_scale"] = json!(100);
        fields["on_command_type"] = json!("brightness");
    }
    fields
}

/// Returns the room that has the most devices. Home Assistant accepts only one area for a whole
/// board.
pub(super) fn area(devices: &BTreeMap<String, EntitySpec>) -> Option<String> {
    let rooms = devices.values().map(|spec| &spec.room).filter(|room| !room.is_empty());
    let device_count = |room: &str| devices.values().filter(|spec| spec.room == room).count();

    rooms.max_by_key(|room| device_count(room)).cloned()
}

/// Returns a board's config as JSON.
pub(super) fn config(
    ids: &Identifiers,
    board: &str,
    area: Option<&str>,
    components: &Map<String, Value>,
) -> String {
    let topics = &ids.topics;
    let version = env!("CARGO_PKG_VERSION");

    let mut config = json!({
        "device": {
            "identifiers": [identifier(topics, &ids.board(board))],
            "name": board,
            "manufacturer": "Solder",
            "sw_version": version,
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

/// Returns the platforms of components, by their keys.
pub(super) fn platforms(components: &Map<String, Value>) -> BTreeMap<String, String> {
    let mut platforms = BTreeMap::new();
    for (key, component) in components {
        let platform = component["platform"].as_str().unwrap_or_default();
        platforms.insert(key.clone(), platform.to_owned());
    }
    platforms
}

/// Parses a retained config, and records its identifiers in `ids`. Returns `None` if another
/// program or cluster published it.
pub(super) fn parse_config(
    ids: &mut Identifiers,
    topic: &str,
    text: &[u8],
) -> Option<RetainedConfig> {
    let id = topic.strip_prefix("homeassistant/device/")?.strip_suffix("/config")?;
    let board_id = id.strip_prefix(&identifier(&ids.topics, ""))?;
    let config: Value = serde_json::from_slice(text).ok()?;

    let board = board_of_config(&ids.topics, &config)?;
    ids.adopt_board(&board, board_id);

    let components = config["components"].as_object()?;
    let platforms = platforms(components);

    // The keys are only valid together with the board's identifier, which another board may have.
    if ids.board(&board) == board_id {
        for (key, component) in components {
            if let Some(entity) = entity_of_component(&ids.topics, component)
                && entity.device.board == board
            {
                ids.adopt_entity(&entity, key, &platforms[key]);
            }
        }
    }

    Some(RetainedConfig { board, components: platforms })
}

/// Returns the name of a config's board. It comes from the board's availability topic, because the
/// identifier may differ from the name.
fn board_of_config(topics: &Topics, config: &Value) -> Option<String> {
    for entry in config["availability"].as_array()? {
        if let Some(topic) = entry["topic"].as_str()
            && let Some(Topic::Board(board)) = topics.parse(topic)
        {
            return Some(board);
        }
    }
    None
}

/// Returns the entity that a component's topic names.
fn entity_of_component(topics: &Topics, component: &Value) -> Option<Entity> {
    // The button of a momentary output has only a command topic.
    let topic = component["state_topic"].as_str().or(component["command_topic"].as_str())?;
    let Topic::Device(device, part) = topics.parse(topic)? else { return None };

    let role = match part {
        TopicPart::State | TopicPart::Set => EntityRole::Main,
        TopicPart::Level => EntityRole::Slider,
        TopicPart::Attributes => EntityRole::AutoButton,
        TopicPart::Availability => return None,
    };
    Some(Entity { device, role })
}
