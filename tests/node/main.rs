//! Tests of `solder-cluster`. Members run in this process, with real threads, files and sockets.

mod engine;
mod peer;
mod runtime;
