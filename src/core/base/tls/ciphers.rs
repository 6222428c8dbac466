//! The cipher suites that a listener offers.
//!
//! Each suite belongs to one TLS version, so a set of suites also decides the versions. A listener
//! without any TLS 1.2 suite does not speak TLS 1.2.

use rustls::crypto::ring::ALL_CIPHER_SUITES;
use rustls::{SupportedCipherSuite, SupportedProtocolVersion};

/// A set of the cipher suites that rustls has. The default is all of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CipherSuites {
    /// Bit N stands for `ALL_CIPHER_SUITES[N]`.
    bits: u32,
}

impl Default for CipherSuites {
    fn default() -> CipherSuites {
        CipherSuites::matching(&|_| true)
    }
}

impl CipherSuites {
    pub const NONE: CipherSuites = CipherSuites { bits: 0 };

    pub fn tls12() -> CipherSuites {
        CipherSuites::matching(&|suite| suite.tls13().is_none())
    }

    pub fn tls13() -> CipherSuites {
        CipherSuites::matching(&|suite| suite.tls13().is_some())
    }

    /// Returns the suite that has this name in Go, or an empty set if rustls does not have it.
    pub fn named(name: &str) -> CipherSuites {
        // Go also accepts the names of the ChaCha20 suites without their hash.
        let hash = if name.ends_with("_POLY1305") { "_SHA256" } else { "" };
        let wanted = format!("{name}{hash}");

        CipherSuites::matching(&|suite| {
            let rustls_name = suite.suite().as_str().unwrap_or_default();
            rustls_name.replace("TLS13_", "TLS_") == wanted
        })
    }

    fn matching(is_wanted: &dyn Fn(&SupportedCipherSuite) -> bool) -> CipherSuites {
        let mut bits = 0;
        for (index, suite) in ALL_CIPHER_SUITES.iter().enumerate() {
            if is_wanted(suite) {
                bits |= 1 << index;
            }
        }
        CipherSuites { bits }
    }

    pub fn union(self, other: CipherSuites) -> CipherSuites {
        CipherSuites { bits: self.bits | other.bits }
    }

    pub fn intersection(self, other: CipherSuites) -> CipherSuites {
        CipherSuites { bits: self.bits & other.bits }
    }

    pub fn is_empty(self) -> bool {
        self.bits == 0
    }

    pub(super) fn to_vec(self) -> Vec<SupportedCipherSuite> {
        let mut suites = Vec::new();
        for (index, suite) in ALL_CIPHER_SUITES.iter().enumerate() {
            if self.bits & (1 << index) != 0 {
                suites.push(*suite);
            }
        }
        suites
    }

    /// The TLS versions that have a suite in this set.
    pub(super) fn versions(self) -> Vec<&'static SupportedProtocolVersion> {
        let mut versions: Vec<_> = self.to_vec().iter().map(|suite| suite.version()).collect();
        versions.dedup();
        versions
    }
}
