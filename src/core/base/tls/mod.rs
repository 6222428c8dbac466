//! Shared TLS code: certificate files, the time at which certificates are checked, and which
//! servers are trusted.
//!
//! ```text
//!   peer   (between members)        --.
//!   http   (listeners for clients)  --+--> files, clock, trust --> rustls
//!   client (the commands)           --'
//! ```
//!
//! This module opens no sockets, and does not map certificates to members or clients.

mod ciphers;
mod client_verifier;
mod clock;
mod files;
mod filter;
mod handover;
mod pem;
mod reload;
mod rule;
mod self_signed;
mod server;
mod signers;
mod system;
mod trust;
mod verifier;
mod x509;

pub use self::ciphers::CipherSuites;
pub use self::client_verifier::ClientVerifier;
pub use self::clock::{Clock, FIXED_CLOCK};
pub use self::files::{TlsFileError, read_certificates, read_private_key, read_public_key};
pub use self::filter::{AllowedNames, CertificateFilter, CertificateRules, Revocations};
pub use self::handover::{
    HANDOVERS_MAX, key_history, subject_key_hash, successor_name, verify_handover,
};
pub use self::pem::pem;
pub use self::reload::{Expiry, Reloadable, expiries};
pub use self::rule::{BOARD_NAME, UnknownBoard, roots, sha256};
pub use self::self_signed::{SelfSignError, self_signed};
pub use self::server::{ClientPolicy, ServerTlsSettings, server_config};
pub use self::signers::{signing_roots, warn_about_non_signers};
pub use self::system::system_authorities;
pub use self::trust::{ClientCertificate, Trust};
pub use self::verifier::ServerVerifier;
pub use self::x509::{Subject, Validity, authority_key_id, subject_key_id};

/// The TLS versions that a connection may use.
type Versions = &'static [&'static rustls::SupportedProtocolVersion];

/// Members use only TLS 1.3 among each other.
pub const ONLY_TLS13: Versions = &[&rustls::version::TLS13];

/// MicroPython, and etcd's Go clients and servers up to 3.5.7, have only TLS 1.2.
const ANY_VERSION: Versions = rustls::ALL_VERSIONS;
