//! Combines `--tls-min-version`, `--tls-max-version` and `--cipher-suites` into the set of cipher
//! suites that clients may use.

use solder_base::tls::CipherSuites;

use crate::error::{ConfigError, ValueError};
use crate::reader::SettingsReader;

const SUITES_KEY: &str = "cipher-suites";

/// The key exchanges and ciphers in the names of Go's suites that rustls omits as obsolete.
const KEY_EXCHANGES: [&str; 3] = ["TLS_RSA", "TLS_ECDHE_RSA", "TLS_ECDHE_ECDSA"];
const CIPHERS: [&str; 7] = [
    "RC4_128_SHA",
    "3DES_EDE_CBC_SHA",
    "AES_128_CBC_SHA",
    "AES_256_CBC_SHA",
    "AES_128_CBC_SHA256",
    "AES_128_GCM_SHA256",
    "AES_256_GCM_SHA384",
];

#[derive(Clone, Copy, derive_more::Display)]
enum Version {
    #[display("TLS1.2")]
    Tls12,
    #[display("TLS1.3")]
    Tls13,
}

pub(super) fn cipher_suites(reader: &mut SettingsReader<'_>) -> Result<CipherSuites, ConfigError> {
    let of_versions = suites_of_versions(reader)?;
    let Some(mut listed) = listed_suites(reader)? else { return Ok(of_versions) };

    if listed.intersection(of_versions).is_empty() {
        let is_only_tls13 = of_versions == CipherSuites::tls13();
        let error = if is_only_tls13 {
            ValueError::CipherSuitesWithTls13
        } else {
            ValueError::NoCipherSuite
        };
        return Err(reader.error(SUITES_KEY, error));
    }

    // As in etcd, a list of TLS 1.2 suites does not turn off TLS 1.3.
    if listed.intersection(CipherSuites::tls13()).is_empty() {
        listed = listed.union(CipherSuites::tls13());
    }
    Ok(listed.intersection(of_versions))
}

/// Warns if the operator has excluded TLS 1.3 or one of its suites. Members keep using them,
/// because peer connections support nothing else.
pub(crate) fn warn_if_peers_exceed(reader: &mut SettingsReader<'_>, allowed: CipherSuites) {
    if allowed.intersection(CipherSuites::tls13()) != CipherSuites::tls13() {
        let warning = "--tls-max-version and --cipher-suites apply only to clients. Members \
                       always use TLS 1.3";
        reader.warnings.push(warning.to_owned());
    }
}

/// Returns all suites of the allowed TLS versions.
fn suites_of_versions(reader: &mut SettingsReader<'_>) -> Result<CipherSuites, ConfigError> {
    let min = version(reader, "tls-min-version", Version::Tls12)?;
    let max = version(reader, "tls-max-version", Version::Tls13)?;

    match (min, max) {
        (Version::Tls12, Version::Tls13) => Ok(CipherSuites::default()),
        (Version::Tls12, Version::Tls12) => Ok(CipherSuites::tls12()),
        (Version::Tls13, Version::Tls13) => Ok(CipherSuites::tls13()),
        (Version::Tls13, Version::Tls12) => {
            Err(reader.error("tls-max-version", ValueError::NoTlsVersion))
        }
    }
}

fn version(
    reader: &mut SettingsReader<'_>,
    key: &'static str,
    default: Version,
) -> Result<Version, ConfigError> {
    let version = reader.parse(key, |text| match text.to_ascii_uppercase().as_str() {
        "" => Ok(default),
        "TLS1.2" | "1.2" => Ok(Version::Tls12),
        "TLS1.3" | "1.3" => Ok(Version::Tls13),
        _ => Err(ValueError::InvalidTlsVersion { text: text.into() }),
    })?;

    reader.record(key, version.to_string());
    Ok(version)
}

/// Returns `None` if the list is empty. Skips obsolete suites with a warning, which allows less
/// than the operator has listed, never more.
fn listed_suites(reader: &mut SettingsReader<'_>) -> Result<Option<CipherSuites>, ConfigError> {
    let names = reader.list(SUITES_KEY);
    if names.is_empty() {
        return Ok(None);
    }

    let mut listed = CipherSuites::NONE;
    let mut obsolete = Vec::new();
    for name in names {
        let suite = CipherSuites::named(&name);
        if !suite.is_empty() {
            listed = listed.union(suite);
        } else if is_go_suite(&name) {
            obsolete.push(name);
        } else {
            return Err(reader.error(SUITES_KEY, ValueError::UnknownCipherSuite { name }));
        }
    }

    if !obsolete.is_empty() {
        let error = reader.error(SUITES_KEY, ValueError::ObsoleteCipherSuites { names: obsolete });
        if listed.is_empty() {
            return Err(error);
        }
        reader.warnings.push(error.to_string());
    }
    Ok(Some(listed))
}

fn is_go_suite(name: &str) -> bool {
    let Some((key_exchange, cipher)) = name.split_once("_WITH_") else { return false };
    KEY_EXCHANGES.contains(&key_exchange) && CIPHERS.contains(&cipher)
}
