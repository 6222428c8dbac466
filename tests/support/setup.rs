//! Prepares each test program. Rust's test runner has no setup function, so the loader calls this
//! code before `main`.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::failure;

#[used]
#[allow(unsafe_code)]
// SAFETY: the function needs only system calls and the allocator, which work before `main`.
#[unsafe(link_section = ".init_array")]
static SET_UP: extern "C" fn() = set_up;

extern "C" fn set_up() {
    raise_file_limit();
    failure::install_panic_hook();
}

/// Together, the tests open more files than the usual soft limit of 1024 allows.
fn raise_file_limit() {
    let limit = getrlimit(Resource::Nofile);
    // If this fails, a test reports "Too many open files".
    let _ = setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit });
}
