//! Shared TLS code: certificate files, the time at which certificates are checked, and which servers are trusted.
//!
//! ```text
//!   peer   (between members)        --.
//!   http   (listeners for clients)  --+--> files, clock, trust --> rustls
//!   client (the commands)           --'
//! ```
//!
//! This module opens no sockets, and does not map certificates to members or clients.

mod clock;
mod der;
mod files;
mod pem;
mod server;
mod system;
mod trust;
mod validity;

pub use self::{
    clock::{Clock, NO_CLOCK},
    der::{Subject, authority_key_id, public_key, subject_key_id},
    files::{Ends, Watched, certificates, ends, key, signing_key},
    pem::pem,
    server::{Clients, Listening, Policy, server_config},
    system::system_authorities,
    trust::{BOARD, ClientCertificate, Servers, Trust, UNKNOWN_BOARD, roots, sha256},
    validity::Validity,
};

/// Members use only TLS 1.3 among each other.
pub const ONLY_TLS13: &[&rustls::SupportedProtocolVersion] = &[&rustls::version::TLS13];

/// MicroPython, and etcd's Go clients and servers up to 3.5.7, have only TLS 1.2.
const ANY_VERSION: &[&rustls::SupportedProtocolVersion] = rustls::ALL_VERSIONS;
