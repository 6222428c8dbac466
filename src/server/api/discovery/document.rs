//! The JSON responses of etcd's v2 API that discovery needs.
//!
//! ```text
//! {"action":"get","node":{"key":"/T/_config/size","value":"3","modifiedIndex":1,"createdIndex":1}}
//! {"action":"get","node":{"key":"/T","dir":true,"nodes":[{..},{..}],"modifiedIndex":1,"createdIndex":1}}
//! {"action":"create","node":{"key":"/T/8e9e","value":"a=http://10.0.0.1:2380","modifiedIndex":2,"createdIndex":2}}
//! {"errorCode":100,"message":"Key not found","cause":"/T/8e9e","index":3}
//! ```

use serde::Serialize;

use super::{Registry, RegistryNode, Token};

/// The fields are in the same order as in etcd.
#[derive(Serialize)]
struct V2Event<'a> {
    action: &'static str,
    node: V2Node<'a>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct V2Node<'a> {
    key: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    dir: Option<bool>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    nodes: Vec<V2Node<'a>>,
    modified_index: u64,
    created_index: u64,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct V2ErrorBody<'a> {
    error_code: u64,
    message: &'a str,
    cause: &'a str,
    index: u64,
}

pub(super) fn found(token: &Token, node: &RegistryNode<'_>) -> Vec<u8> {
    json_line(&V2Event { action: "get", node: entry(token, node) })
}

pub(super) fn created(token: &Token, node: &RegistryNode<'_>) -> Vec<u8> {
    json_line(&V2Event { action: "create", node: entry(token, node) })
}

/// Lists a token's members as etcd does: in order, and without the hidden `_config`.
pub(super) fn directory(token: &Token, registry: &Registry) -> Vec<u8> {
    let nodes = registry.members().map(|node| entry(token, &node)).collect();
    let (key, dir) = (format!("/{token}"), Some(true));
    let node = V2Node { key, value: None, dir, nodes, modified_index: 1, created_index: 1 };
    json_line(&V2Event { action: "get", node })
}

pub(super) fn failure(error_code: u64, message: &str, cause: &str, index: u64) -> Vec<u8> {
    json_line(&V2ErrorBody { error_code, message, cause, index })
}

fn entry<'a>(token: &Token, node: &RegistryNode<'a>) -> V2Node<'a> {
    let (key, value) = (format!("/{token}/{}", node.name), Some(node.value));
    V2Node { key, value, dir: None, nodes: Vec::new(), modified_index: node.index, created_index: node.index }
}

fn json_line(document: &impl Serialize) -> Vec<u8> {
    let mut json_line = serde_json::to_vec(document).expect("texts and numbers");
    json_line.push(b'\n');
    json_line
}
