//! Handles a checksum mismatch between members. A member that differs from the majority is
//! repaired like a damaged member. Only operators and older versions raise the CORRUPT alarm for
//! one member, which then rejects all requests.
//!
//! Checksums are exchanged after each compaction. If no majority agrees, no single member can be
//! blamed, and the leader raises the alarm for `WHOLE_CLUSTER`.

use solder_base::types::{AlarmKind, NodeId};
use solder_raft_store::replica::{DigestScope, PeerMessage};

use super::EngineState;
use super::alarms::WHOLE_CLUSTER;
use crate::engine::checksums::Verdict;
use crate::threads::store_thread::StoreJob;

impl EngineState {
    /// Called when the alarms may have changed. An alarm about this member survives restarts until
    /// an operator clears it, or until the store has been replaced.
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
            log::error!("this member rejects all requests, because a CORRUPT alarm names it");
            self.alarms.is_corrupt = true;
            self.watches.wake_all();
        }
    }

    /// Compares this member's checksum with the voters' checksums. Only voters send theirs, because
    /// no others count.
    pub(crate) fn broadcast_checksum(&mut self, subject: DigestScope, hash: u32) {
        let from = self.id();
        if self.is_voter(from) && !self.is_repairing() {
            let others = self.replica.node().membership().members().filter(|id| *id != from);
            for to in others {
                self.outbox.to_peers.push(PeerMessage::Digest { from, to, of: subject, hash });
            }
        }

        self.receive_checksum(subject, from, hash);
    }

    pub(super) fn receive_checksum(&mut self, subject: DigestScope, from: NodeId, hash: u32) {
        if self.is_repairing() {
            return;
        }

        self.alarms.checksums.record(subject, from, hash);

        match self.alarms.checksums.compare(subject, self.id(), &self.membership().voters) {
            Verdict::LocalMismatch => self.on_local_mismatch(subject),
            Verdict::NoMajority if self.is_leader() => self.on_no_majority(subject),
            _ => {}
        }
    }

    fn on_local_mismatch(&mut self, subject: DigestScope) {
        self.stop_serving();
        let what = format!("its data differs from the majority's data: {subject}");
        self.outbox.to_store.push(StoreJob::Diverged(what));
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
