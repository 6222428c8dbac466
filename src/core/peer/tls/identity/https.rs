//! The key and certificate with which a board serves HTTPS clients. They are separate from those
//! for peers.
//!
//! ```text
//! data-dir/tls    client.key, client.crt      signed by the cluster's CA, for this board's names
//!                                             and addresses, valid for at most 825 days
//! ```
//!
//! - The certificate is for server authentication only. It cannot be used to connect to a peer or
//!   as a client certificate.
//! - Browsers and curl check names and dates. Solder's own client checks the CA and the name that
//!   all boards share (`tls::BOARD_NAME`).
//! - Strict clients, such as Python 3.13, require an authority key identifier (RFC 5280, 4.2.1.1).
//!   A certificate without it is replaced.
//! - A board whose clock is not set uses its release date as the current date. It renews the
//!   certificate once the clock is correct.
//! - After a voter's SD card was stolen, a separate CA (`HttpsAuthority`) can take over the signing
//!   of these certificates, because the card holds the key of the cluster's CA.

use std::path::Path;
use std::time::Duration;

use rcgen::{DnType, ExtendedKeyUsagePurpose, KeyPair, date_time_ymd};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer, ServerName};
use solder_base::tls::{BOARD_NAME, Validity, authority_key_id};
use solder_base::types::Bytes;

use super::files::Chain;
use super::https_handover::read_handovers;
use super::{CA_CERTIFICATE, IdentityError, KeyDir, TlsIdentity, certificates, https_ca};
use crate::protocol::HttpsCertRequest;
use crate::tls::verifier;

pub(super) const KEY_FILE: &str = "client.key";
const CERTIFICATE_FILE: &str = "client.crt";

/// Apple's devices accept no certificate that is valid for longer.
const VALIDITY_DAYS: u64 = 825;

const DAY_S: u64 = 86_400;

/// A new certificate is backdated by a day to allow for clock skew.
const BACKDATE_S: u64 = DAY_S;

/// A certificate is renewed when less than this time is left, so that it is still valid after a
/// board was offline for months.
const RENEW_BEFORE_S: u64 = 275 * DAY_S;

/// The end of the year 9999, which is the latest time that a certificate can hold.
const NOT_AFTER_MAX_S: u64 = 253_402_300_799;

/// The longest name that DNS allows.
const NAME_BYTES_MAX: usize = 253;

impl TlsIdentity {
    /// Issues a certificate (DER) for a board's HTTPS listener. Needs the CA key.
    pub fn issue_https_certificate(
        &self,
        request: &HttpsCertRequest,
    ) -> Result<Bytes, IdentityError> {
        let signer = self.https_signer().ok_or(IdentityError::NoHttpsCaKey)?;

        let HttpsCertRequest { public_key, names, now_s } = request;
        let has_valid_count = (1..=HttpsCertRequest::NAMES_MAX).contains(&names.len());
        if !has_valid_count || !names.iter().all(|name| is_valid_name(name)) {
            return Err(IdentityError::InvalidNames(names.clone()));
        }

        let mut params = certificates::params(&names[0])?;
        params.distinguished_name.push(DnType::OrganizationName, "solder");
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];

        // The validity period includes its last second.
        let start_s = now_s.saturating_sub(BACKDATE_S);
        let end_s = start_s.saturating_add(VALIDITY_DAYS * DAY_S - 1);
        if end_s > NOT_AFTER_MAX_S {
            return Err(IdentityError::InvalidTime(*now_s));
        }

        let epoch = date_time_ymd(1970, 1, 1);
        params.not_before = epoch + Duration::from_secs(start_s);
        params.not_after = epoch + Duration::from_secs(end_s);

        let mut names = names.clone();
        names.push(BOARD_NAME.to_owned());
        let certificate = signer.issue(params, names, public_key)?;
        Ok(Bytes::from(certificate.der().as_ref()))
    }
}

/// Whether `name` is a DNS name or an IP address.
fn is_valid_name(name: &str) -> bool {
    name.len() <= NAME_BYTES_MAX && ServerName::try_from(name).is_ok()
}

/// A board's HTTPS key and certificate, and the CA that signs the certificate.
pub struct HttpsIdentity {
    dir: KeyDir,
    key: KeyPair,
    ca: CertificateDer<'static>,
    certificate: Option<CertificateDer<'static>>,
    handovers: Chain,
}

impl HttpsIdentity {
    /// Reads the files, and creates a key if there is none. `dir` must contain a CA certificate.
    pub fn open(dir: &Path) -> Result<HttpsIdentity, IdentityError> {
        let dir = KeyDir::new(dir);
        let ca_files = [https_ca::CERTIFICATE_FILE, CA_CERTIFICATE];
        let ca_file =
            ca_files.into_iter().find(|name| dir.exists(name)).ok_or(IdentityError::NoCa)?;
        let ca = dir.read_certificate(ca_file)?.filter(certificates::is_self_signed);
        let ca = ca.ok_or_else(|| dir.damaged(ca_file))?;

        // The key and certificate can be recreated, so a damaged file is treated as missing.
        let key = match dir.read_key(KEY_FILE) {
            Ok(Some(key)) => key,
            Ok(None) | Err(_) => dir.generate_key(KEY_FILE)?,
        };
        let certificate = match dir.read_certificate(CERTIFICATE_FILE) {
            Ok(Some(der)) if certificates::matches_key(&der, &key) => Some(der),
            _ => None,
        };

        let handovers = read_handovers(&dir, &key);
        Ok(HttpsIdentity { dir, key, ca, certificate, handovers })
    }

    /// Returns a request for a certificate that binds this key to `names`.
    pub fn request(&self, names: Vec<String>, now_s: u64) -> HttpsCertRequest {
        HttpsCertRequest { public_key: certificates::public_key(&self.key).into(), names, now_s }
    }

    /// Whether the certificate covers all these names, is currently valid and not due for renewal,
    /// and was signed by the current CA.
    pub fn is_current_for(&self, names: &[String], now_s: u64) -> bool {
        let Some(certificate) = &self.certificate else { return false };
        let Some(validity) = Validity::parse(certificate) else { return false };

        let has_begun = validity.not_before_s <= now_s;
        let needs_renewal = now_s.saturating_add(RENEW_BEFORE_S) > validity.not_after_s;
        let has_names = names.iter().all(|name| certificates::has_name(certificate, name));
        let has_key_id = authority_key_id(certificate).is_some();
        has_begun && !needs_renewal && has_names && has_key_id && self.is_signed_by_ca(certificate)
    }

    /// Whether the certificate would be current, except that it begins after `now_s`. Most likely
    /// the clock is behind.
    pub fn is_ahead_of_clock(&self, names: &[String], now_s: u64) -> bool {
        let Some(certificate) = &self.certificate else { return false };
        let Some(validity) = Validity::parse(certificate) else { return false };

        now_s < validity.not_before_s && self.is_current_for(names, validity.not_before_s)
    }

    fn is_signed_by_ca(&self, certificate: &CertificateDer<'_>) -> bool {
        verifier::check_server(&self.ca, certificate, BOARD_NAME).is_ok()
    }

    /// Verifies and stores a certificate (DER) for this key.
    pub fn install_certificate(&mut self, certificate: &[u8]) -> Result<(), IdentityError> {
        let certificate = CertificateDer::from(certificate.to_vec());
        let is_for_this_key = certificates::matches_key(&certificate, &self.key);
        if !is_for_this_key || !self.is_signed_by_ca(&certificate) {
            return Err(IdentityError::ReceivedHttpsCertificate);
        }

        self.dir.write_certificate(CERTIFICATE_FILE, &certificate)?;
        self.certificate = Some(certificate);
        Ok(())
    }

    /// SHA-256 of the public key, which stays when the certificate is renewed.
    pub fn key_hash(&self) -> Bytes {
        super::fingerprint(&certificates::public_key(&self.key))
    }

    /// Returns the listener's chain and key. The chain includes the CA certificate, so that a
    /// client can compare it with the fingerprint in its URL. Any handovers come last, where other
    /// clients ignore them.
    pub fn chain_and_key(&self) -> Option<(Vec<CertificateDer<'static>>, PrivateKeyDer<'static>)> {
        let mut chain = vec![self.certificate.clone()?, self.ca.clone()];
        chain.extend_from_slice(&self.handovers);
        let key = PrivatePkcs8KeyDer::from(self.key.serialized_der().to_vec());
        Some((chain, key.into()))
    }
}

#[cfg(test)]
mod tests {
    use solder_base::tls::subject_key_id;
    use solder_base::types::NodeId;
    use tempfile::TempDir;

    use super::*;
    use crate::tls::identity::tests::create_founder;

    const NOW_S: u64 = 1_800_000_000;

    fn names(all: &[&str]) -> Vec<String> {
        all.iter().map(ToString::to_string).collect()
    }

    #[test]
    fn a_certificate_is_current_only_for_its_names_and_dates() {
        let dir = TempDir::new().expect("create a directory");
        let board = create_founder(dir.path());
        let hosts = names(&["kitchen", "kitchen.local", "10.0.0.5", "fd00::5"]);

        let mut listener = HttpsIdentity::open(dir.path()).expect("open");
        assert!(listener.chain_and_key().is_none());
        assert!(!listener.is_current_for(&hosts, NOW_S));

        let request = listener.request(hosts.clone(), NOW_S);
        let certificate = board.issue_https_certificate(&request).expect("issue");
        listener.install_certificate(&certificate).expect("install");

        let listener = HttpsIdentity::open(dir.path()).expect("reopen");
        assert!(listener.is_current_for(&hosts, NOW_S));
        assert!(listener.is_current_for(&hosts[..2], NOW_S + 500 * DAY_S));
        assert!(!listener.is_current_for(&hosts, NOW_S + 600 * DAY_S), "due for renewal");
        assert!(!listener.is_current_for(&hosts, NOW_S - 2 * DAY_S), "not valid yet");
        assert!(!listener.is_current_for(&names(&["10.0.0.6"]), NOW_S), "the board has moved");

        let validity = Validity::parse(&certificate).expect("parse the certificate");
        assert!(validity.not_after_s - validity.not_before_s < VALIDITY_DAYS * DAY_S);
    }

    #[test]
    fn https_and_member_certificates_share_a_ca_but_are_not_interchangeable() {
        let dir = TempDir::new().expect("create a directory");
        let board = create_founder(dir.path());
        let mut listener = HttpsIdentity::open(dir.path()).expect("open");

        let request = listener.request(names(&["kitchen"]), NOW_S);
        let https = board.issue_https_certificate(&request).expect("issue");
        let member = board.issue_certificate(&request.public_key, NodeId(1)).expect("issue");

        let ca_key_id = subject_key_id(&listener.ca).expect("a CA has a key identifier");
        assert_eq!(authority_key_id(&https), Some(ca_key_id));
        assert_eq!(authority_key_id(&member), Some(ca_key_id));

        let https = CertificateDer::from(https.to_vec());
        assert!(certificates::verify(&listener.ca, &https, &request.public_key).is_err());
        assert!(listener.install_certificate(&member).is_err());
    }

    #[test]
    fn rejects_requests_with_invalid_names_or_keys() {
        let dir = TempDir::new().expect("create a directory");
        let board = create_founder(dir.path());
        let listener = HttpsIdentity::open(dir.path()).expect("open");

        for invalid in [vec![], names(&["*.example"]), names(&["a b"]), names(&["a"; 33])] {
            let request = listener.request(invalid, NOW_S);
            assert!(board.issue_https_certificate(&request).is_err(), "{:?}", request.names);
        }

        let request =
            HttpsCertRequest { public_key: b"no key".into(), names: names(&["a"]), now_s: NOW_S };
        assert!(board.issue_https_certificate(&request).is_err());
    }

    #[test]
    fn rejects_requests_that_end_after_the_year_9999() {
        let dir = TempDir::new().expect("create a directory");
        let board = create_founder(dir.path());
        let listener = HttpsIdentity::open(dir.path()).expect("open");
        let issue = |now_s| board.issue_https_certificate(&listener.request(names(&["a"]), now_s));

        let latest_s = NOT_AFTER_MAX_S + 1 + BACKDATE_S - VALIDITY_DAYS * DAY_S;
        assert!(issue(latest_s).is_ok());
        for now_s in [latest_s + 1, u64::MAX] {
            assert!(matches!(issue(now_s), Err(IdentityError::InvalidTime(_))), "{now_s}");
        }
    }
}
