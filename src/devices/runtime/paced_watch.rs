//! Delivers changed keys to the controller in batches.
//!
//! After each edit of a rule, a board evaluates and saves all of its rules. So the watch then
//! pauses in proportion to their number. The edits of an import share that work, whose cost would
//! otherwise grow with the square of the rules.

use std::time::{Duration, Instant};

use async_io::Timer;
use futures_lite::future::poll_once;
use solder_base::types::Revision;
use solder_device_logic::KeyRow;

use super::key_reader::KeyWatch;

const PAUSE_PER_RULE: Duration = Duration::from_micros(50);
/// The pause also delays commands and readings from other boards.
const PAUSE_MAX: Duration = Duration::from_millis(500);
/// A batch takes no further message of the watch once it has this many keys or messages.
const BATCH_MAX: usize = 2000;

pub(super) struct PacedWatch {
    watch: KeyWatch,
    paused_until: Option<Instant>,
}

impl PacedWatch {
    pub(super) fn new(watch: KeyWatch) -> PacedWatch {
        PacedWatch { watch, paused_until: None }
    }

    /// Call this after an edit of the board's rules, with their number.
    pub(super) fn pause(&mut self, rules: usize) {
        let pause = PAUSE_PER_RULE * u32::try_from(rules).unwrap_or(u32::MAX);
        self.paused_until = Some(Instant::now() + pause.min(PAUSE_MAX));
    }

    pub(super) fn delivered_revision(&self) -> Option<Revision> {
        self.watch.delivered_revision()
    }

    /// Waits for changed keys. Returns `None` if the watch is lost. Cancel-safe.
    pub(super) async fn next(&mut self) -> Option<Vec<KeyRow>> {
        let Some(paused_until) = self.paused_until else { return self.watch.next().await.ok()? };
        Timer::at(paused_until).await;
        let mut rows = self.watch.next().await.ok()??;
        self.paused_until = None;

        for _ in 0..BATCH_MAX {
            let Some(more) = poll_once(self.watch.next()).await else { break };
            rows.extend(more.ok()??);
            if rows.len() >= BATCH_MAX {
                break;
            }
        }
        Some(rows)
    }
}
