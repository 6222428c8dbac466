//! Writes the self-signed certificate of `--auto-tls` to the data directory.
//!
//! Clients may have been told to trust the certificate, so a restart keeps it. Startup replaces it
//! only if it is missing, has expired, or does not match its key. The last case includes a power
//! cut between the two writes. From then on, the files are served like those of `--cert-file`.
//!
//! Only an [`EarlyCertificate`] is replaced while the server runs.

use std::fs::DirBuilder;
use std::io;
use std::net::IpAddr;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;
use std::time::{Duration, Instant, SystemTime};

use async_io::Timer;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use solder_base::blocking::unblock;
use solder_base::input::Url;
use solder_base::system::{host_name, sync_directory, write_atomic};
use solder_base::tls::{self, Clock, Validity, crypto_provider};
use solder_base::types::pause_point;
use solder_config::{CertificateSource, ClientSettings, ClientTls};
use solder_datadir::board::addresses;
use solder_member::Member;

use super::error::ServeError;

const YEAR: Duration = Duration::from_hours(365 * 24);

/// How long a router may need to boot. After that, the certificate stays, because programs on the
/// board may already trust it.
const ADDRESS_TIMEOUT: Duration = Duration::from_secs(600);

/// Short, because the programs that wait for the network start as soon as the address arrives.
const ADDRESS_POLL_INTERVAL: Duration = Duration::from_millis(500);

/// A certificate that was generated before DHCP had responded.
pub(super) struct EarlyCertificate {
    generator: Generator,
    /// This board's addresses in the certificate. An IPv6 address often arrives first.
    addresses: Vec<IpAddr>,
    deadline: Instant,
}

impl EarlyCertificate {
    /// Waits until the board has a new address. Returns false if the certificate is final.
    pub(super) async fn wait_for_address(&mut self, member: &Member) -> bool {
        loop {
            // An access token pins the certificate.
            let is_pinned = member.auth().has_client_tokens();
            if is_pinned || has_ipv4(&self.addresses) || Instant::now() > self.deadline {
                return false;
            }

            let current = addresses();
            if current.iter().any(|address| !self.addresses.contains(address)) {
                self.addresses = current;
                return true;
            }
            Timer::after(ADDRESS_POLL_INTERVAL).await;
        }
    }

    /// Replaces the files with a certificate that names the new address.
    pub(super) async fn replace(&self, member: &Member) -> Result<(), ServeError> {
        let generated = self.generator.generate(&self.addresses)?;

        // A token that is created during the slow write must already pin the new certificate.
        member.auth().set_provided_pin(tls::sha256(&generated.certificate));

        let files = self.generator.files.clone();
        let save = move || {
            pause_point("certificate replacement");
            generated.save(&files)
        };
        unblock(save).await
    }
}

/// Generates the certificate if necessary. The caller must hold the data directory's lock.
pub(super) fn ensure_certificate(
    settings: &ClientSettings,
) -> Result<Option<EarlyCertificate>, ServeError> {
    let Some(files) = &settings.client_tls else { return Ok(None) };
    let CertificateSource::SelfSigned { validity_years } = files.source else { return Ok(None) };
    if stored_validity(files).is_some_and(|validity| now().as_secs() < validity.not_after_s) {
        return Ok(None);
    }

    let generator = Generator {
        files: files.clone(),
        hosts: configured_hosts(settings),
        expires_at: now() + YEAR * validity_years,
    };
    let addresses = addresses();
    generator.generate(&addresses)?.save(files)?;
    if has_ipv4(&addresses) {
        return Ok(None);
    }

    let deadline = Instant::now() + ADDRESS_TIMEOUT;
    Ok(Some(EarlyCertificate { generator, addresses, deadline }))
}

/// Everything about a certificate except the board's addresses.
struct Generator {
    files: ClientTls,
    hosts: Vec<String>,
    expires_at: Duration,
}

impl Generator {
    fn generate(&self, addresses: &[IpAddr]) -> Result<GeneratedCert, ServeError> {
        let mut hosts = self.hosts.clone();
        hosts.extend(addresses.iter().map(ToString::to_string));
        hosts.sort();
        hosts.dedup();

        let (certificate, key) = tls::self_signed(hosts, Some(self.expires_at))?;
        Ok(GeneratedCert { certificate, key })
    }
}

struct GeneratedCert {
    certificate: CertificateDer<'static>,
    key: PrivateKeyDer<'static>,
}

impl GeneratedCert {
    fn save(&self, files: &ClientTls) -> Result<(), ServeError> {
        for (path, text) in [
            (&files.key, tls::pem("PRIVATE KEY", self.key.secret_der())),
            (&files.cert, tls::pem("CERTIFICATE", &self.certificate)),
        ] {
            save_file(path, &text)
                .map_err(|source| ServeError::SaveCertificate { path: path.clone(), source })?;
        }

        log::info!("generated a self-signed certificate for clients: {}", files.cert.display());
        Ok(())
    }
}

fn now() -> Duration {
    Duration::from_secs(Clock(SystemTime::now).now().as_secs())
}

fn has_ipv4(addresses: &[IpAddr]) -> bool {
    addresses.iter().any(IpAddr::is_ipv4)
}

/// Returns `None` unless the files hold a certificate and its key.
fn stored_validity(files: &ClientTls) -> Option<Validity> {
    let chain = tls::read_certificates(&files.cert).ok()?;
    let key = tls::read_private_key(&files.key).ok()?;
    let pair = CertifiedKey::from_der(chain, key, &crypto_provider()).ok()?;
    Validity::parse(pair.cert.first()?)
}

/// The names and addresses of this board that do not depend on the network.
fn configured_hosts(settings: &ClientSettings) -> Vec<String> {
    let mut hosts = vec!["localhost".to_owned(), "127.0.0.1".to_owned(), host_name()];
    hosts.push(format!("{}.local", host_name()));
    hosts.extend(settings.listen_client.iter().map(|address| address.ip().to_string()));
    for url in &settings.advertise_client_urls {
        if let Ok(url) = Url::parse(url) {
            hosts.push(url.host);
        }
    }

    hosts.retain(|host| !host.is_empty() && host.is_ascii());
    hosts
}

fn save_file(path: &Path, text: &str) -> io::Result<()> {
    let dir = path.parent().unwrap_or(path);
    DirBuilder::new().recursive(true).mode(0o700).create(dir)?;

    // Both levels of `fixtures/client` may be new.
    for parent in dir.ancestors().skip(1).take(2) {
        sync_directory(parent)?;
    }
    write_atomic(path, text)
}
