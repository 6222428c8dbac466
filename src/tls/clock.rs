//! The time at which certificates are checked, on a board whose clock may be wrong.
//!
//! Boards have no clock battery. After a power cut the clock shows 1970, or the time at which the board was last switched off,
//! until a time server answers; and that server may need the very store that waits for its peers. So, for certificates that a CA
//! signed:
//!
//! ```text
//! now = the latest of   the wall clock
//!                       the date of this release              (it cannot be earlier)
//!                       notBefore of the certificates shown   (their CA says that it is not earlier)
//! ```
//!
//! This is safe enough: signature, name and key are checked as usual, and only "not yet valid" is never a reason to refuse. That
//! date gives no protection against a holder of the key, since the CA itself has issued the certificate. "No longer valid" is
//! checked with the best time that the board knows: while its clock is behind, it accepts an expired certificate, as any machine
//! with such a clock would. A member that must be kept out permanently is removed from the cluster, and that needs no clock.
//!
//! A clock that is ahead makes valid certificates look expired. The board cannot detect that, so it does not guess: existing
//! connections go on, and new ones are refused with both times in the message.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rustls::{pki_types::UnixTime, time_provider::TimeProvider};

/// 2026-11-01, before this release was built. Raised with each release. It is written here, and not taken from the compiler, so
/// that the same source gives the same binary.
const RELEASED: Duration = Duration::from_secs(1_793_491_200);

/// Reads the system's clock, or a test's. See the module.
#[derive(Clone, Copy, derive_more::Debug)]
#[debug("Clock({:?})", self.wall())]
pub struct Clock(pub fn() -> SystemTime);

/// For certificates without an end, which are valid at any time.
pub const NO_CLOCK: Clock = Clock(|| SystemTime::UNIX_EPOCH);

impl Clock {
    fn wall(self) -> Duration {
        (self.0)().duration_since(UNIX_EPOCH).unwrap_or_default()
    }

    /// The wall clock's time, if it can be right.
    pub fn plausible(self) -> Option<Duration> {
        Some(self.wall()).filter(|now| *now >= RELEASED)
    }

    pub fn now(self) -> UnixTime {
        UnixTime::since_unix_epoch(self.wall().max(RELEASED))
    }
}

impl TimeProvider for Clock {
    fn current_time(&self) -> Option<UnixTime> {
        Some(self.now())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clock_before_the_release_is_ignored() {
        for clock in [Clock(|| UNIX_EPOCH), Clock(|| UNIX_EPOCH - Duration::from_secs(1))] {
            assert_eq!((clock.now().as_secs(), clock.plausible()), (RELEASED.as_secs(), None));
        }
        let later = Clock(|| UNIX_EPOCH + RELEASED + Duration::from_secs(5));
        assert_eq!(later.now().as_secs(), RELEASED.as_secs() + 5);
        assert_eq!(later.plausible(), Some(RELEASED + Duration::from_secs(5)));
    }
}
