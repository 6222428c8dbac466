//! Derives the states of the devices from the retained messages of an MQTT broker, as a client
//! would. The random device test compares them with what the other interfaces show.
//!
//! | Topic | Content |
//! |---|---|
//! | `solder/bridge` | `online` while a board is publishing |
//! | `solder/BOARD/NAME` | A device's state. Below it are `attributes`, and a dimmer's `level` |
//! | `solder/BOARD/availability`, `solder/BOARD/NAME/availability` | `online` while it works |
//! | `homeassistant/...` | JSON that announces a board's devices to Home Assistant |

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use serde_json::Value;

use super::model::BOARDS;
use super::view::{FAILED, OFFLINE, States, fields, text};

/// Payloads by topic.
pub(super) type Retained = BTreeMap<String, String>;

/// Returns the state of each device, and an extra entry for each message that should not exist.
pub(super) fn parse_states(retained: &Retained) -> io::Result<States> {
    let mut states = States::new();
    let mut announced = BTreeSet::new();
    for state_topic in announced_state_topics(retained)? {
        if !retained.contains_key(&state_topic) {
            states.insert(format!("the topic {state_topic}"), "announced, but empty".to_owned());
        }
        // A dimmer's slider has the topic `DEVICE/level`. Count that as the device itself.
        announced.insert(state_topic.trim_end_matches("/level").to_owned());
    }

    for (topic, payload) in retained {
        let levels: Vec<&str> = topic.split('/').collect();
        // Each topic is a device's state, a known companion of a board or device, or a leftover.
        match levels[..] {
            ["solder", "bridge" | "cluster"] | ["homeassistant", ..] => {}
            ["solder", board, "availability"] if is_cluster_member(board) => {}
            ["solder", board, name] if name != "availability" => {
                let mut state = device_state(retained, board, name);
                if !announced.contains(topic) {
                    state += ", but not announced to Home Assistant";
                }
                states.insert(format!("{board}/{name}"), state);
            }
            ["solder", board, name, "availability" | "attributes" | "level"]
                if retained.contains_key(&format!("solder/{board}/{name}")) => {}
            _ => {
                states.insert(format!("the topic {topic}"), payload.clone());
            }
        }
    }
    Ok(states)
}

fn is_cluster_member(name: &str) -> bool {
    (0..BOARDS).any(|board| name == format!("m{board}"))
}

/// Returns the state topic of each component in the configs for Home Assistant.
fn announced_state_topics(retained: &Retained) -> io::Result<Vec<String>> {
    let mut topics = Vec::new();
    for (_, config) in retained.iter().filter(|(topic, _)| topic.starts_with("homeassistant/")) {
        let config: Value = serde_json::from_str(config)?;
        for (_, component) in fields(&config["components"]) {
            // A component that has only its platform tells Home Assistant to remove it.
            if fields(component).count() > 1 {
                topics.push(text(&component["state_topic"]).to_owned());
            }
        }
    }
    Ok(topics)
}

/// Combines a device's topics into its state, as an MQTT client would.
fn device_state(retained: &Retained, board: &str, name: &str) -> String {
    let get = |path: &str| retained.get(&format!("solder/{path}")).map(String::as_str);
    let is_online = |path: &str| get(path) == Some("online");
    if !is_online("bridge") || !is_online(&format!("{board}/availability")) {
        return OFFLINE.to_owned();
    }
    if !is_online(&format!("{board}/{name}/availability")) {
        return FAILED.to_owned();
    }

    // Only a dimmer has a level.
    let state = get(&format!("{board}/{name}")).unwrap();
    match (state, get(&format!("{board}/{name}/level"))) {
        (_, None) | ("off", Some("0")) | ("on", Some("100")) => state.to_owned(),
        ("on", Some(level)) => format!("{level}%"),
        (_, Some(level)) => format!("{state} with the level {level}"),
    }
}
