//! The small writes that a board may still make when the store is full.
//!
//! A *reserve* is space beyond the store's quota. It is refilled when its writes have been
//! compacted, when the store has space again, and when the board restarts.

/// The reason for a write beyond the store's quota. Each purpose has its own reserve on each board,
/// so that frequent writes of one kind cannot use up the space for another.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ReservePurpose {
    name: &'static str,
    limit_bytes: u64,
}

impl ReservePurpose {
    /// A rare, small write that prevents harm, such as replacing the CA of a stolen card.
    pub const SAFETY: ReservePurpose = ReservePurpose::new("safety", 64 << 10);

    /// Defines a purpose. Its `name` must be unique, because equal purposes share a reserve.
    pub const fn new(name: &'static str, limit_bytes: u64) -> ReservePurpose {
        ReservePurpose { name, limit_bytes }
    }

    /// The size of the reserve.
    pub fn limit_bytes(self) -> u64 {
        self.limit_bytes
    }
}
