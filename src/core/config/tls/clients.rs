//! Resolves the certificate that clients see, and the certificates that they must present.

use std::path::Path;

use solder_base::tls::{CertificateRules, ClientPolicy};
use solder_datadir::board;

use super::certificates::{allowed_hosts, cert_and_key, first_set, missing};
use super::ciphers::cipher_suites;
use crate::error::{ConfigError, ConflictError};
use crate::reader::SettingsReader;
use crate::{CertificateSource, ClientSettings, ClientTls, Dialect};

const CRL_KEY: &str = "client-crl-file";
const HOSTS_KEY: &str = "client-cert-allowed-hostname";
const VALIDITY_KEY: &str = "self-signed-cert-validity";

/// Keeps the expiry within the four-digit years of X.509.
const VALIDITY_YEARS_MAX: i64 = 1000;

/// Returns no `ClientTls` without `--cert-file` and `--auto-tls`. A board that joined by URL then
/// gets a certificate from its cluster.
pub(crate) fn client_tls(
    reader: &mut SettingsReader<'_>,
    data_dir: &Path,
) -> Result<(Option<ClientTls>, ClientPolicy), ConfigError> {
    let files = certificate_files(reader, data_dir)?;

    // A rule for certificates would be useless if a client could present none.
    let required_by = if reader.parse_bool("client-cert-auth")? {
        Some("client-cert-auth")
    } else {
        first_set(reader, &[CRL_KEY, HOSTS_KEY])
    };

    if let Some(required_by) = required_by {
        let Some(files) = &files else { return Err(missing("cert-file", required_by)) };
        if files.trusted_ca.is_none() {
            return Err(missing("trusted-ca-file", required_by));
        }
    }

    // In etcd, a CA file alone requires certificates. Replacing etcd must not admit more clients.
    let has_ca = files.as_ref().is_some_and(|files| files.trusted_ca.is_some());
    let requires_certificate =
        required_by.is_some() || (has_ca && reader.raw.dialect == Dialect::Etcd);
    Ok((files, ClientPolicy { requires_certificate, cipher_suites: cipher_suites(reader)? }))
}

/// Warns about each URL at which clients can avoid a required certificate. Rejects a rule for
/// certificates if no URL enforces it. `--client-cert-auth` alone is no error, because etcd accepts
/// it.
pub(crate) fn check_plain_urls(
    reader: &mut SettingsReader<'_>,
    clients: &ClientSettings,
) -> Result<(), ConfigError> {
    if !clients.tls_policy.requires_certificate {
        return Ok(());
    }

    let has_tls = clients.listen_urls.iter().chain(&clients.listen_metrics).any(|url| url.is_tls);
    if !has_tls && let Some(key) = first_set(reader, &[CRL_KEY, HOSTS_KEY]) {
        return Err(ConflictError::ClientRuleWithoutTls { key }.into());
    }

    for url in clients.listen_urls.iter().filter(|url| !url.is_tls) {
        let scheme = if url.address.tcp().is_some() { "http" } else { "unix" };
        reader.warnings.push(format!(
            "clients at {scheme}://{} need no certificate, because that URL does not require TLS. \
             To require a certificate, use {scheme}s://",
            url.address
        ));
    }
    Ok(())
}

fn certificate_files(
    reader: &mut SettingsReader<'_>,
    data_dir: &Path,
) -> Result<Option<ClientTls>, ConfigError> {
    let provided = cert_and_key(reader, "cert-file", "key-file")?;
    let is_auto = reader.parse_bool("auto-tls")?;
    let trusted_ca = reader.optional_path("trusted-ca-file")?;
    let rules = CertificateRules {
        crl_file: reader.optional_path(CRL_KEY)?,
        allowed_names: allowed_hosts(reader, HOSTS_KEY)?,
    };

    if let Some((cert, key)) = provided {
        if is_auto {
            reader.warnings.push("--cert-file takes precedence over --auto-tls".to_owned());
        }
        let source = CertificateSource::Provided;
        return Ok(Some(ClientTls { cert, key, source, trusted_ca, rules }));
    }

    if is_auto {
        let dir = board::auto_tls_dir(data_dir);
        let validity_years = reader.number(VALIDITY_KEY, 1..=VALIDITY_YEARS_MAX)? as u32;
        return Ok(Some(ClientTls {
            cert: dir.join("cert.pem"),
            key: dir.join("key.pem"),
            source: CertificateSource::SelfSigned { validity_years },
            trusted_ca,
            rules,
        }));
    }

    if trusted_ca.is_some() {
        let warning = "--trusted-ca-file is ignored without --cert-file and --key-file";
        reader.warnings.push(warning.to_owned());
    }
    Ok(None)
}
