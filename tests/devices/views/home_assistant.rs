//! Reads the states of the devices from a real Home Assistant, which gets them through MQTT.
//!
//! The random device test compares this *view* with those of the other interfaces. That is
//! optional. The variable `HOME_ASSISTANT` names the script that controls Home Assistant and its
//! broker: `tests/clients/homeassistant/ha`.

use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4};
use std::process::Command;
use std::{env, fs, io};

use super::model::{BOARDS, DeviceId, Model};
use super::view::{FAILED, OFFLINE, Scope, States, View};

const SCRIPT_VARIABLE: &str = "HOME_ASSISTANT";

/// The broker that the script starts.
pub(super) const BROKER: SocketAddr = SocketAddr::V4(SocketAddrV4::new(Ipv4Addr::LOCALHOST, 18830));

pub(super) fn is_enabled() -> bool {
    env::var_os(SCRIPT_VARIABLE).is_some()
}

pub(super) fn restart_broker() {
    run_script(&["restart", "broker"]).unwrap();
}

pub(super) fn view(model: &Model) -> View {
    View::new("Home Assistant", Scope::Devices, read_states(model))
}

/// The script needs the user's environment, so it does not run through `Cli`.
fn run_script(args: &[&str]) -> io::Result<String> {
    let script = fs::canonicalize(env::var_os(SCRIPT_VARIABLE).unwrap())?;
    let output = Command::new(script).args(args).output()?;
    if output.status.success() {
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    } else {
        Err(io::Error::other(String::from_utf8_lossy(&output.stderr).into_owned()))
    }
}

/// Parses lines like `switch.m0_lamp1 on`.
fn read_states(model: &Model) -> io::Result<States> {
    let mut states = States::new();
    // The script lists the entities that contain "m", as the boards' names do.
    for line in run_script(&["states", "m"])?.lines() {
        let Some((entity, state)) = line.split_once(' ') else { continue };
        let Some((domain, device)) = parse_entity(entity) else { continue };

        let is_offline = device.board < BOARDS && !model.is_running(device.board);
        let state = match state {
            "unavailable" if is_offline => OFFLINE,
            "unavailable" => FAILED,
            state => state,
        };

        // A dimmer has a switch and a slider. Only the slider has the level.
        match (domain, device.name.strip_suffix("_level")) {
            ("number", Some(dimmer)) => {
                states.insert(DeviceId::new(device.board, dimmer).to_string(), dimmer_state(state));
            }
            ("switch", None) if device.name == "dimmer" => {}
            ("switch" | "binary_sensor" | "sensor", None) => {
                states.insert(device.to_string(), state.to_owned());
            }
            _ => {}
        }
    }
    Ok(states)
}

/// Splits `switch.m0_lamp1` into its domain and its device.
fn parse_entity(entity: &str) -> Option<(&str, DeviceId)> {
    let (domain, id) = entity.split_once(".m")?;
    let (board, name) = id.split_once('_')?;
    Some((domain, DeviceId::new(board.parse().ok()?, name)))
}

/// Converts the position of a slider into the state that Solder shows.
fn dimmer_state(percent: &str) -> String {
    match percent.parse::<f64>() {
        Ok(0.0) => "off".to_owned(),
        Ok(100.0) => "on".to_owned(),
        Ok(percent) => format!("{percent}%"),
        Err(_) => percent.to_owned(),
    }
}
