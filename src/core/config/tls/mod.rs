//! Resolves the TLS settings for clients and for peers.
//!
//! A setting that restricts who may connect is either enforced or an error. For example, a
//! revocation list without a CA file is an error, because no certificate would ever be checked.

mod certificates;
mod ciphers;
mod clients;
mod inspection;
mod peers;

pub(crate) use self::ciphers::warn_if_peers_exceed;
pub(crate) use self::clients::{check_plain_urls, client_tls};
pub(crate) use self::inspection::inspect_certificates;
pub(crate) use self::peers::peer_tls;
