//! Lets the leader notice that a peer has lost entries that it had acknowledged, for example
//! because its SD card was restored from an image. Suppose that the peer acknowledged entry 80, and
//! its log now ends at 70. There are two ways to find out:
//!
//! - The peer reconnects. The leader sets the 80 aside and compares logs again. It finds that it
//!   must resend from 71.
//! - While the leader compares logs, the peer reports less than 80. A delayed message looks the
//!   same, so the leader believes it only the second time in a row.

use std::mem;

use solder_base::types::Index;

#[derive(Debug, Default)]
pub(super) struct LossDetector {
    /// What the peer had acknowledged before it reconnected. 0 once that is confirmed or lost.
    matched_before_reconnect: Index,
    /// The peer's last response to a probe was below what it had acknowledged.
    is_suspected: bool,
}

impl LossDetector {
    pub(super) fn on_reconnect(&mut self, matched: Index) {
        self.matched_before_reconnect = self.matched_before_reconnect.max(matched);
    }

    pub(super) fn on_accepted(&mut self, matched: Index) {
        self.is_suspected = false;
        if self.matched_before_reconnect <= matched {
            self.matched_before_reconnect = Index(0);
        }
    }

    /// The leader must resend from `next`. If the peer had that entry before it reconnected,
    /// returns, only once, how far it had acknowledged.
    pub(super) fn on_resend_from(&mut self, next: Index) -> Option<Index> {
        if next > self.matched_before_reconnect {
            return None;
        }
        Some(mem::take(&mut self.matched_before_reconnect))
    }

    /// The peer has reported less than it had acknowledged. Returns true the second time in a row.
    pub(super) fn on_low_report(&mut self) -> bool {
        let is_confirmed = self.is_suspected;
        self.is_suspected = !is_confirmed;
        is_confirmed
    }
}
