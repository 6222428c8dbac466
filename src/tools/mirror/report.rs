//! The progress and the result of a mirror.

use serde::Serialize;

use super::describe_keys;
use super::route::Route;
use super::writer::Counts;
use crate::{Format, Output, Report};

#[derive(Serialize)]
pub(super) struct MirrorReport<'a> {
    #[serde(flatten)]
    event: MirrorEvent,
    source: &'a str,
    target: &'a str,
    /// The revision of the source that the target has reached.
    revision: i64,
    #[serde(skip)]
    prefix: &'a [u8],
}

#[derive(Serialize)]
#[serde(tag = "event", rename_all = "kebab-case")]
pub(super) enum MirrorEvent {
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

impl<'a> MirrorReport<'a> {
    pub(super) fn new(event: MirrorEvent, route: &'a Route, revision: i64) -> MirrorReport<'a> {
        let Route { source, target, prefix, .. } = route;
        MirrorReport { event, source: &source.name, target: &target.name, revision, prefix }
    }
}

impl Report for MirrorReport<'_> {
    /// For people, progress is a log message, so it goes to standard error.
    fn write_text(&self, output: &mut Output, _: Format) {
        let MirrorReport { source, target, revision, .. } = self;
        let keys = describe_keys(self.prefix);

        match self.event {
            MirrorEvent::Compared(counts) => {
                errln!("compared {keys} at revision {revision}: {counts}");
            }
            MirrorEvent::Synced => {
                errln!("mirroring {keys} from {source} to {target}: at revision {revision}");
            }
            MirrorEvent::Copied { counts, leases, .. } => {
                let leases = match leases {
                    0 => String::new(),
                    1 => ", 1 lease copied".to_owned(),
                    _ => format!(", {leases} leases copied"),
                };
                output.line(format_args!(
                    "copied {keys} as of revision {revision} of {source}: {counts}{leases}"
                ));
            }
        }
    }
}
