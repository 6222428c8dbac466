//! The client API: HTTP, JSON and gRPC, compatibility with etcd, and behaviour under overload.

mod conformance;
mod consul;
mod differential;
mod openapi;
mod overload;
mod security;
mod singletons;
