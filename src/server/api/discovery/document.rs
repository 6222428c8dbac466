//! The JSON responses of etcd's v2 API that discovery needs.
//!
//! ```text
//! {"action":"get","node":{"key":"/T/_config/size","value":"3","modifiedIndex":1,"createdIndex":1}}
//! {"action":"get","node":{"key":"/T","dir":true,"nodes":[{..},{..}],"modifiedIndex":1,"createdIndex":1}}
//! {"action":"create","node":{"key":"/T/8e9e","value":"a=http://10.0.0.1:2380","modifiedIndex":2,"createdIndex":2}}
//! {"errorCode":100,"message":"Key not found","cause":"/T/8e9e","index":3}
//! ```

use serde::Serialize;

use super::{Node, Registry, Token};

/// The fields are in the same order as in etcd.
#[derive(Serialize)]
struct Event<'a> {
    action: &'static str,
    node: Entry<'a>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Entry<'a> {
    key: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    dir: Option<bool>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    nodes: Vec<Entry<'a>>,
    modified_index: u64,
    created_index: u64,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Failure<'a> {
    error_code: u64,
    message: &'a str,
    cause: &'a str,
    index: u64,
}

pub(super) fn found(token: &Token, node: &Node<'_>) -> Vec<u8> {
    line(&Event { action: "get", node: entry(token, node) })
}

pub(super) fn created(token: &Token, node: &Node<'_>) -> Vec<u8> {
    line(&Event { action: "create", node: entry(token, node) })
}

/// Lists a token's members as etcd does: in order, and without the hidden `_config`.
pub(super) fn directory(token: &Token, registry: &Registry) -> Vec<u8> {
    let nodes = registry.members().map(|node| entry(token, &node)).collect();
    let (key, dir) = (format!("/{token}"), Some(true));
    let node = Entry { key, value: None, dir, nodes, modified_index: 1, created_index: 1 };
    line(&Event { action: "get", node })
}

pub(super) fn failure(error_code: u64, message: &str, cause: &str, index: u64) -> Vec<u8> {
    line(&Failure { error_code, message, cause, index })
}

fn entry<'a>(token: &Token, node: &Node<'a>) -> Entry<'a> {
    let (key, value) = (format!("/{token}/{}", node.name), Some(node.value));
    Entry { key, value, dir: None, nodes: Vec::new(), modified_index: node.index, created_index: node.index }
}

fn line(document: &impl Serialize) -> Vec<u8> {
    let mut line = serde_json::to_vec(document).expect("texts and numbers");
    line.push(b'\n');
    line
}
