//! Code that several commands share: the client session, errors, prompts and systemd.

pub(crate) mod argument_file;
pub(crate) mod backoff;
pub(crate) mod child;
pub(crate) mod failure;
pub(crate) mod flags;
pub(crate) mod pasted;
pub(crate) mod question;
pub(crate) mod secret;
pub(crate) mod session;
pub(crate) mod unit;
pub(crate) mod values;
