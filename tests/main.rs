//! Integration tests, grouped by subject. Most of them start real servers.
//!
//! `cargo test --test integration joining::` runs one subject. `docs/internals/testing.md`
//! describes the other test programs.

#[path = "core/api/mod.rs"]
mod api;
#[path = "core/cli/mod.rs"]
mod cli;
#[path = "core/cluster/mod.rs"]
mod cluster;
#[path = "core/config/mod.rs"]
mod config;
#[path = "core/daemon/mod.rs"]
mod daemon;
mod devices;
#[expect(dead_code, reason = "tests need only the list of extensions")]
#[path = "../src/main.rs"]
mod program;
mod project;
mod services;
mod tool_commands;
mod web_ui;
