//! Steps of a store copy that the cluster simulator rarely reaches.

use solder_base::types::{Bytes, Entry, EntryId, KeyRev, Lineage, NodeId, Payload, ProposalId};
use solder_mvcc::store::TransferId;
use solder_replica::{TransferChunk, TransferDone, TransferJob, TransferSession, jobs};

use crate::mvcc::store::commands::put;
use crate::mvcc::store::fixture::StoreFixture;

/// A quorum loses a whole term while a member copies the store, and uses the term again.
#[test]
fn a_resumed_copy_does_not_mix_two_histories() {
    let mut sender = StoreFixture::new();
    sender.apply_ok(&put("lamp", "on"));
    let base = sender.store.pin_transfer(TransferId(1)).unwrap();
    let slice = sender.store.transfer_slice(KeyRev::default(), 1 << 20).unwrap();

    let mut receiver = StoreFixture::new().store;
    receiver.receive_begin_fresh(base).unwrap();
    let mut receive = |proposal| {
        let sender_lineage = lineage(proposal);
        let piece = Box::new(TransferChunk { slice: slice.clone(), tail: None, sender_lineage });
        let job = TransferJob::Store { session: TransferSession(1), piece };
        let done = jobs::transfer(&mut receiver, job, 1 << 20).unwrap().unwrap();
        (matches!(done, TransferDone::Rejected { .. }), receiver.receive_mark().unwrap().cursor)
    };

    assert_eq!(receive(7), (false, slice.next));
    assert_eq!(receive(7), (false, slice.next));
    assert_eq!(receive(8), (true, KeyRev::default()));
}

/// A history with one term, whose first proposal has this number.
fn lineage(proposal: u64) -> Lineage {
    let id = ProposalId { origin: NodeId(1), number: proposal };
    let payload = Payload::Command { id, data: Bytes::new() };
    let mut lineage = Lineage::default().up_to(EntryId::default());
    lineage.record(&Entry { id: EntryId::new(1, 1), payload: Payload::Empty });
    lineage.record(&Entry { id: EntryId::new(1, 2), payload });
    lineage
}
