//! Makes a missing key an error, unless the template handles that specific key.
//!
//! The template engine's undefined values have no identity, and some filters treat them as empty
//! strings. So the template function `get` returns a placeholder instead. The placeholder counts as
//! a problem until it reaches `default` or `is defined`. Each other use of it counts as another
//! problem.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

use minijinja::value::{Object, ObjectRepr};
use minijinja::{Environment, Value};

/// The number of problems for each missing key. The reader limits the number of keys.
#[derive(Clone, Debug, Default)]
pub(super) struct MissingKeys(Arc<Mutex<BTreeMap<String, usize>>>);

impl MissingKeys {
    fn counts(&self) -> MutexGuard<'_, BTreeMap<String, usize>> {
        self.0.lock().expect("one thread uses it")
    }

    /// Returns the value that stands for the missing `key`.
    pub(super) fn placeholder(&self, key: &str) -> Value {
        let missing =
            Missing { all: self.clone(), key: key.to_owned(), is_handled: AtomicBool::new(false) };
        missing.add_problems(1);
        Value::from_object(missing)
    }

    /// The missing keys that the template has not handled.
    pub(super) fn unhandled(&self) -> Vec<String> {
        self.counts().iter().filter(|(_, count)| **count > 0).map(|(key, _)| key.clone()).collect()
    }
}

/// The placeholder that one call of `get` returns.
#[derive(Debug)]
struct Missing {
    all: MissingKeys,
    key: String,
    is_handled: AtomicBool,
}

impl Missing {
    fn add_problems(&self, change: isize) {
        let mut counts = self.all.counts();
        let count = counts.entry(self.key.clone()).or_default();
        *count = count.saturating_add_signed(change);
    }
}

impl Object for Missing {
    fn repr(self: &Arc<Self>) -> ObjectRepr {
        ObjectRepr::Plain
    }

    fn is_true(self: &Arc<Self>) -> bool {
        self.add_problems(1);
        false
    }

    fn render(self: &Arc<Self>, _: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.add_problems(1);
        Ok(())
    }
}

/// If the value is a missing key, counts its use as a problem and returns true.
pub(super) fn record_use(value: &Value) -> bool {
    let Some(missing) = value.downcast_object_ref::<Missing>() else { return false };
    missing.add_problems(1);
    true
}

/// Tells whether the value is undefined or a missing key, which now counts as handled.
fn mark_handled(value: &Value) -> bool {
    let Some(missing) = value.downcast_object_ref::<Missing>() else { return value.is_undefined() };

    let was_handled = missing.is_handled.swap(true, Ordering::Relaxed);
    if !was_handled {
        missing.add_problems(-1);
    }
    true
}

/// `VALUE | default(FALLBACK, BOOLEAN)`. As in Jinja, a true `BOOLEAN` also replaces false values.
fn default_filter(value: &Value, args: &[Value]) -> Value {
    let fallback = || args.first().cloned().unwrap_or_else(|| "".into());
    let is_undefined = mark_handled(value);
    if is_undefined {
        return fallback();
    }

    let replaces_false = args.get(1).is_some_and(Value::is_true);
    if replaces_false && !value.is_true() { fallback() } else { value.clone() }
}

/// Replaces the engine's `default` filter and its tests for undefined values with versions that
/// also accept placeholders.
pub(super) fn add_defaults(jinja: &mut Environment<'_>) {
    jinja.add_filter("default", default_filter);
    jinja.add_filter("d", default_filter);
    jinja.add_test("undefined", mark_handled);
    jinja.add_test("defined", |value: &Value| !mark_handled(value));
}
