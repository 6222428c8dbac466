//! Integration tests, grouped by subject. Most of them start real servers and then wait, so many
//! run at once.
//!
//! `cargo test --test integration joining::` runs one subject. `docs/internals/testing.md`
//! describes the other test programs.

mod api;
pub mod checkers;
mod cli;
mod cluster;
mod config;
mod devices;
mod joining;
mod project;
mod storage;
pub mod support;
mod web_ui;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Together, the tests open more files than the usual soft limit of 1024 allows. The test runner
/// has no setup function, so the loader raises the limit before `main`.
#[used]
#[allow(unsafe_code)]
// SAFETY: the function makes only two system calls, and needs nothing that `main` sets up.
#[unsafe(link_section = ".init_array")]
static RAISE_FILE_LIMIT: extern "C" fn() = {
    extern "C" fn raise() {
        let limit = getrlimit(Resource::Nofile);
        // If this fails, a test reports "Too many open files".
        let _ = setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit });
    }
    raise
};
