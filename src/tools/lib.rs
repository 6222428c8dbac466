//! The extension for the programs that run on top of the client: templates, mirrors, job queues,
//! export and import, and the demo. This crate is internal.
//!
//! Each tool has a folder. A tool that keeps running passes each result to a callback from its
//! module `command`, and logs its problems to standard error.

#[macro_use(errln)]
extern crate solder_cli_base;

mod argument_file;
mod commands;
mod demo;
mod export;
mod history;
mod mirror;
mod queue;
mod render;

/// The extension, which has only commands.
pub struct Tools;
