//! TLS for peer connections: a board's keys and certificates, certificate verification, and the handshake thread.

mod credentials;
pub(super) mod handshake;
mod identity;
pub(super) mod stream;
pub(super) mod verifier;

pub use self::{
    credentials::{Tls, TlsFiles},
    identity::{BoardTls, CaCopy, ListenerTls, NextKey},
};
pub(super) use self::{handshake::Handshaker, identity::Shown, stream::Stream};
