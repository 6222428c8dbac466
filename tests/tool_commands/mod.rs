//! The commands in `src/tools`, run as separate processes as a user would run them.

mod demo;
mod export;
mod mirror;
mod queue;
mod render;
