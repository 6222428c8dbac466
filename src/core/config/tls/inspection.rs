//! Reads the certificate files for `check-config`, so that an administrator learns of a certificate
//! that Solder cannot use while the old server still runs.
//!
//! What keeps the server from starting is an error. What only makes other members or clients fail is
//! a warning. So is an unreadable file, because the service may run as another user.
//!
//! The certificates of clients are not at hand. They are usually made like the server's.

use std::path::Path;

use rustls::pki_types::CertificateDer;
use rustls::sign::CertifiedKey;
use solder_base::tls::{
    TlsFileError, Unsupported, crypto_provider, read_certificates, read_private_key,
};
use solder_peer::Tls;

use crate::error::ConfigError;
use crate::reader::SettingsReader;
use crate::{CertificateSource, Settings};

#[derive(Debug, thiserror::Error)]
enum UnusableCertificate {
    #[error("the certificate {}", .0.description())]
    Unsupported(Unsupported),
    #[error(
        "the certificate cannot be used with its key file ({0}). The keys must match, and be RSA of \
         2048 to 4096 bits, P-256, P-384 or Ed25519"
    )]
    Key(rustls::Error),
}

/// Returns the warnings.
pub(crate) fn inspect_certificates(
    reader: &SettingsReader<'_>,
    settings: &Settings,
) -> Result<Vec<String>, ConfigError> {
    let mut inspection = Inspection { reader, warnings: Vec::new() };

    if let Some(files) = &settings.clients.client_tls {
        let trusted = match &files.trusted_ca {
            Some(path) => inspection.authorities("trusted-ca-file", path)?,
            None => Vec::new(),
        };
        if files.source == CertificateSource::Provided {
            inspection.identity("cert-file", &files.cert, &files.key, &trusted)?;
        }
    }

    if let Some(Tls::Files(files)) = &settings.peers.peer_tls {
        let trusted = inspection.authorities("peer-trusted-ca-file", &files.trusted_ca)?;
        inspection.identity("peer-cert-file", &files.cert, &files.key, &trusted)?;
        if let Some((cert, key)) = &files.client_cert_and_key {
            inspection.identity("peer-client-cert-file", cert, key, &trusted)?;
        }
    }
    Ok(inspection.warnings)
}

struct Inspection<'a> {
    reader: &'a SettingsReader<'a>,
    warnings: Vec<String>,
}

impl Inspection<'_> {
    /// Inspects a CA file, and returns its certificates.
    fn authorities(
        &mut self,
        setting: &'static str,
        path: &Path,
    ) -> Result<Vec<CertificateDer<'static>>, ConfigError> {
        let authorities = self.if_readable(setting, read_certificates(path))?.unwrap_or_default();

        for (index, authority) in authorities.iter().enumerate() {
            if let Some(kind) = Unsupported::in_authority(authority) {
                self.warn(setting, "what this CA signs in the same way", index, kind);
            }
        }
        Ok(authorities)
    }

    /// Inspects a certificate that this member presents, and its key.
    fn identity(
        &mut self,
        setting: &'static str,
        cert: &Path,
        key: &Path,
        trusted: &[CertificateDer<'_>],
    ) -> Result<(), ConfigError> {
        let Some(chain) = self.if_readable(setting, read_certificates(cert))? else {
            return Ok(());
        };

        for (index, kind) in Unsupported::in_chain(&chain, trusted) {
            if index == 0 && matches!(kind, Unsupported::Version1 | Unsupported::Key) {
                return Err(self.reader.error(setting, UnusableCertificate::Unsupported(kind)));
            }
            self.warn(setting, "clients and members with such a certificate", index, kind);
        }

        if let Some(key) = self.if_readable(setting, read_private_key(key))?
            && let Err(error) = CertifiedKey::from_der(chain, key, &crypto_provider())
        {
            return Err(self.reader.error(setting, UnusableCertificate::Key(error)));
        }
        Ok(())
    }

    fn warn(&mut self, setting: &str, rejected: &str, index: usize, kind: Unsupported) {
        let (number, problem) = (index + 1, kind.description());
        self.warnings
            .push(format!("{setting}: Solder rejects {rejected}: certificate {number} {problem}"));
    }

    fn if_readable<T>(
        &mut self,
        setting: &'static str,
        content: Result<T, TlsFileError>,
    ) -> Result<Option<T>, ConfigError> {
        match content {
            Ok(content) => Ok(Some(content)),
            Err(error @ TlsFileError::Io { .. }) => {
                self.warnings.push(format!("{setting}: the certificate was not checked: {error}"));
                Ok(None)
            }
            Err(error) => Err(self.reader.error(setting, error)),
        }
    }
}
