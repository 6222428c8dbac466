//! The JSON responses of etcd's v2 API that discovery needs. They are formatted as text, to keep
//! etcd's order of fields. Each response is one line. In these examples, the token is `T`:
//!
//! ```text
//! {"action":"get","node":
//!     {"key":"/T/_config/size","value":"3","modifiedIndex":1,"createdIndex":1}}
//! {"action":"get","node":
//!     {"key":"/T","dir":true,"nodes":[{..},{..}],"modifiedIndex":1,"createdIndex":1}}
//! {"action":"create","node":
//!     {"key":"/T/8e9e","value":"a=http://10.0.0.1:2380","modifiedIndex":2,"createdIndex":2}}
//! {"errorCode":100,"message":"Key not found","cause":"/T/8e9e","index":3}
//! ```

use serde_json::json;

use super::{Registry, RegistryNode, Token};

pub(super) fn found(token: &Token, node: &RegistryNode<'_>) -> Vec<u8> {
    event("get", &entry(token, node))
}

pub(super) fn created(token: &Token, node: &RegistryNode<'_>) -> Vec<u8> {
    event("create", &entry(token, node))
}

/// Lists a token's members as etcd does: in order, and without the hidden `_config`.
pub(super) fn directory(token: &Token, registry: &Registry) -> Vec<u8> {
    let entries: Vec<String> = registry.members().map(|node| entry(token, &node)).collect();
    let nodes_field = if entries.is_empty() {
        String::new()
    } else {
        format!(r#""nodes":[{}],"#, entries.join(","))
    };

    let directory = format!(
        r#"{{"key":"/{token}","dir":true,{nodes_field}"modifiedIndex":1,"createdIndex":1}}"#
    );
    event("get", &directory)
}

pub(super) fn failure(error_code: u64, message: &str, cause: &str, index: u64) -> Vec<u8> {
    let message = json!(message);
    let cause = json!(cause);
    line(format!(
        r#"{{"errorCode":{error_code},"message":{message},"cause":{cause},"index":{index}}}"#
    ))
}

fn entry(token: &Token, node: &RegistryNode<'_>) -> String {
    let key = json!(format!("/{token}/{}", node.name));
    let value = json!(node.value);
    let index = node.index;
    format!(r#"{{"key":{key},"value":{value},"modifiedIndex":{index},"createdIndex":{index}}}"#)
}

fn event(action: &str, node: &str) -> Vec<u8> {
    line(format!(r#"{{"action":"{action}","node":{node}}}"#))
}

fn line(document: String) -> Vec<u8> {
    (document + "\n").into_bytes()
}
