//! Resolves how the members of `--initial-cluster` secure their connections: with certificate
//! files, with `--peer-auto-tls`, or not at all.

use solder_base::input::{self, Url};
use solder_base::tls::{AllowedNames, CertificateRules};
use solder_peer::{Tls, TlsFiles};

use super::certificates::{allowed_hosts, cert_and_key, first_set, missing};
use crate::error::{ConfigError, ConflictError};
use crate::reader::SettingsReader;

const CLIENT_CERT_KEY: &str = "peer-client-cert-file";
const CRL_KEY: &str = "peer-crl-file";
const COMMON_NAMES_KEY: &str = "peer-cert-allowed-cn";
const HOSTS_KEY: &str = "peer-cert-allowed-hostname";

pub(crate) fn peer_tls(
    reader: &mut SettingsReader<'_>,
    listen_urls: &[Url],
) -> Result<Option<Tls>, ConfigError> {
    let is_auto = reader.parse_bool("peer-auto-tls")?;
    let plain_url = listen_urls.iter().find(|url| !url.is_tls);

    let Some(files) = certificate_files(reader)? else {
        if is_auto && let Some(url) = plain_url {
            reader.warnings.push(format!("--peer-auto-tls does not encrypt {url}. Use https://"));
        }
        return Ok(is_auto.then_some(Tls::SelfSigned));
    };

    if let Some(url) = plain_url
        && let Some(key) = first_set(reader, &[CRL_KEY, COMMON_NAMES_KEY, HOSTS_KEY])
    {
        return Err(ConflictError::PeerRuleWithoutTls { key, url: url.clone() }.into());
    }

    for url in listen_urls.iter().filter(|url| !url.is_tls) {
        reader.warnings.push(format!(
            "peers at {url} need no certificate, because that URL has no TLS. Use https:// in \
             --listen-peer-urls"
        ));
    }

    if is_auto {
        reader.warnings.push("--peer-cert-file takes precedence over --peer-auto-tls".to_owned());
    }
    Ok(Some(Tls::Files(files)))
}

/// Requires the certificate, its key and the CA, or none of them. Peers must then always present a
/// certificate, so `--peer-client-cert-auth=false` has no effect.
fn certificate_files(reader: &mut SettingsReader<'_>) -> Result<Option<TlsFiles>, ConfigError> {
    let requires_certificate = reader.parse_bool("peer-client-cert-auth")?;
    let cert = reader.optional_path("peer-cert-file")?;
    let key = reader.optional_path("peer-key-file")?;
    let trusted_ca = reader.optional_path("peer-trusted-ca-file")?;
    let client_cert_and_key = cert_and_key(reader, CLIENT_CERT_KEY, "peer-client-key-file")?;
    let rules = CertificateRules {
        crl_file: reader.optional_path(CRL_KEY)?,
        allowed_names: allowed_names(reader)?,
    };

    let has_no_files = cert.is_none() && key.is_none() && trusted_ca.is_none();
    if has_no_files && !requires_certificate {
        return match first_set(reader, &[CLIENT_CERT_KEY, CRL_KEY, COMMON_NAMES_KEY, HOSTS_KEY]) {
            Some(required_by) => Err(missing("peer-cert-file", required_by)),
            None => Ok(None),
        };
    }

    let incomplete = |missing| ConflictError::PeerTlsIncomplete { missing };
    Ok(Some(TlsFiles {
        cert: cert.ok_or(incomplete("peer-cert-file"))?,
        key: key.ok_or(incomplete("peer-key-file"))?,
        trusted_ca: trusted_ca.ok_or(incomplete("peer-trusted-ca-file"))?,
        client_cert_and_key,
        rules,
    }))
}

fn allowed_names(reader: &mut SettingsReader<'_>) -> Result<AllowedNames, ConfigError> {
    let hosts = allowed_hosts(reader, HOSTS_KEY)?;

    // A common name may contain spaces, so only commas separate the names.
    let text = reader.text(COMMON_NAMES_KEY);
    let common_names: Vec<String> = input::split_commas(&text).map(str::to_owned).collect();

    if common_names.is_empty() {
        Ok(hosts)
    } else if hosts == AllowedNames::Any {
        Ok(AllowedNames::CommonNames(common_names))
    } else {
        Err(ConflictError::Exclusive { key: COMMON_NAMES_KEY, other: HOSTS_KEY }.into())
    }
}
