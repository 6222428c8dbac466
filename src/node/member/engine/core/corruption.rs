//! Handles a checksum mismatch between members. It raises the CORRUPT alarm, and a member that differs from the
//! majority rejects all requests.

use solder_base::types::{AlarmKind, NodeId, Revision};
use solder_core::replica::{DigestOf, PeerMessage};

use super::{Core, Event, Waiter};
use crate::member::{engine::checksums::Verdict, threads::reply::Slot};

impl Core {
    /// Called when a compaction has been applied here.
    pub(super) fn compacted(&mut self, of: DigestOf, hash: u32, revision: Revision) {
        if !self.has_others() {
            return;
        }
        self.digested(of, hash);
        self.alarms.keys_to_check = Some(revision);
    }

    /// Called when the alarms may have changed. An alarm about this member survives restarts until an operator clears
    /// it.
    pub(crate) fn heed_corruption(&mut self, alarms_before: &[(NodeId, AlarmKind)]) {
        let own = (self.me(), AlarmKind::Corrupt);
        match (alarms_before.contains(&own), self.alarms.active.contains(&own)) {
            (true, false) => self.alarms.is_corrupt = false,
            // A sole member has the only copy of the data, so it keeps serving.
            (false, true) if self.has_others() && !self.alarms.is_corrupt => {
                log::error!(
                    "this member refuses all requests: its data differs from the other members' data, as the alarm CORRUPT says"
                );
                self.fall_silent();
            }
            _ => {}
        }
    }

    /// Compares this member's checksum with the voters' checksums. Only voters send theirs, because no others count.
    pub(crate) fn digested(&mut self, of: DigestOf, hash: u32) {
        let from = self.me();
        let votes = self.is_voter(from);
        let others = self.replica.node().membership().members().filter(|id| votes && *id != from);
        self.outbox.to_peers.extend(others.map(|to| PeerMessage::Digest { from, to, of, hash }));
        self.hear_digest(of, from, hash);
    }

    pub(super) fn hear_digest(&mut self, of: DigestOf, from: NodeId, hash: u32) {
        self.alarms.digests.hear(of, from, hash);
        match self.alarms.digests.judge(of, self.me(), &self.membership().voters) {
            Verdict::WeDiffer if !self.alarms.is_corrupt => self.we_differ(of),
            Verdict::NobodyKnows if self.is_leader() => self.nobody_knows(of),
            _ => {}
        }
    }

    fn we_differ(&mut self, of: DigestOf) {
        let me = self.me();
        log::error!(
            "this member's data differs from that of the majority ({of}): it refuses all requests from now on (CORRUPT). To \
             repair it: `solder member remove {me}` at another member, stop this one, clear its whole data directory, and {}",
            self.way_back()
        );
        self.fall_silent();
        self.raise_alarm(me, AlarmKind::Corrupt);
        if self.is_leader() {
            self.submit(Waiter::Done(Slot::new()), |request| Event::TransferLeader { request, to: None });
        }
    }

    /// Refuses all requests from now on. Watches end with an error, since they might report changes that never happened.
    fn fall_silent(&mut self) {
        self.alarms.is_corrupt = true;
        self.watches.wake_all();
    }

    fn nobody_knows(&mut self, of: DigestOf) {
        if self.alarms.active.contains(&(NodeId(0), AlarmKind::Corrupt)) {
            return;
        }
        log::error!(
            "the members' data differs ({of}), and no majority agrees (CORRUPT): compare them by `solder endpoint hashkv \
             --cluster` and decide whose data to keep; remove the others, and let them join again with empty data directories"
        );
        self.raise_alarm(NodeId(0), AlarmKind::Corrupt);
    }
}
