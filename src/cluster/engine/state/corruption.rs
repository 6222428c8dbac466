//! Handles a checksum mismatch between members. It raises the CORRUPT alarm, and a member that
//! differs from the majority rejects all requests.
//!
//! Checksums are exchanged after each compaction. If no majority agrees, no single member can be
//! blamed, and the leader raises the alarm for `WHOLE_CLUSTER`.

use solder_base::types::{AlarmKind, NodeId, Revision};
use solder_raft_store::replica::{DigestScope, PeerMessage};

use super::alarms::WHOLE_CLUSTER;
use super::{EngineState, Event, RequestWaiter};
use crate::engine::checksums::Verdict;
use crate::threads::oneshot::Slot;

impl EngineState {
    /// Called when a compaction has been applied here. Compares `hash`, the running checksum of all
    /// applied changes, and schedules a second comparison of the keys at `revision`.
    pub(super) fn on_compacted(&mut self, subject: DigestScope, hash: u32, revision: Revision) {
        if !self.has_others() {
            return;
        }

        self.broadcast_checksum(subject, hash);
        self.alarms.checksum_revision = Some(revision);
    }

    /// Called when the alarms may have changed. An alarm about this member survives restarts until
    /// an operator clears it.
    pub(crate) fn apply_corrupt_alarm(&mut self, alarms_before: &[(NodeId, AlarmKind)]) {
        let own_alarm = (self.id(), AlarmKind::Corrupt);
        let had_alarm = alarms_before.contains(&own_alarm);
        let has_alarm = self.alarms.active.contains(&own_alarm);

        if had_alarm && !has_alarm {
            self.alarms.is_corrupt = false;
        }

        // A sole member has the only copy of the data, so it keeps serving.
        let is_new_alarm = has_alarm && !had_alarm;
        if is_new_alarm && self.has_others() && !self.alarms.is_corrupt {
            log::error!(
                "this member rejects all requests, because its data differs from the other \
                 members' data (alarm CORRUPT)"
            );
            self.mark_corrupt();
        }
    }

    /// Compares this member's checksum with the voters' checksums. Only voters send theirs, because
    /// no others count.
    pub(crate) fn broadcast_checksum(&mut self, subject: DigestScope, hash: u32) {
        let from = self.id();
        if self.is_voter(from) {
            let others = self.replica.node().membership().members().filter(|id| *id != from);
            for to in others {
                self.outbox.to_peers.push(PeerMessage::Digest { from, to, of: subject, hash });
            }
        }

        self.receive_checksum(subject, from, hash);
    }

    pub(super) fn receive_checksum(&mut self, subject: DigestScope, from: NodeId, hash: u32) {
        self.alarms.checksums.record(subject, from, hash);

        match self.alarms.checksums.compare(subject, self.id(), &self.membership().voters) {
            Verdict::LocalMismatch if !self.alarms.is_corrupt => self.on_local_mismatch(subject),
            Verdict::NoMajority if self.is_leader() => self.on_no_majority(subject),
            _ => {}
        }
    }

    fn on_local_mismatch(&mut self, subject: DigestScope) {
        let me = self.id();
        log::error!(
            "this member's data differs from the majority's data ({subject}), so it now rejects \
             all requests (CORRUPT). To repair it, run `solder member remove {me}` on another \
             member. Then stop this board, empty its data directory, and {}",
            self.rejoin_advice()
        );

        self.mark_corrupt();
        self.raise_alarm(me, AlarmKind::Corrupt);

        if self.is_leader() {
            let event = |request| Event::TransferLeader { request, to: None };
            self.submit(RequestWaiter::Done(Slot::new()), event);
        }
    }

    /// Refuses all requests from now on. Watches end with an error, since they might report changes
    /// that never happened.
    fn mark_corrupt(&mut self) {
        self.alarms.is_corrupt = true;
        self.watches.wake_all();
    }

    fn on_no_majority(&mut self, subject: DigestScope) {
        if self.alarms.active.contains(&(WHOLE_CLUSTER, AlarmKind::Corrupt)) {
            return;
        }

        log::error!(
            "the members' data differs ({subject}), and no majority agrees (CORRUPT). Compare the \
             members with `solder endpoint hashkv --cluster`, and decide whose data to keep. \
             Remove the other members, and join them again with empty data directories"
        );
        self.raise_alarm(WHOLE_CLUSTER, AlarmKind::Corrupt);
    }
}
