//! Tests of the watch hub, which sends the store's changes to all watchers of a member. Start with
//! the golden scripts in `tests/core/scripts/watch`, which `script` runs and documents.

mod event;
mod fairness;
mod fake_store;
mod fixture;
mod format;
mod memory;
mod random;
mod retention;
mod script;
