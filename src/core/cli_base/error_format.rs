//! Whether errors are printed as text or as JSON.
//!
//! The choice belongs to the whole process, because errors occur before the command line is parsed,
//! and in code that has no `Printer`.

use std::sync::atomic::{AtomicBool, Ordering};

static IS_JSON: AtomicBool = AtomicBool::new(false);

pub fn set_json(is_json: bool) {
    IS_JSON.store(is_json, Ordering::Relaxed);
}

pub fn is_json() -> bool {
    IS_JSON.load(Ordering::Relaxed)
}
