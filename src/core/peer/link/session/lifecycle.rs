//! Records the start and the end of a session, and reports them to the engine through the inbox.
//!
//! A peer counts as connected while it has a connection in its urgent lane. Connections in the bulk
//! lane do not count.
//!
//! The peer's greeting says what it remembers about this board (`PeerMemory`). The engine uses that
//! to detect that this board's storage has lost writes.

use std::time::Instant;

use solder_raft::PeerMemory;

use super::{PeerSession, SessionEnd};
use crate::link::PeerEvent;
use crate::protocol::{CloseReason, Greeting, PeerRejection, Purpose};

impl PeerSession<'_> {
    /// Adds the connection to its lane, and closes it if the peer is no longer acceptable. If it
    /// stays open, notifies the engine.
    pub(super) fn start(&self, theirs: &Greeting) {
        if !self.peer.check_incarnation(theirs.incarnation) {
            self.connection.close(CloseReason::NotMember);
        }

        let was_connected = self.lane.is_connected();
        self.lane.add(self.connection.clone());
        self.peer.counters.borrow_mut().connections[self.lane.purpose as usize] += 1;
        self.shared.on_accepted(self.peer.id);
        if self.is_urgent() {
            self.mark_peer_active(was_connected);
        }

        if let Some(reason) = self.reason_to_close() {
            self.connection.close(reason);
        }
        if self.connection.is_open() {
            self.report_start(theirs.memory, was_connected);
        }
    }

    /// Records a new urgent connection, and measures its round trip.
    fn mark_peer_active(&self, was_connected: bool) {
        let liveness = &self.peer.liveness;
        liveness.reported_lost.set(false);
        self.peer.record_response();
        self.peer.ping(self.connection);

        if !was_connected {
            liveness.active_since.set(Some(Instant::now()));
            liveness.inactive_since.set(None);
            log::info!("connected with member {}", self.peer.id);
        }
    }

    /// Returns a reason to close the session immediately. Since the greeting, the member table may
    /// have changed or shutdown may have begun.
    fn reason_to_close(&self) -> Option<CloseReason> {
        if self.shared.is_stopping.get() {
            Some(CloseReason::Stopping)
        } else if self.shared.table.removed.borrow().contains(&self.peer.id) {
            Some(CloseReason::Removed)
        } else if !self.shared.is_current(self.peer) {
            Some(CloseReason::NotMember)
        } else if !self.peer.key_matches(self.connection.peer_keys.as_ref()) {
            Some(CloseReason::WrongKey)
        } else {
            None
        }
    }

    /// Reports the peer's memory to the engine, and then `Connected` if the urgent lane had no
    /// connection before.
    fn report_start(&self, memory: PeerMemory, was_connected: bool) {
        // The engine must check the peer's memory before it handles the peer's messages. The urgent
        // lane normally delivers it. But if the peer has not seen this run of this process yet, a
        // bulk connection may be the first, so it delivers the memory too.
        let remembers_other_run = memory.start != self.shared.local.start;
        if self.is_urgent() || remembers_other_run {
            self.shared.inbox.push(PeerEvent::MemoryReport { by: self.peer.id, memory });
        }

        if self.is_urgent() && !was_connected {
            self.shared.inbox.push(PeerEvent::Connected(self.peer.id));
        }
    }

    /// Removes the connection from its lane and reports the end. If this board began the close,
    /// that counts as the cause, unless it closed because of invalid input.
    pub(super) fn finish(&self, end: SessionEnd) {
        let is_last = self.lane.remove(self.connection);
        if self.lane.purpose == Purpose::Bulk {
            self.peer.on_bulk_lost();
        }

        let end = match self.connection.close_reason() {
            None | Some(CloseReason::Malformed) => end,
            Some(_) => SessionEnd::ClosedLocally,
        };
        self.report_end(&end);
        if self.is_urgent() && is_last {
            self.mark_peer_inactive(&end);
        }

        self.shared.remove_idle_guest(self.peer);
    }

    /// Logs why the session ended, or notifies the engine if the peer has rejected this board.
    fn report_end(&self, end: &SessionEnd) {
        let id = self.peer.id;
        let purpose = self.lane.purpose;

        match end {
            SessionEnd::Bye(CloseReason::Removed) => {
                self.shared.on_rejected(id, PeerRejection::Removed)
            }
            SessionEnd::Bye(CloseReason::NotMember) => {
                self.shared.on_rejected(id, PeerRejection::NotMember)
            }
            SessionEnd::Io(error) => log::debug!("{purpose} connection with member {id}: {error}"),
            SessionEnd::Bye(CloseReason::Replaced) => self.shared.warn_throttled(&format!(
                "member {id} has a newer {purpose} connection from member {}. Check whether \
                 another board uses this ID",
                self.shared.local.id
            )),
            SessionEnd::Bye(reason) => {
                log::debug!("member {id} closed the {purpose} connection: {reason:?}")
            }
            SessionEnd::ClosedByPeer | SessionEnd::ClosedLocally | SessionEnd::Malformed(_) => {}
        }
    }

    /// Records the end of the last urgent connection. The engine gets `Disconnected` only if the
    /// peer closed it or is stopping. A network failure does not show that the peer's process has
    /// exited.
    fn mark_peer_inactive(&self, end: &SessionEnd) {
        let id = self.peer.id;
        let liveness = &self.peer.liveness;

        let inactive_since = self.peer.unresponsive_since().unwrap_or_else(Instant::now);
        liveness.active_since.set(None);
        liveness.inactive_since.set(Some(inactive_since));
        if !matches!(end, SessionEnd::ClosedLocally) {
            log::info!("connection with member {id} lost");
        }

        let has_exited =
            matches!(end, SessionEnd::ClosedByPeer | SessionEnd::Bye(CloseReason::Stopping));
        if has_exited && !liveness.reported_lost.get() {
            liveness.reported_lost.set(true);
            self.shared.inbox.push(PeerEvent::Disconnected(id));
        }
    }
}
