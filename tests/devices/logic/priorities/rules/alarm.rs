//! The model of an *alarm*, a rule of an output with `alert = true`.
//!
//! An alarm is *raised* from when it wants "on" until one of its conditions is known to be false,
//! even across a restart. A raised alarm does not wait for a `for`.

use std::time::Duration;

use crate::priorities::logic::{Fact, Maybe, No};
use crate::priorities::view::View;
use crate::time::secs;

/// A healthy board saves a change within this time.
const SAVE_TIME: Duration = secs(1);

#[derive(Clone, Copy, Debug)]
pub(super) struct Alarm {
    pub(super) is_raised: Fact,
    /// `is_raised` has not changed since before a restart.
    pub(super) is_restored: bool,
    changed_at: Duration,
    is_saved: bool,
}

impl Alarm {
    /// An edited rule may inherit a raised alarm.
    pub(super) fn new(view: &View) -> Alarm {
        let is_raised = if view.is_alert { Maybe } else { No };
        Alarm { is_raised, is_restored: false, changed_at: view.now, is_saved: false }
    }

    pub(super) fn update(&mut self, view: &View, wants_on: Fact, is_refuted: Fact) {
        let is_raised = self.is_raised.or(wants_on).and(!is_refuted).and(view.is_alert);
        self.is_restored &= is_raised == self.is_raised;

        // Until a board has reached the cluster, the cluster's state may outrank what it saves.
        if is_raised != self.is_raised || !view.has_snapshot {
            self.changed_at = view.now;
        }
        self.is_raised = is_raised;
        self.is_saved = view.now >= self.changed_at + SAVE_TIME;
    }

    pub(super) fn after_restart(self, view: &View) -> Alarm {
        if self.is_saved && view.has_kept_files {
            Alarm { is_raised: self.is_raised, is_restored: true, ..Alarm::new(view) }
        } else {
            Alarm::new(view)
        }
    }
}
