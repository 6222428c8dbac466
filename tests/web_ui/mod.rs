//! Tests the web UI against real servers.
//!
//! Most tests drive a headless Chromium through [`browser::Browser`]. The tests in `busy_stream`,
//! `requests`, `rule_requests`, `service_events` and `sessions` send the web UI's HTTP requests
//! without a browser.

// Helpers.
mod browser;
mod chromium;
mod client;
mod fixtures;
mod handlers;

// Tests.
mod boards;
mod busy_stream;
mod commands;
mod conditions;
mod devices;
mod freshness;
mod key_list;
mod keys;
mod layout;
mod login;
mod many_boards;
mod outputs;
mod requests;
mod rule_requests;
mod service_events;
mod services;
mod sessions;
mod tokens;
mod user_text;
mod wake_lock;
