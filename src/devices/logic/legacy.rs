//! Decodes the board lists and reports of every release.
//!
//! A board's list stays in the store until the board runs again, and a report until its lease
//! expires. Both return with any backup. A board that runs again has a current version, so an old
//! list does not limit what the board may be given. It only lacks some facts:
//!
//! | Version | Its list lacks |
//! |---|---|
//! | 0.1 | `devices` and `member`. It names a device only as the consumer of a line |
//! | Early 0.2.0, the first of the two releases with that number | `protocol`, which reads as 0 |
//! | Before 0.4.0 | `active_low`. Its `protocol` is below 6 |
//! | 0.4.0 | `initial` |

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;
use serde::de::IgnoredAny;

use super::report::SENSOR;
use super::{BoardList, ListedDevice, ListedLine, Priority, Report, Trust};

/// The kernel keeps 31 bytes of a consumer name, so it truncates longer device names.
const DEVICE_BYTES_MAX: usize = 24;

pub(super) fn decode_report(value: &[u8]) -> Option<Report> {
    let mut report: Report = serde_json::from_slice(value).ok()?;

    mark_v0_1_sensor(&mut report.device);
    if is_v0_3_fallback(&report) {
        report.trust = Trust::Unknown;
    }
    mark_v0_4_keep(&mut report);
    Some(report)
}

/// Version 0.1 does not mark sensors. Only they have a file or a program in place of a line.
fn mark_v0_1_sensor(device: &mut ListedDevice) {
    if !device.is_output() && device.line.starts_with('/') {
        SENSOR.clone_into(&mut device.kind);
    }
}

/// Tells whether a virtual switch of version 0.3 is off only because its rules do not run, or
/// lack an input. That version has no `trust`, and reports it only in these words.
fn is_v0_3_fallback(report: &Report) -> bool {
    let Some(control) = &report.control else { return false };
    let Some(rules) = control.row(Priority::Rules) else { return false };
    let is_old_switch = report.device.is_virtual && report.clock.is_none();
    if !is_old_switch || report.state != "off" || control.decided_by == Priority::Override {
        return false;
    }

    let lacks_input = report.progress.is_empty()
        || report.progress.values().any(|rule| rule.note.ends_with(" is unknown"));
    lacks_input || rules.level.is_empty() || rules.reason == "shutdown"
}

/// Version 0.4 has no field `keep`, and reports such an override only in these words.
fn mark_v0_4_keep(report: &mut Report) {
    for row in report.control.iter_mut().flat_map(|control| &mut control.rows) {
        row.keep |= row.priority == Priority::Override && row.until.starts_with("the next command");
    }
}

pub(super) fn decode_list(value: &[u8]) -> Option<BoardList> {
    let mut list: BoardList = serde_json::from_slice(value).ok()?;

    if list.devices.is_empty() && is_v0_1_list(value) {
        let if_whole = |name: &str| (name.len() < DEVICE_BYTES_MAX).then(|| name.to_owned());
        list.devices = infer_devices(&list.lines, if_whole);
        list.is_inferred = true;
    }
    for device in list.devices.values_mut() {
        mark_v0_1_sensor(device);
    }
    Some(list)
}

fn is_v0_1_list(value: &[u8]) -> bool {
    #[derive(Deserialize)]
    struct Fields {
        devices: Option<IgnoredAny>,
    }

    serde_json::from_slice(value).is_ok_and(|fields: Fields| fields.devices.is_none())
}

/// Returns a device for each line with a consumer name such as `solder lamp`, unless `full_name`
/// rejects its name.
fn infer_devices(
    lines: &[ListedLine],
    full_name: impl Fn(&str) -> Option<String>,
) -> BTreeMap<String, ListedDevice> {
    let mut devices = BTreeMap::new();
    for line in lines {
        let name = line.consumer.strip_prefix("solder ").filter(|name| !name.is_empty());
        let Some(name) = name.and_then(&full_name) else { continue };

        // Several chips may have a line with this name.
        let is_selected_by_name = lines.iter().find(|it| it.is_named(&line.name)) == Some(line);
        let selector = if is_selected_by_name { &line.name } else { &line.address };
        devices.entry(name).or_insert_with(|| ListedDevice {
            line: selector.clone(),
            direction: line.direction.clone(),
            ..ListedDevice::default()
        });
    }
    devices
}

/// Completes a name that may be truncated. Returns `None` if no known name or several known names
/// match.
fn complete_name(name: &str, known: &BTreeSet<String>) -> Option<String> {
    // Truncation removes a multi-byte character entirely, so a truncated name can be shorter than
    // the limit.
    let may_be_truncated = name.len() + char::MAX.len_utf8() > DEVICE_BYTES_MAX;
    if !may_be_truncated || known.contains(name) {
        return Some(name.to_owned());
    }

    let candidates: Vec<&String> = known.iter().filter(|full| full.starts_with(name)).collect();
    match candidates[..] {
        [full_name] => Some(full_name.clone()),
        _ => None,
    }
}

impl BoardList {
    /// Completes the names that the kernel has truncated, if the devices were inferred. `known`
    /// holds the device names in the board's keys.
    pub fn complete_names(&mut self, known: &BTreeSet<String>) {
        if self.is_inferred {
            self.devices = infer_devices(&self.lines, |name| complete_name(name, known));
        }
    }

    /// Tells whether the board has written `reason` for each command that it has executed. Version
    /// 0.1 does not.
    pub(crate) fn has_acknowledgements(&self) -> bool {
        !self.is_inferred
    }

    /// Tells whether the board's keys `saved` are up to date. Early 0.2.0 and older versions
    /// execute commands without claiming them, and leave `saved` as a later version wrote it.
    pub(crate) fn has_current_states(&self) -> bool {
        self.protocol >= 1
    }

    /// Tells whether a device was `active-low`. `None`: the list does not say.
    pub(crate) fn is_active_low(&self, device: &str) -> Option<bool> {
        let device = self.devices.get(device)?;
        (self.protocol >= 6).then_some(device.active_low)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    const LONG_NAME: &str = "a name that is too long for the kernel";

    fn v0_1_list() -> Value {
        fn line(name: &str, place: &str, direction: &str, user: &str) -> Value {
            json!({"name": name, "place": place, "direction": direction, "user": user})
        }

        json!({"lines": [
            line("GPIO17", "pinctrl-bcm2711:17", "output", "solder lamp"),
            line("GPIO4", "pinctrl-bcm2711:4", "output", &format!("solder {LONG_NAME}")[..31]),
            line("P0", "pcf8574-a:0", "input", "w1"),
            line("P0", "pcf8574-b:0", "input", "solder door"),
        ]})
    }

    fn parse(list: &Value) -> BoardList {
        BoardList::parse(list.to_string().as_bytes()).unwrap()
    }

    fn devices(list: &BoardList) -> Vec<(&str, &str, bool)> {
        list.devices.iter().map(|(name, it)| (&**name, &*it.line, it.is_output())).collect()
    }

    #[test]
    fn infers_the_devices_of_version_0_1_from_consumer_names() {
        let mut list = parse(&v0_1_list());
        assert!(list.is_inferred);
        assert_eq!(devices(&list), [("door", "pcf8574-b:0", false), ("lamp", "GPIO17", true)]);
        assert_eq!(parse(&json!(list)), list);

        list.complete_names(&[LONG_NAME.to_owned()].into());
        assert_eq!(devices(&list)[0], (LONG_NAME, "GPIO4", true));
    }

    #[test]
    fn ignores_consumer_names_if_the_list_has_the_field_devices() {
        let mut json = v0_1_list();
        json["devices"] = json!({});

        let mut list = parse(&json);
        list.complete_names(&[LONG_NAME.to_owned()].into());

        assert!(!list.is_inferred);
        assert_eq!(devices(&list), []);
    }

    #[test]
    fn recognizes_keep_in_a_report_of_version_0_4() {
        let is_kept = |until: &str| {
            let row = json!({"priority": "override", "level": "on", "until": until});
            let report = json!({"control": {"rows": [row]}}).to_string();
            Report::parse(report.as_bytes()).unwrap().control.unwrap().rows[0].keep
        };

        assert!(is_kept("the next command"));
        assert!(is_kept("the next command or it has been on for 1h (longest-on)"));
        assert!(!is_kept("the rules change"));
    }
}
