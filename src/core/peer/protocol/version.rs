//! The versions of the peer protocol, and the peers that are *too old* to share a cluster.
//!
//! | Solder | protocol versions | |
//! |---|---|---|
//! | 0.7 | 1 to 3 | protocol 3 serves every JSON call as a topic |
//! | 0.6 | 1 to 2 | |
//! | 0.5 | 1 to 2 | too old |
//! | 0.4 and older | 1 | too old |
//!
//! Versions 0.5 and 0.6 send the same greeting, so the refusal has to come from 0.5. It refuses a
//! greeting without bit 64 of `flags`, and from then on offers only protocol 2. Both versions always
//! set the bits 4, 16, 32 and 64, which can therefore have no other meaning yet.
//!
//! A greeting still offers protocol 1, so that a board that is too old responds. This board can
//! then say what to do, and learn of its own removal. A restore also needs the member list and the
//! credentials of running boards, whatever their version.

use std::ops::RangeInclusive;

/// The lowest protocol version that a member needs.
pub(crate) const MEMBER_MIN: u16 = 2;

/// The protocol versions that a greeting offers.
pub(super) const OFFERED: RangeInclusive<u16> = 1..=3;

/// Describes a board that is too old, with the fix.
pub(crate) const TOO_OLD: &str = "it runs Solder 0.5 or older, which cannot share a cluster with \
    this version. Stop all boards, upgrade them, and start them";

/// Whether a peer that offers these protocol versions cannot share a cluster with this version.
pub(super) fn is_too_old(offered: RangeInclusive<u16>) -> bool {
    // Version 0.6 also offers only protocol 2 to a board that it has last seen with 0.4. Its next
    // greeting has the whole range again.
    *offered.end() < MEMBER_MIN || offered == (2..=2)
}
