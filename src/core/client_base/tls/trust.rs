//! Decides which servers a client trusts. The CLI and joining boards trust only the roots that they
//! are given, not the system's. The system's CAs are used only for an MQTT broker, which may be
//! anywhere.
//!
//! A `Trust` states the choice, and builds a rustls configuration whose `ServerVerifier` enforces
//! it.

use std::time::SystemTime;

use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, Error};

use super::rule::{CaSet, TrustRule};
use super::{ANY_VERSION, Clock, FIXED_CLOCK, ServerVerifier, Versions, roots};

/// Which servers a client accepts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Trust {
    /// Any server, without authentication.
    Any,
    /// Servers whose certificate matches their host and is one of these certificates, or was
    /// signed by one.
    Authorities(Vec<CertificateDer<'static>>),
    /// Like `Authorities`, but a server that presents one of these certificates as its own may have
    /// any name and date. The self-signed certificates of MQTT brokers often name no host.
    Listed(Vec<CertificateDer<'static>>),
    /// Servers whose certificate was signed by the CA with this SHA-256. The server must include
    /// the CA certificate in its chain. The wall clock is not used.
    Pinned([u8; 32]),
    /// Servers whose public key has one of these SHA-256 hashes, or succeeds such a key through
    /// handovers. Neither the issuer nor the dates are checked.
    Known(Vec<[u8; 32]>),
}

/// A client's certificate followed by any intermediates, and its private key.
pub type ClientCertificate = (Vec<CertificateDer<'static>>, PrivateKeyDer<'static>);

impl Trust {
    /// The configuration for connections to such servers.
    pub fn config(&self, client_cert: Option<ClientCertificate>) -> Result<ClientConfig, String> {
        self.config_with(client_cert, ANY_VERSION)
    }

    /// Like `config`, but allows only these TLS versions.
    #[doc(hidden)]
    pub fn config_with(
        &self,
        client_cert: Option<ClientCertificate>,
        versions: Versions,
    ) -> Result<ClientConfig, String> {
        let rule = self.rule().map_err(|error| error.to_string())?;
        let mut verifier = ServerVerifier::with_rule(rule);
        if let Trust::Authorities(authorities) = self {
            verifier = verifier.with_listed(authorities.clone());
        }

        verifier.config(client_cert, versions, self.clock()).map_err(|error| {
            format!("the certificate and the key cannot be used together: {error}")
        })
    }

    fn rule(&self) -> Result<TrustRule, Error> {
        match self {
            Trust::Any => Ok(TrustRule::Any),
            Trust::Authorities(authorities) => {
                let roots = roots(authorities.iter().cloned())?;
                Ok(TrustRule::Authorities(CaSet::new(roots)?))
            }
            Trust::Listed(listed) => TrustRule::listed(listed),
            Trust::Pinned(pin) => Ok(TrustRule::Pinned { pin: *pin }),
            Trust::Known(hashes) => Ok(TrustRule::Known { key_hashes: hashes.clone() }),
        }
    }

    fn clock(&self) -> Clock {
        match self {
            Trust::Authorities(_) | Trust::Listed(_) => Clock(SystemTime::now),
            Trust::Any | Trust::Pinned(_) | Trust::Known(_) => FIXED_CLOCK,
        }
    }
}
