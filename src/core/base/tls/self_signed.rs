//! Generates the self-signed certificates of `--auto-tls` and `--peer-auto-tls`.

use std::time::Duration;

use rcgen::{CertificateParams, DistinguishedName, DnType, IsCa, KeyPair};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer};

/// Why a certificate cannot be generated.
#[derive(Debug, thiserror::Error)]
#[error("cannot generate a self-signed certificate: {0}")]
pub struct SelfSignError(#[from] rcgen::Error);

/// Generates a P-256 key, and a certificate for these host names and addresses.
///
/// `expires_at` is a Unix time. With `None`, the certificate never expires. Its validity starts
/// decades ago, because this board's clock may be wrong.
pub fn self_signed(
    hosts: Vec<String>,
    expires_at: Option<Duration>,
) -> Result<(CertificateDer<'static>, PrivateKeyDer<'static>), SelfSignError> {
    let mut params = CertificateParams::new(hosts)?;
    params.is_ca = IsCa::ExplicitNoCa;
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::OrganizationName, "Solder");

    if let Some(expires_at) = expires_at {
        let unix_epoch = rcgen::date_time_ymd(1970, 1, 1);
        let latest = (params.not_after - unix_epoch).unsigned_abs();
        params.not_after = unix_epoch + expires_at.min(latest);
    }

    let key = KeyPair::generate()?;
    let certificate = params.self_signed(&key)?;
    Ok((certificate.der().clone(), PrivatePkcs8KeyDer::from(key.serialize_der()).into()))
}
