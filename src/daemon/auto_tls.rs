//! Writes the self-signed certificate of `--auto-tls` to the data directory.
//!
//! Clients may have been told to trust the certificate, so a restart keeps it. Startup replaces it
//! only if it is missing, has expired, or does not match its key. The last case includes a power
//! cut between the two writes. From then on, the files are served like those of `--cert-file`.

use std::fs::DirBuilder;
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;
use std::time::{Duration, SystemTime};

use rustls::crypto::ring;
use rustls::sign::CertifiedKey;
use solder_base::input::Url;
use solder_base::system::{host_name, sync_directory, write_atomic};
use solder_base::tls::{self, Clock, Validity};
use solder_cluster::board::addresses;
use solder_config::{CertificateSource, ClientSettings, ClientTls};

use super::error::ServeError;

const YEAR: Duration = Duration::from_secs(365 * 86_400);

/// Generates the certificate if necessary. The caller must hold the data directory's lock.
pub(super) fn ensure_certificate(settings: &ClientSettings) -> Result<(), ServeError> {
    let Some(files) = &settings.client_tls else { return Ok(()) };
    let CertificateSource::SelfSigned { validity_years } = files.source else { return Ok(()) };

    let now = Duration::from_secs(Clock(SystemTime::now).now().as_secs());
    if stored_validity(files).is_some_and(|validity| now.as_secs() < validity.not_after_s) {
        return Ok(());
    }

    let expires_at = now + YEAR * validity_years;
    let (certificate, key) = tls::self_signed(hosts(settings), Some(expires_at))?;
    for (path, text) in [
        (&files.key, tls::pem("PRIVATE KEY", key.secret_der())),
        (&files.cert, tls::pem("CERTIFICATE", &certificate)),
    ] {
        save(path, &text)
            .map_err(|source| ServeError::SaveCertificate { path: path.clone(), source })?;
    }

    log::info!("generated a self-signed certificate for clients: {}", files.cert.display());
    Ok(())
}

/// Returns `None` unless the files hold a certificate and its key.
fn stored_validity(files: &ClientTls) -> Option<Validity> {
    let chain = tls::read_certificates(&files.cert).ok()?;
    let key = tls::read_private_key(&files.key).ok()?;
    let pair = CertifiedKey::from_der(chain, key, &ring::default_provider()).ok()?;
    Validity::parse(pair.cert.first()?)
}

/// The names and addresses under which clients may know this board.
fn hosts(settings: &ClientSettings) -> Vec<String> {
    let mut hosts = vec!["localhost".to_owned(), "127.0.0.1".to_owned(), host_name()];
    hosts.extend(addresses().iter().map(ToString::to_string));
    hosts.extend(settings.listen_client.iter().map(|address| address.ip().to_string()));
    for url in &settings.advertise_client_urls {
        if let Ok(url) = Url::parse(url) {
            hosts.push(url.host);
        }
    }

    hosts.retain(|host| !host.is_empty() && host.is_ascii());
    hosts.sort();
    hosts.dedup();
    hosts
}

fn save(path: &Path, text: &str) -> io::Result<()> {
    let dir = path.parent().unwrap_or(path);
    DirBuilder::new().recursive(true).mode(0o700).create(dir)?;

    // Both levels of `fixtures/client` may be new.
    for parent in dir.ancestors().skip(1).take(2) {
        sync_directory(parent)?;
    }
    write_atomic(path, text)
}
