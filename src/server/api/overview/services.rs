//! Encodes services as JSON for the overview and the web UI. An instance is one service on one
//! board, and is stored in the key `services/<service>/<board>`.

use serde_json::{Value, json};
use solder_core::store::RecordRef;
use solder_edge::services::{Instance, parse_key};

/// Encodes a service's key. The field `instance` is null if the instance was removed.
pub(crate) fn record_json(record: &RecordRef<'_>) -> Option<Value> {
    let (service, board) = parse_key(record.key)?;
    let parsed = if record.tombstone { None } else { Instance::parse(record.value) };
    Some(instance(service, board, parsed))
}

/// Encodes an instance together with the names of its service and its board.
pub(crate) fn instance(service: &str, board: &str, instance: Option<Instance>) -> Value {
    let details = instance.as_ref().map(details_json);
    json!({ "service": service, "board": board, "instance": details })
}

fn details_json(instance: &Instance) -> Value {
    // Port 0 means that the service has no port.
    let address = instance.socket_addr().map(|address| match address.port() {
        0 => address.ip().to_string(),
        _ => address.to_string(),
    });

    json!({
        "place": address,
        "tags": instance.tags,
        "healthy": instance.healthy,
        "error": instance.error,
        "since": instance.since,
        "isWeb": instance.web,
    })
}

#[cfg(test)]
mod tests {
    use solder_base::types::{KeyRev, LeaseId, Revision};

    use super::*;

    fn encode(key: &str, value: &str) -> String {
        let record = RecordRef {
            rev: KeyRev::end_of(Revision(7)),
            key: key.as_bytes(),
            value: value.as_bytes(),
            create: Revision(7),
            version: 1,
            lease: LeaseId::NONE,
            tombstone: value.is_empty(),
        };
        record_json(&record).map_or(String::new(), |value| value.to_string())
    }

    #[test]
    fn encodes_an_unhealthy_instance() {
        let stored =
            r#"{"addresses":["10.0.0.7"],"port":80,"healthy":false,"error":"<b>refused</b>"}"#;
        let instance = concat!(
            r#"{"error":"<b>refused</b>","healthy":false,"isWeb":false,"#,
            r#""place":"10.0.0.7:80","since":"","tags":[]}"#,
        );

        assert_eq!(
            encode("services/web/hall", stored),
            format!(r#"{{"board":"hall","instance":{instance},"service":"web"}}"#)
        );
    }

    #[test]
    fn a_removed_instance_is_null() {
        assert_eq!(
            encode("services/web/hall", ""),
            r#"{"board":"hall","instance":null,"service":"web"}"#
        );
    }

    #[test]
    fn ignores_a_key_without_a_board() {
        assert_eq!(encode("services/web", "x"), "");
    }
}
