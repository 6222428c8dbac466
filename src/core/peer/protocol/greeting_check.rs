//! Decides from the greetings whether to accept a connection. It does no I/O.
//!
//! The checks involve the [incarnation](crate::Options::incarnation) of each board,
//! [guests](crate::PeerTable::accepts_guests), and [recovered](crate::link::DialError::LeftCluster)
//! members.
//!
//! The `check_` functions return the reason for a rejection, or `None` to accept. `ours` is this
//! board's greeting, and `theirs` is the other side's.
//!
//! A greeting has the sender's `incarnation`, and in `your_incarnation` the value that the sender
//! expects of the receiver, or 0 if it knows none. The `is_` functions use these to explain why two
//! boards no longer belong together.
//!
//! A board with a known ID and a new incarnation has lost its votes with its disk, so peers reject
//! it. If the founder loses its disk and founds the cluster again, it knows no other member. Only
//! `your_incarnation` then tells it that it is not the member that the others remember.

use std::collections::BTreeSet;

use solder_base::types::{ClusterId, NodeId};

use super::{Greeting, PeerRejection};

/// What this board knows about the sender of a greeting.
pub(crate) struct CallerInfo<'a> {
    /// The caller is in the member table, or is already connected as a guest.
    pub(crate) is_known: bool,
    /// The incarnation in the member table for the caller's id; 0: unknown.
    pub(crate) incarnation: u64,
    /// The caller presented the key that the table lists for its ID, or the table lists none. For a
    /// guest, the caller presented a certificate for its ID.
    pub(crate) key_matches: bool,
    /// The caller presented a certificate, or this board does not require one.
    pub(crate) has_certificate: bool,
    pub(crate) removed: &'a BTreeSet<NodeId>,
    /// Non-leaders accept guests, because their member table may be out of date.
    pub(crate) accepts_guests: bool,
    /// The limit on the number of guests is not reached.
    pub(crate) has_guest_slot: bool,
}

/// Checks the greeting of a caller. The first failed check gives the reason.
///
/// 1. Every caller needs a common protocol version and a certificate, if one is required. It must
///    be of this cluster, address this board, and have an ID that is neither this board's nor
///    removed.
/// 2. A known caller is accepted if its key and its incarnation match.
/// 3. Any other caller is a new guest. Guests must be allowed, and it needs an ID, a certificate
///    for that ID, and a free slot.
pub(crate) fn check_incoming(
    ours: &Greeting,
    theirs: &Greeting,
    caller: &CallerInfo<'_>,
) -> Option<PeerRejection> {
    if ours.common_version(theirs).is_none() {
        return Some(PeerRejection::VersionMismatch);
    }
    if !caller.has_certificate {
        return Some(PeerRejection::NoCertificate);
    }

    if theirs.cluster != ours.cluster {
        return Some(PeerRejection::OtherCluster);
    }
    if theirs.to != ours.from {
        return Some(PeerRejection::WrongMember);
    }
    if theirs.from == ours.from {
        return Some(PeerRejection::DuplicateId);
    }
    if caller.removed.contains(&theirs.from) {
        return Some(PeerRejection::Removed);
    }

    if caller.is_known && !caller.key_matches {
        return Some(PeerRejection::WrongKey);
    }
    if caller.incarnation != 0 && caller.incarnation != theirs.incarnation {
        return Some(PeerRejection::WipedDisk);
    }

    if caller.is_known { None } else { check_guest(theirs, caller) }
}

fn check_guest(theirs: &Greeting, caller: &CallerInfo<'_>) -> Option<PeerRejection> {
    if !caller.accepts_guests || theirs.from == NodeId(0) {
        Some(PeerRejection::NotMember)
    } else if !caller.key_matches {
        Some(PeerRejection::WrongKey)
    } else if !caller.has_guest_slot {
        Some(PeerRejection::Busy)
    } else {
        None
    }
}

/// Whether the caller knows this board's ID with a different incarnation, that is, a different data
/// directory.
pub(crate) fn is_wrong_incarnation(ours: &Greeting, theirs: &Greeting) -> bool {
    let is_for_us =
        theirs.cluster == ours.cluster && theirs.to == ours.from && theirs.from != ours.from;
    is_for_us && theirs.your_incarnation != 0 && theirs.your_incarnation != ours.incarnation
}

/// Whether the two boards were in one cluster until one of them was recovered. Recovery keeps the
/// member ID and the incarnation. A caller that has never stored the callee's incarnation relies on
/// the callee, which confirms the incarnation of a former member.
pub(crate) fn is_split_by_recovery(caller: &Greeting, callee: &Greeting) -> bool {
    let same_incarnation = match caller.your_incarnation {
        0 => caller.incarnation != 0 && callee.your_incarnation == caller.incarnation,
        known => known == callee.incarnation,
    };
    caller.cluster != callee.cluster && caller.to == callee.from && same_incarnation
}

/// Whether the caller still runs the cluster from whose backup the callee was restored. A restore
/// creates a new cluster ID. `former` has the incarnations of the members in the backup, and is
/// empty if the callee was never restored.
pub(crate) fn is_split_by_restore(
    caller: &Greeting,
    callee_cluster: ClusterId,
    former: &BTreeSet<u64>,
    has_same_ca: bool,
) -> bool {
    // Either board may have joined after the backup was taken, so one match is enough.
    let is_caller_in_backup = former.contains(&caller.incarnation);
    let is_dialled_member_in_backup = former.contains(&caller.your_incarnation);

    // If neither is in the backup, as after an earlier restore, only their common certificate
    // authority (CA) shows that they belong together.
    let was_restored = !former.is_empty();
    let is_related =
        is_caller_in_backup || is_dialled_member_in_backup || (was_restored && has_same_ca);
    is_related && caller.cluster != callee_cluster
}

/// Checks the greeting that the dialled member sent in response.
pub(crate) fn check_response(ours: &Greeting, theirs: &Greeting) -> Option<PeerRejection> {
    let ids_match = theirs.from == ours.to && theirs.to == ours.from;

    if theirs.refusal.is_some() {
        theirs.refusal
    } else if ours.common_version(theirs).is_none() {
        Some(PeerRejection::VersionMismatch)
    } else if theirs.cluster != ours.cluster {
        Some(PeerRejection::OtherCluster)
    } else if !ids_match || theirs.purpose != ours.purpose {
        Some(PeerRejection::WrongMember)
    } else {
        None
    }
}

/// Checks a greeting for a member list or join request. These need a common version and purpose,
/// but no IDs.
pub(crate) fn check_anonymous(ours: &Greeting, theirs: &Greeting) -> Option<PeerRejection> {
    if theirs.refusal.is_some() {
        theirs.refusal
    } else if ours.common_version(theirs).is_none() {
        Some(PeerRejection::VersionMismatch)
    } else if theirs.purpose != ours.purpose {
        Some(PeerRejection::WrongMember)
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use solder_base::types::ProcessStart;
    use solder_raft::PeerMemory;

    use super::PeerRejection::*;
    use super::*;
    use crate::protocol::greeting::Purpose;

    const OURS: Greeting = Greeting {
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
        start: ProcessStart::NONE,
        memory: PeerMemory::NONE,
    };

    const THEIRS: Greeting = Greeting { from: NodeId(2), to: NodeId(1), ..OURS };

    static NONE_REMOVED: BTreeSet<NodeId> = BTreeSet::new();

    /// A listed member, calling a board that accepts no guests.
    fn member() -> CallerInfo<'static> {
        CallerInfo {
            is_known: true,
            incarnation: THEIRS.incarnation,
            key_matches: true,
            has_certificate: true,
            removed: &NONE_REMOVED,
            accepts_guests: false,
            has_guest_slot: false,
        }
    }

    /// An unlisted member, calling a board that has a slot for a guest.
    fn guest() -> CallerInfo<'static> {
        CallerInfo {
            is_known: false,
            incarnation: 0,
            accepts_guests: true,
            has_guest_slot: true,
            ..member()
        }
    }

    #[test]
    fn a_member_needs_a_common_version() {
        let check = |min_version, max_version| {
            check_incoming(&OURS, &Greeting { min_version, max_version, ..THEIRS }, &member())
        };

        assert_eq!(check(3, 9), None);
        assert_eq!(check(4, 9), Some(VersionMismatch));
        assert_eq!(check(1, 1), Some(VersionMismatch));
    }

    #[test]
    fn a_member_needs_matching_ids() {
        let check = |theirs: Greeting| check_incoming(&OURS, &theirs, &member());

        assert_eq!(check(THEIRS), None);
        assert_eq!(check(Greeting { cluster: ClusterId(6), ..THEIRS }), Some(OtherCluster));
        assert_eq!(check(Greeting { to: NodeId(3), ..THEIRS }), Some(WrongMember));
        assert_eq!(check(Greeting { from: NodeId(1), ..THEIRS }), Some(DuplicateId));
        assert_eq!(check(Greeting { incarnation: 7, ..THEIRS }), Some(WipedDisk));
    }

    #[test]
    fn rejects_only_the_removed_member() {
        let removed = BTreeSet::from([NodeId(9)]);
        let caller = CallerInfo {
            removed: &removed,
            accepts_guests: true,
            has_guest_slot: true,
            ..member()
        };
        let from_removed = Greeting { from: NodeId(9), ..THEIRS };

        assert_eq!(check_incoming(&OURS, &from_removed, &caller), Some(Removed));
        assert_eq!(check_incoming(&OURS, &THEIRS, &caller), None);
    }

    #[test]
    fn a_guest_needs_permission_and_a_slot() {
        let check = |caller: CallerInfo<'_>| check_incoming(&OURS, &THEIRS, &caller);

        assert_eq!(check(guest()), None);
        assert_eq!(check(CallerInfo { accepts_guests: false, ..guest() }), Some(NotMember));
        assert_eq!(check(CallerInfo { has_guest_slot: false, ..guest() }), Some(Busy));
    }

    #[test]
    fn a_guest_needs_an_id_but_may_have_any_incarnation() {
        let check = |theirs: Greeting| check_incoming(&OURS, &theirs, &guest());

        assert_eq!(check(Greeting { from: NodeId(0), ..THEIRS }), Some(NotMember));
        assert_eq!(check(Greeting { incarnation: 7, ..THEIRS }), None);
    }

    #[test]
    fn detects_a_caller_that_knows_another_incarnation_of_this_board() {
        let is_wrong = |theirs: Greeting| is_wrong_incarnation(&OURS, &theirs);
        let mismatch = Greeting { your_incarnation: 7, ..THEIRS };

        assert!(is_wrong(mismatch));
        assert!(!is_wrong(Greeting { your_incarnation: OURS.incarnation, ..THEIRS }));
        assert!(!is_wrong(Greeting { your_incarnation: 0, ..THEIRS }));

        assert!(!is_wrong(Greeting { cluster: ClusterId(6), ..mismatch }), "from another cluster");
        assert!(!is_wrong(Greeting { to: NodeId(3), ..mismatch }), "for another member");
        assert!(!is_wrong(Greeting { from: NodeId(1), ..mismatch }), "from this member");
    }

    #[test]
    fn an_anonymous_request_needs_only_a_common_version_and_purpose() {
        let request = Greeting {
            purpose: Purpose::MemberList,
            cluster: ClusterId(0),
            from: NodeId(0),
            to: NodeId(0),
            ..OURS
        };
        let response = Greeting { cluster: ClusterId(5), from: NodeId(2), ..request };
        assert_eq!(check_anonymous(&request, &response), None);
        assert_eq!(check_anonymous(&response, &request), None);

        let newer = Greeting { min_version: 4, max_version: 9, ..response };
        assert_eq!(check_anonymous(&request, &newer), Some(VersionMismatch));

        let refused = Greeting { refusal: Some(VersionMismatch), ..response };
        assert_eq!(check_anonymous(&request, &refused), Some(VersionMismatch));

        assert_eq!(check_anonymous(&request, &OURS), Some(WrongMember));
    }

    #[test]
    fn a_response_must_be_an_acceptance_from_the_dialled_member() {
        let check = |theirs: Greeting| check_response(&OURS, &theirs);

        assert_eq!(check(THEIRS), None);
        assert_eq!(check(Greeting { refusal: Some(Removed), ..THEIRS }), Some(Removed));
        assert_eq!(check(Greeting { from: NodeId(3), ..THEIRS }), Some(WrongMember));
        assert_eq!(check(Greeting { to: NodeId(3), ..THEIRS }), Some(WrongMember));
        assert_eq!(check(Greeting { cluster: ClusterId(6), ..THEIRS }), Some(OtherCluster));

        let newer = Greeting { min_version: 9, max_version: 9, ..THEIRS };
        assert_eq!(check(newer), Some(VersionMismatch));
    }
}
