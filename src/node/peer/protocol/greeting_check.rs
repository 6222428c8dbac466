//! Decides from the greetings whether to accept a connection. It does no I/O.
//!
//! The *greeting* is the first message that each side of a connection sends. An *incarnation* is
//! the random ID of a board's data directory, so it changes if the disk is wiped. A *guest* is a
//! caller from this cluster that this board's member table does not list, such as a new leader that
//! it has not learned of yet. A member is *recovered* when an operator makes a new cluster from its
//! data.
//!
//! The `check_` functions return the reason for a rejection, or `None` to accept. `ours` is this
//! board's greeting, and `theirs` is the other side's.

use std::collections::BTreeSet;

use solder_base::types::{ClusterId, NodeId};

use super::{Greeting, PeerRejection};

/// What this board knows about the sender of a greeting.
pub(crate) struct CallerInfo<'a> {
    pub(crate) is_member: bool,
    /// The incarnation in the member table for the caller's id; 0: unknown.
    pub(crate) incarnation: u64,
    /// The caller presented the key that the table lists for its ID, or the table lists none. For a
    /// guest, the caller presented a certificate for its ID.
    pub(crate) key_matches: bool,
    /// The caller presented a certificate, or this board does not require one.
    pub(crate) has_certificate: bool,
    pub(crate) removed: &'a BTreeSet<NodeId>,
    /// See `PeerTable::accepts_guests`.
    pub(crate) accepts_guests: bool,
    pub(crate) has_guest_slot: bool,
}

/// Checks the greeting of a caller. The first failed check gives the reason.
///
/// 1. Every caller needs a common protocol version and a certificate, if one is required. It must
///    be of this cluster, address this board, and have an ID that is neither this board's nor
///    removed.
/// 2. A listed member is accepted if its key and its incarnation match.
/// 3. Any other caller is a guest. Guests must be allowed, and it needs an ID, a certificate for
///    that ID, and a free slot.
pub(crate) fn check_incoming(
    ours: &Greeting,
    theirs: &Greeting,
    caller: &CallerInfo<'_>,
) -> Option<PeerRejection> {
    let refusal = match () {
        () if ours.common_version(theirs).is_none() => PeerRejection::VersionMismatch,
        () if !caller.has_certificate => PeerRejection::NoCertificate,
        () if theirs.cluster != ours.cluster => PeerRejection::OtherCluster,
        () if theirs.to != ours.from => PeerRejection::WrongMember,
        () if theirs.from == ours.from => PeerRejection::DuplicateId,
        () if caller.removed.contains(&theirs.from) => PeerRejection::Removed,
        () if caller.is_member && !caller.key_matches => PeerRejection::WrongKey,
        () if caller.incarnation != 0 && caller.incarnation != theirs.incarnation => {
            PeerRejection::WipedDisk
        }
        () if caller.is_member => return None,
        () if !caller.accepts_guests || theirs.from == NodeId(0) => PeerRejection::NotMember,
        () if !caller.key_matches => PeerRejection::WrongKey,
        () if !caller.has_guest_slot => PeerRejection::Busy,
        () => return None,
    };
    Some(refusal)
}

/// Whether the caller knows this board's ID with a different incarnation, that is, a different data
/// directory.
pub(crate) fn is_wrong_incarnation(ours: &Greeting, theirs: &Greeting) -> bool {
    let is_for_us =
        theirs.cluster == ours.cluster && theirs.to == ours.from && theirs.from != ours.from;
    is_for_us && theirs.your_incarnation != 0 && theirs.your_incarnation != ours.incarnation
}

/// Whether the two boards were in one cluster until one of them was recovered. Recovery keeps the
/// member ID and the incarnation.
pub(crate) fn is_split_by_recovery(caller: &Greeting, callee: &Greeting) -> bool {
    let same_incarnation =
        caller.your_incarnation != 0 && caller.your_incarnation == callee.incarnation;
    caller.cluster != callee.cluster && caller.to == callee.from && same_incarnation
}

/// Whether the caller belongs to the cluster from whose backup the callee was restored. `former`
/// has the incarnations of that cluster's members. Either board may have joined after the backup.
/// If both did, as after an earlier restore, only their common CA shows that they belong together.
pub(crate) fn is_split_by_restore(
    caller: &Greeting,
    callee_cluster: ClusterId,
    former: &BTreeSet<u64>,
    has_same_ca: bool,
) -> bool {
    let is_known =
        former.contains(&caller.incarnation) || former.contains(&caller.your_incarnation);
    let is_related = is_known || (has_same_ca && !former.is_empty());
    is_related && caller.cluster != callee_cluster
}

/// Checks the greeting that the dialled member sent in response.
pub(crate) fn check_response(ours: &Greeting, theirs: &Greeting) -> Option<PeerRejection> {
    match () {
        () if theirs.refusal.is_some() => theirs.refusal,
        () if ours.common_version(theirs).is_none() => Some(PeerRejection::VersionMismatch),
        () if theirs.cluster != ours.cluster => Some(PeerRejection::OtherCluster),
        () if theirs.from != ours.to || theirs.to != ours.from => Some(PeerRejection::WrongMember),
        () if theirs.purpose != ours.purpose => Some(PeerRejection::WrongMember),
        () => None,
    }
}

/// Checks a greeting for a member list or join request. These need a common version and purpose,
/// but no IDs.
pub(crate) fn check_anonymous(ours: &Greeting, theirs: &Greeting) -> Option<PeerRejection> {
    match () {
        () if theirs.refusal.is_some() => theirs.refusal,
        () if ours.common_version(theirs).is_none() => Some(PeerRejection::VersionMismatch),
        () if theirs.purpose != ours.purpose => Some(PeerRejection::WrongMember),
        () => None,
    }
}

#[cfg(test)]
mod tests {
    use solder_base::types::ProcessStart;
    use solder_core::raft::PeerMemory;

    use super::*;
    use crate::peer::protocol::greeting::Purpose;

    const MINE: Greeting = Greeting {
        min_version: 2,
        max_version: 3,
        purpose: Purpose::Urgent,
        refusal: None,
        cluster: ClusterId(5),
        from: NodeId(1),
        to: NodeId(2),
        frame_bytes_max: 1,
        incarnation: 6,
        your_incarnation: 0,
        has_leader: false,
        reports_conditions: false,
        reports_retention: false,
        start: ProcessStart::NONE,
        memory: PeerMemory::NONE,
    };

    const THEIRS: Greeting = Greeting { from: NodeId(2), to: NodeId(1), ..MINE };

    fn check(
        theirs: Greeting,
        is_member: bool,
        accepts_guests: bool,
        has_guest_slot: bool,
    ) -> Option<PeerRejection> {
        let incarnation = if is_member { MINE.incarnation } else { 0 };
        let removed = BTreeSet::from([NodeId(9)]);
        let caller = CallerInfo {
            is_member,
            incarnation,
            key_matches: true,
            has_certificate: true,
            removed: &removed,
            accepts_guests,
            has_guest_slot,
        };
        check_incoming(&MINE, &theirs, &caller)
    }

    #[test]
    fn callers() {
        let member = |theirs| check(theirs, true, false, false);
        assert_eq!(member(THEIRS), None);
        assert_eq!(member(Greeting { min_version: 3, max_version: 9, ..THEIRS }), None);
        assert_eq!(
            member(Greeting { min_version: 4, max_version: 9, ..THEIRS }),
            Some(PeerRejection::VersionMismatch)
        );
        assert_eq!(
            member(Greeting { min_version: 1, max_version: 1, ..THEIRS }),
            Some(PeerRejection::VersionMismatch)
        );
        assert_eq!(
            member(Greeting { cluster: ClusterId(6), ..THEIRS }),
            Some(PeerRejection::OtherCluster)
        );
        assert_eq!(member(Greeting { to: NodeId(3), ..THEIRS }), Some(PeerRejection::WrongMember));
        assert_eq!(
            member(Greeting { from: NodeId(1), ..THEIRS }),
            Some(PeerRejection::DuplicateId)
        );
        assert_eq!(member(Greeting { incarnation: 7, ..THEIRS }), Some(PeerRejection::WipedDisk));
        assert_eq!(
            check(Greeting { incarnation: 7, ..THEIRS }, false, true, true),
            None,
            "not known yet"
        );
        let removed = Greeting { from: NodeId(9), ..THEIRS };
        assert_eq!(check(removed, true, true, true), Some(PeerRejection::Removed));
        assert_eq!(check(THEIRS, false, false, true), Some(PeerRejection::NotMember));
        assert_eq!(check(THEIRS, false, true, false), Some(PeerRejection::Busy));
        assert_eq!(check(THEIRS, false, true, true), None);
        let nobody = Greeting { from: NodeId(0), ..THEIRS };
        assert_eq!(check(nobody, false, true, true), Some(PeerRejection::NotMember));
    }

    #[test]
    fn callers_that_know_this_board_with_other_data() {
        let your_incarnation = |your_incarnation| {
            is_wrong_incarnation(&MINE, &Greeting { your_incarnation, ..THEIRS })
        };
        assert!(your_incarnation(7) && !your_incarnation(MINE.incarnation) && !your_incarnation(0));
        let stranger = Greeting { your_incarnation: 7, cluster: ClusterId(6), ..THEIRS };
        assert!(!is_wrong_incarnation(&MINE, &stranger), "of another cluster");
        assert!(
            !is_wrong_incarnation(
                &MINE,
                &Greeting { your_incarnation: 7, to: NodeId(3), ..THEIRS }
            ),
            "of another member"
        );
        assert!(
            !is_wrong_incarnation(
                &MINE,
                &Greeting { your_incarnation: 7, from: NodeId(1), ..THEIRS }
            ),
            "of itself"
        );
    }

    #[test]
    fn questions() {
        let ask = Greeting {
            purpose: Purpose::MemberList,
            cluster: ClusterId(0),
            from: NodeId(0),
            to: NodeId(0),
            ..MINE
        };
        let asked = Greeting { cluster: ClusterId(5), from: NodeId(2), ..ask };
        assert_eq!((check_anonymous(&ask, &asked), check_anonymous(&asked, &ask)), (None, None));
        let newer = Greeting { min_version: 4, max_version: 9, ..asked };
        assert_eq!(check_anonymous(&ask, &newer), Some(PeerRejection::VersionMismatch));
        let refused = Greeting { refusal: Some(PeerRejection::VersionMismatch), ..asked };
        assert_eq!(check_anonymous(&ask, &refused), Some(PeerRejection::VersionMismatch));
        assert_eq!(check_anonymous(&ask, &MINE), Some(PeerRejection::WrongMember));
    }

    #[test]
    fn answers() {
        assert_eq!(check_response(&MINE, &THEIRS), None);
        let refused = Greeting { refusal: Some(PeerRejection::Removed), ..THEIRS };
        assert_eq!(check_response(&MINE, &refused), Some(PeerRejection::Removed));
        assert_eq!(
            check_response(&MINE, &Greeting { from: NodeId(3), ..THEIRS }),
            Some(PeerRejection::WrongMember)
        );
        assert_eq!(
            check_response(&MINE, &Greeting { to: NodeId(3), ..THEIRS }),
            Some(PeerRejection::WrongMember)
        );
        assert_eq!(
            check_response(&MINE, &Greeting { cluster: ClusterId(6), ..THEIRS }),
            Some(PeerRejection::OtherCluster)
        );
        assert_eq!(
            check_response(&MINE, &Greeting { min_version: 9, max_version: 9, ..THEIRS }),
            Some(PeerRejection::VersionMismatch)
        );
    }
}
