//! Which servers a client trusts, the time at which certificates are checked, and the files of
//! certificates and keys. This module opens no sockets.

mod clock;
mod files;
mod handover;
mod rule;
mod trust;
mod unsupported;
mod verifier;
pub mod x509;

pub use self::clock::{Clock, FIXED_CLOCK, verification_time};
pub use self::files::{TlsFileError, is_der, read_certificates, read_der_or_pem, read_private_key};
pub use self::handover::{
    HANDOVERS_MAX, key_history, subject_key_hash, successor_name, verify_handover,
};
pub use self::rule::{BOARD_NAME, UnknownBoard, roots, sha256};
pub use self::trust::{ClientCertificate, Trust};
pub use self::unsupported::Unsupported;
pub use self::verifier::{ChainFilter, ServerVerifier};
pub use self::x509::{Role, Subject, Validity, authority_key_id, check_usable, subject_key_id};

/// The cryptography of all connections. rustls has deprecated this provider, because it has no
/// post-quantum algorithms. Its replacement, aws-lc-rs, needs about 0.8 MB more memory.
#[expect(deprecated)]
pub fn crypto_provider() -> rustls::crypto::CryptoProvider {
    rustls::crypto::ring::default_provider()
}

/// The TLS versions that a connection may use.
type Versions = &'static [&'static rustls::SupportedProtocolVersion];

/// Members use only TLS 1.3 among each other.
pub const ONLY_TLS13: Versions = &[&rustls::version::TLS13];

/// MicroPython, and etcd's Go clients and servers up to 3.5.7, have only TLS 1.2.
pub const ANY_VERSION: Versions = rustls::ALL_VERSIONS;
