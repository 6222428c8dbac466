//! The progress and the result of a mirror.

use serde::Serialize;

use super::writer::Counts;

#[derive(Serialize)]
pub(crate) struct MirrorReport<'a> {
    #[serde(flatten)]
    pub(crate) event: MirrorEvent,
    pub(crate) source: &'a str,
    pub(crate) target: &'a str,
    /// The revision of the source that the target has reached.
    pub(crate) revision: i64,
    #[serde(skip)]
    pub(crate) prefix: &'a [u8],
}

#[derive(Serialize)]
#[serde(tag = "event", rename_all = "kebab-case")]
pub(crate) enum MirrorEvent {
    /// All keys were compared, and the differences were written.
    Compared(Counts),
    /// The target is up to date, and follows the source.
    Synced,
    /// The result of `--once`.
    Copied {
        #[serde(flatten)]
        counts: Counts,
        leases: usize,
        /// False if the source has changed since the revision.
        current: bool,
    },
}
