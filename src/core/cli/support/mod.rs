//! Code that several commands share: the client session, argument parsing and prompts.

pub(crate) mod board_order;
pub(crate) mod console;
pub(crate) mod context;
pub(crate) mod flags;
pub(crate) mod globals;
pub(crate) mod if_needed;
pub(crate) mod login;
pub(crate) mod long_running;
pub mod prompt;
pub(crate) mod saved_logins;
pub(crate) mod secrets;
pub(crate) mod session;
pub(crate) mod tips;
pub mod values;
pub(crate) mod verbs;

pub(crate) use solder_cli_base::{backoff, error, systemd};
