//! How keys turn into device states, and when the registry drops its entries.

use super::*;
use crate::controller::Changes;
use crate::{DeviceKind, ListedDevice};

fn lamp() -> DeviceName {
    DeviceName::new("kitchen", "lamp")
}

fn report(state: &str, set: u64) -> Vec<u8> {
    format!(r#"{{"state":"{state}","direction":"output","line":"GPIO17","set":{set}}}"#)
        .into_bytes()
}

fn list(devices: &[&str]) -> Option<BoardList> {
    let listed = ListedDevice {
        line: "GPIO17".into(),
        direction: "output".into(),
        ..ListedDevice::default()
    };
    let devices = devices.iter().map(|name| ((*name).to_owned(), listed.clone())).collect();
    Some(BoardList { devices, ..BoardList::default() })
}

/// Formats the health, the state and the pending command.
fn summary(registry: &DeviceRegistry, name: &DeviceName) -> String {
    let Some(state) = registry.state(name) else { return "none".into() };
    let waits = match state.wanted {
        Some(wanted) => format!(", {} waits by {}", wanted.level, wanted.by),
        None => String::new(),
    };
    format!("{:?} {}{waits}", state.health, state.state)
}

#[test]
fn distinguishes_offline_boards_from_removed_devices() {
    let mut registry = DeviceRegistry::new(None);
    registry.apply_list("kitchen", list(&["lamp", "fan"]));
    assert_eq!(summary(&registry, &lamp()), "Offline unknown", "this server has not seen it");

    registry.apply_key(&lamp(), Revision(5), KeyPart::Info, Some(&report("on", 0)));
    assert_eq!(summary(&registry, &lamp()), "Healthy on");

    registry.apply_key(&lamp(), Revision(6), KeyPart::Info, None);
    assert_eq!(summary(&registry, &lamp()), "Offline on", "what was seen last");

    registry.take_changed();
    registry.apply_list("kitchen", list(&["fan"]));
    assert_eq!(summary(&registry, &lamp()), "none");
    assert!(registry.take_changed().devices.contains(&lamp()));
}

/// When a board's lease expires, all of its reports disappear together. When a device is
/// removed, only its report does.
#[test]
fn reports_show_the_devices_that_an_inferred_list_lacks() {
    let fan = DeviceName::new("kitchen", "fan");
    let mut registry = DeviceRegistry::new(None);
    registry.apply_list("kitchen", Some(BoardList { is_inferred: true, ..BoardList::default() }));
    for name in [&lamp(), &fan] {
        registry.apply_key(name, Revision(5), KeyPart::Info, Some(&report("on", 0)));
    }

    registry.apply_key(&lamp(), Revision(6), KeyPart::Info, None);
    assert_eq!([summary(&registry, &lamp()), summary(&registry, &fan)], ["none", "Healthy on"]);

    registry.take_changed();
    registry.apply_key(&fan, Revision(6), KeyPart::Info, None);
    assert_eq!(
        [summary(&registry, &lamp()), summary(&registry, &fan)],
        ["Offline on", "Offline on"]
    );
    assert_eq!(registry.take_changed().devices.len(), 2);

    // Only their reports show whether they have seen a command.
    registry.apply_key(&lamp(), Revision(7), KeyPart::Set, Some(b"off"));
    assert_eq!(summary(&registry, &lamp()), "Offline on, off waits by ");
}

#[test]
fn shows_the_inferred_devices_of_an_offline_board() {
    let mut registry = DeviceRegistry::new(None);
    let list = |user: &str| {
        let line = format!(r#"{{"name":"GPIO17","direction":"output","user":"{user}"}}"#);
        BoardList::parse(format!(r#"{{"lines":[{line}]}}"#).as_bytes())
    };

    registry.apply_list("kitchen", list("solder lamp"));
    assert_eq!(summary(&registry, &lamp()), "Offline unknown");
    assert_eq!(
        registry.devices().map(|(name, state)| (name, state.line)).collect::<Vec<_>>(),
        [(lamp(), "GPIO17".into())]
    );

    registry.apply_list("kitchen", list("another program"));
    assert_eq!(summary(&registry, &lamp()), "none");
}

#[test]
fn a_board_that_was_removed_from_the_cluster_has_no_devices() {
    let fan = DeviceName::new("attic", "fan");
    let mut registry = DeviceRegistry::new(None);
    let new = list(&["lamp"]).map(|list| BoardList { member: "7".into(), ..list });
    registry.apply_list("kitchen", new);
    registry.apply_key(&fan, Revision(5), KeyPart::Info, Some(&report("on", 0)));
    registry.apply_key(&fan, Revision(6), KeyPart::Info, None);
    let members = |all: &[(&str, &str)]| {
        all.iter()
            .map(|(id, name)| ((*id).to_owned(), (*name).to_owned()))
            .collect::<BTreeMap<_, _>>()
    };

    registry.set_members(members(&[("7", "kitchen"), ("8", "attic")]));
    assert_eq!(
        [summary(&registry, &lamp()), summary(&registry, &fan)],
        ["Offline unknown", "Offline on"]
    );

    registry.take_changed();
    registry.set_members(members(&[("9", "kitchen")]));
    assert_eq!([summary(&registry, &lamp()), summary(&registry, &fan)], ["none", "none"]);
    assert_eq!(registry.take_changed().devices.len(), 2);
    assert_eq!(registry.boards().count(), 0);
}

#[test]
fn a_command_waits_until_its_board_has_seen_it() {
    let mut registry = DeviceRegistry::new(None);
    registry.apply_list("kitchen", list(&["lamp"]));

    registry.apply_key(&lamp(), Revision(5), KeyPart::Asked, Some(b"phone"));
    registry.apply_key(&lamp(), Revision(5), KeyPart::Set, Some(b"on"));
    assert_eq!(summary(&registry, &lamp()), "Offline unknown, on waits by phone");

    registry.apply_key(&lamp(), Revision(6), KeyPart::Info, Some(&report("off", 4)));
    assert_eq!(summary(&registry, &lamp()), "Healthy off, on waits by phone");

    registry.apply_key(&lamp(), Revision(7), KeyPart::Reason, Some(b"phone"));
    registry.apply_key(&lamp(), Revision(7), KeyPart::Info, Some(&report("on", 5)));
    registry.apply_key(&lamp(), Revision(8), KeyPart::Info, None);
    assert_eq!(summary(&registry, &lamp()), "Offline on");

    // A server that starts now derives the same state from the keys.
    let mut registry = DeviceRegistry::new(None);
    registry.apply_list("kitchen", list(&["lamp"]));
    registry.apply_key(&lamp(), Revision(5), KeyPart::Set, Some(b"on"));
    registry.apply_key(&lamp(), Revision(7), KeyPart::Reason, Some(b"phone"));
    assert_eq!(summary(&registry, &lamp()), "Offline unknown");
}

#[test]
fn a_server_that_is_cut_off_knows_only_its_own_board() {
    let mut registry = DeviceRegistry::new(Some("hall"));
    registry.apply_list("kitchen", list(&["lamp"]));
    registry.apply_key(&lamp(), Revision(5), KeyPart::Info, Some(&report("on", 0)));
    let bell = DeviceName::new("hall", "bell");
    registry.apply_key(&bell, Revision(5), KeyPart::Info, Some(&report("on", 0)));
    let own = Report::parse(&report("off", 0)).expect("a report");
    registry.set_local_reports(Changes::complete([("bell".to_owned(), own)].into()));

    assert_eq!(
        [summary(&registry, &lamp()), summary(&registry, &bell)],
        ["Healthy on", "Healthy off"]
    );

    registry.take_changed();
    registry.set_cut_off(true);
    assert_eq!(
        [summary(&registry, &lamp()), summary(&registry, &bell)],
        ["Offline on", "Healthy off"]
    );
    assert!(registry.take_changed().devices.contains(&lamp()));
    assert!(!registry.is_online("kitchen") && registry.is_online("hall"));

    registry.set_local_reports(Changes::complete(BTreeMap::new()));
    assert_eq!(summary(&registry, &bell), "none");
}

#[test]
fn recognizes_sensors_by_kind_or_path() {
    let mut registry = DeviceRegistry::new(None);
    for (name, kind, line, state, expected) in [
        ("marked", "sensor", "/bin/count", "1", DeviceKind::Sensor),
        ("unmarked", "", "/sys/w1/28-0/temperature", "0", DeviceKind::Sensor),
        ("button", "", "GPIO5", "on", DeviceKind::Input),
    ] {
        let name = DeviceName::new("kitchen", name);
        let report = format!(r#"{{"state":"{state}","kind":"{kind}","line":"{line}"}}"#);
        registry.apply_key(&name, Revision(5), KeyPart::Info, Some(report.as_bytes()));

        assert_eq!(registry.state(&name).map(|state| state.kind), Some(expected), "{line}");
    }
}

#[test]
fn drops_an_entry_with_its_last_key() {
    let parts = [KeyPart::Set, KeyPart::Reason, KeyPart::Limit, KeyPart::Wire(lamp())];
    let mut registry = DeviceRegistry::new(None);
    for part in parts.clone() {
        registry.apply_key(&lamp(), Revision(5), part, Some(b"on"));
    }

    for part in parts {
        assert!(registry.entry(&lamp()).is_some(), "{part:?} still exists");
        registry.apply_key(&lamp(), Revision(6), part, None);
    }
    assert!(registry.boards.is_empty());
}

#[test]
fn drops_the_last_report_of_a_removed_device() {
    let mut registry = DeviceRegistry::new(None);
    registry.apply_list("kitchen", list(&["lamp", "fan"]));
    registry.apply_key(&lamp(), Revision(5), KeyPart::Info, Some(&report("on", 0)));
    registry.apply_key(&lamp(), Revision(6), KeyPart::Info, None);
    registry.take_changed();

    // The list does not return after the first reset.
    assert!(registry.clone().reset().reset().boards.is_empty());

    registry.apply_list("kitchen", list(&[]));
    assert_eq!(registry.entries().count(), 0);
    assert_eq!(registry.take_changed().devices.len(), 2, "the fan had no entry, but has changed");
}

#[test]
fn toggle_inverts_a_pending_command() {
    for (level, command, expected) in
        [("off", "on for 10m", true), ("on", "off keep", false), ("on", "auto", true)]
    {
        let mut registry = DeviceRegistry::new(None);
        registry.apply_key(&lamp(), Revision(5), KeyPart::Info, Some(&report(level, 0)));
        registry.apply_key(&lamp(), Revision(6), KeyPart::Set, Some(command.as_bytes()));

        assert_eq!(registry.state(&lamp()).unwrap().is_wanted_on(), Some(expected), "{command}");
    }
}
