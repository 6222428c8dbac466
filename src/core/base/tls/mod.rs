//! The TLS code of servers: their settings, which clients they accept, and reloads of their files.
//! It builds on `solder_client_base::tls`, which decides which servers a client trusts.
//!
//! This module opens no sockets, and does not map certificates to members or clients.

mod ciphers;
mod client_verifier;
mod files;
mod filter;
mod pem;
mod reload;
mod self_signed;
mod server;
mod signers;
mod system;

pub use solder_client_base::tls::*;

pub use self::ciphers::CipherSuites;
pub use self::client_verifier::ClientVerifier;
pub use self::files::read_public_key;
pub use self::filter::{AllowedNames, CertificateFilter, CertificateRules, Revocations};
pub use self::pem::pem;
pub use self::reload::{Expiry, Reloadable, expiries};
pub use self::self_signed::{SelfSignError, self_signed};
pub use self::server::{ClientPolicy, ServerTlsSettings, server_config};
pub use self::signers::{signing_roots, warn_about_non_signers};
pub use self::system::system_authorities;
