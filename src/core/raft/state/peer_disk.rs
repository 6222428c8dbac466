//! What a peer has told the leader about its disk. `additions::disk` draws the conclusions.

#[derive(Debug, Default)]
pub(crate) struct PeerDisk {
    /// The peer last reported that it would accept proposals if it were the leader.
    is_available: bool,
    available_ticks: u32,
    is_full: bool,
    is_hung: bool,
    /// The disk is nearly full and no quorum needs the peer, so the leader sends it no entries.
    is_paused: bool,
}

impl PeerDisk {
    pub(crate) fn is_available(&self) -> bool {
        self.is_available
    }

    pub(crate) fn has_been_available_for(&self, ticks: u32) -> bool {
        self.available_ticks >= ticks
    }

    pub(crate) fn is_full(&self) -> bool {
        self.is_full
    }

    pub(crate) fn is_hung(&self) -> bool {
        self.is_hung
    }

    /// Neither nearly full nor hung.
    pub(crate) fn is_healthy(&self) -> bool {
        !self.is_full && !self.is_hung
    }

    pub(crate) fn is_paused(&self) -> bool {
        self.is_paused
    }

    pub(crate) fn tick(&mut self) {
        self.available_ticks =
            if self.is_available { self.available_ticks.saturating_add(1) } else { 0 };
    }

    pub(crate) fn on_heartbeat_ack(&mut self, has_space: bool) {
        self.is_hung = false;
        self.is_available = has_space;
    }

    /// The report lasts until the peer acknowledges a heartbeat again.
    pub(crate) fn on_hung_report(&mut self) {
        self.is_hung = true;
        self.is_available = false;
    }

    /// A silent peer's last report of free space is out of date.
    pub(crate) fn on_silence(&mut self) {
        self.is_available = false;
    }

    /// Returns whether that is a change.
    pub(crate) fn set_full(&mut self, is_full: bool) -> bool {
        std::mem::replace(&mut self.is_full, is_full) != is_full
    }

    pub(crate) fn pause_if_full(&mut self, is_needed: bool) {
        self.is_paused = self.is_full && !is_needed;
    }
}
