//! Checks the prerequisites of a test.
//!
//! Plain `cargo test` must pass without root, and with only Rust and a C compiler installed. A test
//! that needs more has an attribute such as `#[ignore = "needs root"]`. The test or its fixture
//! also calls these functions, which fail with advice. A test must never return early instead,
//! because the test runner would count it as passed.

use std::env;
use std::path::PathBuf;

use crate::program;

/// Fails the test, and explains how to get its prerequisite.
#[track_caller]
pub fn missing(prerequisite: &str, advice: &str) -> ! {
    panic!("this test needs {prerequisite}.\n{advice}, or exclude the test with --skip.");
}

/// Fails the test because the kernel lacks or forbids a feature.
#[track_caller]
pub fn missing_kernel_feature(feature: &str) -> ! {
    missing(feature, "Use a kernel or a container that provides this feature");
}

/// Fails the test because a program or a library is not installed.
#[track_caller]
pub fn missing_software(name: &str) -> ! {
    missing(name, "Install it (on Debian: `.ci/run setup`)");
}

/// Requires that this process is root. `purpose` is a phrase such as "to mount a file system".
#[track_caller]
pub fn root(purpose: &str) {
    if !rustix::process::geteuid().is_root() {
        missing(&format!("root {purpose}"), "Run the tests as root");
    }
}

/// Requires that all these programs are in `PATH`.
#[track_caller]
pub fn programs(names: &[&str]) {
    let path = env::var_os("PATH").unwrap_or_default();
    for name in names {
        if program::find(name, &path).is_none() {
            missing_software(&format!("the program {name} in PATH"));
        }
    }
}

/// Returns the path of a real etcd, from the variable `ETCD`.
#[track_caller]
pub fn etcd() -> PathBuf {
    let Some(binary) = env::var_os("ETCD").map(PathBuf::from) else {
        missing("etcd 3.5 or 3.6", "Set ETCD=$(tests/tools/get-etcd)");
    };
    assert!(binary.is_file(), "ETCD={}: no such file", binary.display());
    binary
}

/// Requires that the server under test is not etcd. That is the default, so the test needs no
/// `#[ignore]`.
#[track_caller]
pub fn solder() {
    if program::is_etcd() {
        missing("Solder as the server under test", "Unset SOLDER_UNDER_TEST");
    }
}

/// Requires that the server can load this machine's libraries with `LD_PRELOAD`.
#[track_caller]
pub fn preloading() {
    if program::is_emulated() || !cfg!(all(target_env = "gnu", target_pointer_width = "64")) {
        missing("to preload a library", "Use a native 64-bit build with glibc");
    }
}
