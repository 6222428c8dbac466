//! The client API: HTTP, JSON and gRPC, compatibility with etcd, and behaviour under overload.

mod conformance;
mod consul;
mod differential;
pub(crate) mod gateway;
mod http;
mod openapi;
mod overload;
mod security;
