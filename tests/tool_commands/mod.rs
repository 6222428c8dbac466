//! The commands in `src/tools`, run as separate processes as a user would run them.

mod demo;
mod export;
#[cfg(feature = "page")]
mod history;
mod mirror;
mod queue;
mod render;
