//! The client API of running servers: compatibility with etcd and Consul, the OpenAPI description,
//! TLS and tokens, and behaviour under overload.

mod conformance;
mod consul;
mod differential;
mod openapi;
mod overload;
mod security;
mod singletons;
