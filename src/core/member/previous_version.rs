//! Translates four topics for members with version 0.6, which has another encoding for them. This
//! file can go once every member must speak protocol 3.
//!
//! ```text
//!   topic   {"topic":"maintenance","request":X}   -->   {"response":Y}
//!   0.6     {"Maintenance":X}                     -->   Y
//! ```
//!
//! If X is null, version 0.6 sends only the name, as a JSON string.

use serde_json::{Value, json};

/// Each topic, and its name in version 0.6.
const NAMES: [(&str, &str); 4] = [
    ("status", "OwnStatus"),
    ("maintenance", "Maintenance"),
    ("anonymous-clients", "AnonymousClients"),
    ("device-history", "DeviceHistory"),
];

/// Returns `None` if version 0.6 has no other encoding for the topic.
pub(super) fn encode_request(topic: &str, request: Value) -> Option<String> {
    let &(_, name) = NAMES.iter().find(|(known, _)| *known == topic)?;
    let body = if request.is_null() { json!(name) } else { json!({ name: request }) };
    Some(body.to_string())
}

/// Returns the topic and its request.
pub(super) fn decode_request(body: &str) -> Option<(&'static str, Value)> {
    let (name, request) = match serde_json::from_str(body).ok()? {
        Value::String(name) => (name, Value::Null),
        Value::Object(fields) => fields.into_iter().next()?,
        _ => return None,
    };
    let &(topic, _) = NAMES.iter().find(|(_, known)| *known == name)?;
    Some((topic, request))
}

/// Converts a response of version 0.6 to a topic's response.
pub(super) fn wrap_response(response: String) -> String {
    format!(r#"{{"response":{response}}}"#)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn translates_the_requests_of_version_0_6() {
        let history = json!({ "hours": 24, "name": "lamp" });
        let cases = [
            (r#""OwnStatus""#, "status", Value::Null),
            (r#""AnonymousClients""#, "anonymous-clients", Value::Null),
            (r#"{"Maintenance":"{}"}"#, "maintenance", json!("{}")),
            (r#"{"DeviceHistory":{"hours":24,"name":"lamp"}}"#, "device-history", history),
        ];

        for (body, topic, request) in cases {
            assert_eq!(encode_request(topic, request.clone()).as_deref(), Some(body));
            assert_eq!(decode_request(body), Some((topic, request)));
        }
        assert_eq!(encode_request("reports", Value::Null), None);
        assert_eq!(decode_request(r#""Unknown""#), None);
    }
}
