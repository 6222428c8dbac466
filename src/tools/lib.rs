//! The programs that run on top of the client. This crate is internal.
//!
//! `solder-cli` parses their arguments and prints their results. A program that keeps running
//! passes each result to a callback, and logs its problems to standard error.

#[macro_use(errln)]
extern crate solder_process;

pub mod mirror;
mod problem;
pub mod queue;
pub mod render;
pub mod singleton;
