//! The versions of the peer protocol, and the peers that are *too old* to share a cluster.
//!
//! | Solder | protocol versions | |
//! |---|---|---|
//! | 0.5 and newer | 1 to 2 | protocol 2 adds the comparison of histories |
//! | 0.4 and older | 1 | too old |
//!
//! A greeting still offers protocol 1, so that a board that is too old responds. This board can
//! then say what to do, and learn of its own removal. A restore also needs the member list and the
//! credentials of running boards, whatever their version.

use std::ops::RangeInclusive;

/// The lowest protocol version that a member needs.
pub(crate) const MEMBER_MIN: u16 = 2;

/// The protocol versions that a greeting offers.
pub(super) const OFFERED: RangeInclusive<u16> = 1..=2;

/// Describes a board that is too old, with the fix.
pub(crate) const TOO_OLD: &str = "it runs Solder 0.4 or older, which cannot share a cluster with \
    this version. Stop all boards, upgrade them, and start them";
