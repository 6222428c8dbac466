//! The client API: its handlers, compatibility with etcd, the status,
//! watches below `/kv/`, TLS and tokens, and behaviour under overload.

mod conformance;
mod differential;
pub(crate) mod handlers;
mod key_watch;
mod overload;
pub(crate) mod rust_client;
mod security;
mod status;
