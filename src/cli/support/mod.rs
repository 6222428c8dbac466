//! Code that several commands share: the client session, errors, argument parsing, prompts, key
//! helpers and systemd.

pub(crate) mod argument_file;
pub(crate) mod backoff;
pub(crate) mod board_order;
pub(crate) mod child;
pub(crate) mod console;
pub(crate) mod data_dir;
pub(crate) mod error;
pub(crate) mod error_code;
pub(crate) mod etcd_snapshot;
pub(crate) mod flags;
pub(crate) mod globals;
pub(crate) mod if_needed;
pub(crate) mod login;
pub(crate) mod problem;
pub(crate) mod prompt;
pub(crate) mod saved_logins;
pub(crate) mod secrets;
pub(crate) mod session;
pub(crate) mod store;
pub(crate) mod systemd;
pub(crate) mod values;
pub(crate) mod verbs;
