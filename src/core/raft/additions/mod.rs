//! What Solder adds to the thesis, for boards with SD cards and Wi-Fi.
//!
//! Each addition is a type with private state. It gets events and a shared reference to the
//! `State`, and returns what should happen, or answers a question such as `may_follow`. It cannot
//! change the term, the vote, the role or the log, and is never given another addition.

pub(crate) mod disk;
pub(crate) mod elections;
pub(crate) mod history;
pub(crate) mod relay;
pub(crate) mod rollback;
