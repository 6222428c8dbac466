//! Watches: golden scripts (`tests/scripts/watch`), and random runs compared with a simple model.

mod fairness;
mod memory;
mod random;
mod script;
mod world;
