//! Reports tests that cannot run on this machine.
//!
//! Rust's test runner cannot skip a test that has started, so it counts such a test as passed.
//! These functions print a `SKIPPED:` line past the runner's output capture, and a total when the
//! program exits. `.ci/run` moves those tests from "passed" to "skipped".

use std::collections::BTreeSet;
use std::ffi::c_int;
use std::io::{self, Write};
use std::sync::{Mutex, PoisonError};
use std::{env, thread};

use crate::program;

static SKIPPED: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());

/// Skips for lack of something that CI provides: root, a program or a setting. With `CI=true`, the
/// test fails instead.
#[track_caller]
pub fn missing(prerequisite: &str) {
    assert!(
        env::var_os("CI").is_none_or(|ci| ci != "true"),
        "CI=true, but this test needs {prerequisite}"
    );
    report(&format!("needs {prerequisite}"));
}

/// Skips because of something that cannot be installed, such as a feature of the kernel. This is
/// allowed in CI too.
pub fn unsupported(reason: &str) {
    report(reason);
}

/// Returns whether this process is root. If not, reports the test as skipped.
#[must_use = "the test must return if this is false"]
#[track_caller]
pub fn require_root(purpose: &str) -> bool {
    let is_root = rustix::process::geteuid().is_root();
    if !is_root {
        missing(&format!("root {purpose}"));
    }
    is_root
}

/// Returns whether all these programs are in `PATH`. If not, reports the test as skipped.
#[must_use = "the test must return if this is false"]
#[track_caller]
pub fn require_programs(programs: &[&str]) -> bool {
    let path = env::var_os("PATH").unwrap_or_default();
    let absent = programs.iter().find(|name| program::find(name, &path).is_none());
    if let Some(program) = absent {
        missing(&format!("the program {program}"));
    }
    absent.is_none()
}

/// Prints a line even if the test passes.
pub fn print_uncaptured(line: &str) {
    // One write, so that lines of different tests do not mix.
    let _ = io::stderr().write_all(format!("{line}\n").as_bytes());
}

fn report(reason: &str) {
    let test = thread::current().name().unwrap_or("unnamed thread").to_owned();
    print_uncaptured(&format!("SKIPPED: {test}: {reason}"));
    let mut skipped = SKIPPED.lock().unwrap_or_else(PoisonError::into_inner);
    if skipped.is_empty() {
        print_total_at_exit();
    }
    skipped.insert(test);
}

#[allow(unsafe_code)]
fn print_total_at_exit() {
    // SAFETY: this is the declaration of the C standard, and any function without arguments may be
    // registered.
    unsafe extern "C" {
        safe fn atexit(callback: extern "C" fn()) -> c_int;
    }
    extern "C" fn print_total() {
        let count = SKIPPED.lock().unwrap_or_else(PoisonError::into_inner).len();
        print_uncaptured(&format!(
            "note: {count} of the passed tests were skipped in whole or in part. See the reasons above.\n"
        ));
    }
    atexit(print_total);
}
