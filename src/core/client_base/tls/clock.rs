//! The time at which certificates are checked, on a board whose clock may be wrong.
//!
//! Boards have no clock battery. After a power cut the clock shows 1970, or the time of the last
//! shutdown, until a time server responds. That time server may itself depend on the store, which
//! is waiting for its peers. So CA-signed certificates are checked at the latest of these times:
//!
//! - The wall clock.
//! - The date of this release, because the real time cannot be earlier.
//! - The `notBefore` of the presented certificates, because their CA states that it is not earlier.
//!
//! This is safe enough. Signature, name and key are checked as usual, and only "not yet valid" is
//! ignored. That check does not protect against the key's holder anyway, since the CA has already
//! issued the certificate. Expiry is checked against the best time that the board knows. Like any
//! machine, a board whose clock is behind accepts an expired certificate. To lock a member out
//! permanently, remove it from the cluster, which needs no clock.
//!
//! A clock that is ahead makes valid certificates look expired, and the board cannot detect that.
//! Existing connections continue, and new connections are rejected with an error that shows both
//! times.

use std::fmt;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::time_provider::TimeProvider;

use super::Validity;

/// 2026-11-01, a date before this release was built. Raise it with each release. It is a constant
/// rather than the build time, so that builds are reproducible.
const RELEASE_DATE: Duration = Duration::from_secs(1_793_491_200);

/// The time source for certificate checks: the system clock, or a fake clock in tests.
#[derive(Clone, Copy)]
pub struct Clock(pub fn() -> SystemTime);

impl fmt::Debug for Clock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Clock({:?})", self.wall())
    }
}

/// A fixed clock for certificates that never expire.
pub const FIXED_CLOCK: Clock = Clock(|| SystemTime::UNIX_EPOCH);

impl Clock {
    fn wall(self) -> Duration {
        (self.0)().duration_since(UNIX_EPOCH).unwrap_or_default()
    }

    /// Returns the wall clock time, or `None` if it is before the release date and therefore wrong.
    pub fn plausible_time(self) -> Option<Duration> {
        let now = self.wall();
        if now >= RELEASE_DATE { Some(now) } else { None }
    }

    pub fn now(self) -> UnixTime {
        UnixTime::since_unix_epoch(self.wall().max(RELEASE_DATE))
    }
}

impl TimeProvider for Clock {
    fn current_time(&self) -> Option<UnixTime> {
        Some(self.now())
    }
}

/// Returns the time at which to verify a chain: `now`, or the latest notBefore in the chain if
/// that is later.
pub fn verification_time(
    now: UnixTime,
    leaf: &CertificateDer<'_>,
    chain: &[CertificateDer<'_>],
) -> UnixTime {
    let mut latest_s = now.as_secs();
    for der in chain.iter().chain([leaf]) {
        if let Some(validity) = Validity::parse(der) {
            latest_s = latest_s.max(validity.not_before_s);
        }
    }

    UnixTime::since_unix_epoch(Duration::from_secs(latest_s))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clock_before_the_release_is_ignored() {
        for clock in [Clock(|| UNIX_EPOCH), Clock(|| UNIX_EPOCH - Duration::from_secs(1))] {
            assert_eq!(clock.now().as_secs(), RELEASE_DATE.as_secs());
            assert_eq!(clock.plausible_time(), None);
        }

        let later = Clock(|| UNIX_EPOCH + RELEASE_DATE + Duration::from_secs(5));
        assert_eq!(later.now().as_secs(), RELEASE_DATE.as_secs() + 5);
        assert_eq!(later.plausible_time(), Some(RELEASE_DATE + Duration::from_secs(5)));
    }
}
