//! Encodes devices and services as JSON for the overview and the web UI.

use serde_json::{Value, json};
use solder_control::device::{DeviceName, House, ListedLine};
use solder_core::store::Record;
use solder_edge::services::{Instance, of_key};

/// Encodes a service's key. The field `instance` is null if the instance was removed.
pub(in crate::api) fn service(record: &Record<'_>) -> Option<Value> {
    let (service, board) = of_key(record.key)?;
    Some(instance(service, board, Instance::parse(record.value).filter(|_| !record.tombstone)))
}

pub(in crate::api) fn instance(service: &str, board: &str, instance: Option<Instance>) -> Value {
    let instance = instance.map(|found| {
        let place = found.place().map(|place| match place.port() {
            0 => place.ip().to_string(),
            _ => place.to_string(),
        });
        json!({ "place": place, "tags": found.tags, "healthy": found.healthy, "error": found.error, "since": found.since, "isWeb": found.web })
    });
    json!({ "service": service, "board": board, "instance": instance })
}

/// Encodes a device. The field `device` is its `State`, or null if the device was removed.
pub(in crate::api) fn device(name: &DeviceName, house: &House) -> Value {
    let state = house.state(name);
    let broken = state.as_ref().and_then(|state| house.broken_automation(state));
    json!({ "board": name.board, "name": name.name, "device": state, "broken": broken })
}

/// Lists a board's simulated GPIO lines. The web UI needs only those: it can press them, and use the free ones.
pub(in crate::api) fn lines(board: &str, house: &House) -> Value {
    let list = house.boards().find(|(name, _)| *name == board).and_then(|(_, list)| list);
    let lines = list.map(|list| &*list.lines).unwrap_or_default();
    let simulated = lines.iter().filter(|line| line.place.starts_with("simulated:"));
    let (free, used): (Vec<_>, Vec<_>) = simulated.partition(|line| line.user.is_empty());
    let names = |lines: Vec<&ListedLine>| Vec::from_iter(lines.into_iter().map(|line| line.name.clone()));
    json!({ "board": board, "lines": { "used": names(used), "free": names(free) } })
}

#[cfg(test)]
mod tests {
    use super::*;
    use solder_base::types::{KeyRev, LeaseId, Revision};

    #[cfg(feature = "page")]
    fn told(key: &str, value: &str) -> String {
        let record = Record {
            rev: KeyRev::end_of(Revision(7)),
            key: key.as_bytes(),
            value: value.as_bytes(),
            create: Revision(7),
            version: 1,
            lease: LeaseId::NONE,
            tombstone: value.is_empty(),
        };
        service(&record).map_or(String::new(), |value| value.to_string())
    }

    #[cfg(feature = "page")]
    #[test]
    fn services() {
        let bad = r#"{"addresses":["10.0.0.7"],"port":80,"healthy":false,"error":"<b>refused</b>"}"#;
        let instance = r#"{"error":"<b>refused</b>","healthy":false,"isWeb":false,"place":"10.0.0.7:80","since":"","tags":[]}"#;
        assert_eq!(
            told("services/web/hall", bad),
            format!(r#"{{"board":"hall","instance":{instance},"service":"web"}}"#)
        );
        assert_eq!(told("services/web/hall", ""), r#"{"board":"hall","instance":null,"service":"web"}"#);
        assert_eq!(told("services/web", "x"), "");
    }

    #[cfg(all(feature = "gpio", feature = "page"))]
    #[test]
    fn simulated_lines() {
        use solder_control::device::{BoardList, House, ListedLine};
        let line = |name: &str, place: &str, user: &str| ListedLine {
            name: name.into(),
            place: place.into(),
            user: user.into(),
            ..ListedLine::default()
        };
        let lines = vec![
            line("GPIO5", "simulated:5", ""),
            line("GPIO6", "simulated:6", "x"),
            line("GPIO7", "pinctrl-bcm2711:7", ""),
        ];
        let mut house = House::new(None);
        house.hear_list("hall", Some(BoardList { lines, ..BoardList::default() }));
        assert_eq!(
            lines_text("hall", &house),
            r#"{"board":"hall","lines":{"free":["GPIO5"],"used":["GPIO6"]}}"#
        );
        assert_eq!(lines_text("attic", &house), r#"{"board":"attic","lines":{"free":[],"used":[]}}"#);
    }

    #[cfg(all(feature = "gpio", feature = "page"))]
    fn lines_text(board: &str, house: &solder_control::device::House) -> String {
        super::lines(board, house).to_string()
    }
}
