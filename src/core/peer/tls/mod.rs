//! TLS for peer connections: a board's keys and certificates, certificate verification, and the
//! handshake thread.

mod credentials;
mod error;
pub(super) mod handshake;
mod identity;
pub(super) mod stream;
pub(super) mod verifier;

pub use self::credentials::{Tls, TlsFiles};
pub use self::error::PeerTlsError;
pub(super) use self::handshake::{Handshaker, IdentityConnector};
pub(super) use self::identity::PresentedKeys;
pub use self::identity::{
    CaBackup, HttpsIdentity, IdentityError, KeyFile, ReplacementCertificates, StagedKey,
    TlsIdentity, read_uncached,
};
pub(super) use self::stream::PeerStream;
