//! Encodes services as JSON for the overview and the web UI.

use serde_json::{Value, json};
use solder_core::store::RecordRef;
use solder_edge::services::{Instance, parse_key};

/// Encodes a service's key. The field `instance` is null if the instance was removed.
pub(crate) fn record_json(record: &RecordRef<'_>) -> Option<Value> {
    let (service, board) = parse_key(record.key)?;
    Some(instance(service, board, Instance::parse(record.value).filter(|_| !record.tombstone)))
}

pub(crate) fn instance(service: &str, board: &str, instance: Option<Instance>) -> Value {
    let instance = instance.map(|found| {
        let address = found.socket_addr().map(|address| match address.port() {
            0 => address.ip().to_string(),
            _ => address.to_string(),
        });
        json!({ "place": address, "tags": found.tags, "healthy": found.healthy, "error": found.error, "since": found.since, "isWeb": found.web })
    });
    json!({ "service": service, "board": board, "instance": instance })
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
    fn services() {
        let bad =
            r#"{"addresses":["10.0.0.7"],"port":80,"healthy":false,"error":"<b>refused</b>"}"#;
        let instance = r#"{"error":"<b>refused</b>","healthy":false,"isWeb":false,"place":"10.0.0.7:80","since":"","tags":[]}"#;
        assert_eq!(
            encode("services/web/hall", bad),
            format!(r#"{{"board":"hall","instance":{instance},"service":"web"}}"#)
        );
        assert_eq!(
            encode("services/web/hall", ""),
            r#"{"board":"hall","instance":null,"service":"web"}"#
        );
        assert_eq!(encode("services/web", "x"), "");
    }
}
