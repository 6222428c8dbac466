//! A consistent key-value store with etcd's v3 API for small boards.
//!
//! Programs use the crate `solder-client`, which builds without the server.
#![doc = include_str!("../docs/internals/architecture/README.md")]
