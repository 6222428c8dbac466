//! The key and certificate with which a board serves HTTPS clients. They are separate from those
//! for peers.
//!
//! ```text
//! data-dir/tls    client.key, client.crt      signed by the same CA, for this board's names and addresses,
//!                                             valid for at most 825 days
//! ```
//!
//! - The certificate is for server authentication only. It cannot be used to connect to a peer or
//!   as a client certificate.
//! - Browsers and curl check names and dates. Solder's own client checks the CA and the name that
//!   all boards share (`tls::BOARD_NAME`).
//! - Strict clients, such as Python 3.13, require an authority key identifier (RFC 5280, 4.2.1.1).
//!   Version 0.1 omits it, and may sign the certificate. So a certificate without it stays in use
//!   until a better one is available.
//! - A board whose clock is not set uses its release date as the current date. It renews the
//!   certificate once the clock is correct.

use std::path::Path;
use std::time::Duration;

use rcgen::{DnType, ExtendedKeyUsagePurpose, KeyPair, date_time_ymd};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer, ServerName};
use solder_base::tls::{BOARD_NAME, Validity, authority_key_id};
use solder_base::types::Bytes;

use super::{CA_CERTIFICATE, HttpsAuthority, IdentityError, KeyDir, TlsIdentity, certificates};
use crate::peer::protocol::HttpsCertRequest;
use crate::peer::tls::verifier;

const KEY_FILE: &str = "client.key";
const CERTIFICATE_FILE: &str = "client.crt";

/// Apple's devices accept no certificate that is valid for longer.
const VALIDITY_DAYS: u64 = 825;

const DAY_S: u64 = 86_400;

/// A new certificate is backdated by a day to allow for clock skew.
const BACKDATE_S: u64 = DAY_S;

/// A certificate is renewed when less than this time is left, so that it is still valid after a
/// board was offline for months.
const RENEW_BEFORE_S: u64 = 275 * DAY_S;

/// The longest name that DNS allows.
const NAME_BYTES_MAX: usize = 253;

impl TlsIdentity {
    /// Makes a certificate (DER) for a listener. Needs the CA key.
    pub fn issue_https_certificate(
        &self,
        request: &HttpsCertRequest,
    ) -> Result<Bytes, IdentityError> {
        let signer = self.https_signer().ok_or(IdentityError::NoHttpsCaKey)?;
        let HttpsCertRequest { public_key, names, now_s } = request;
        let is_name = |name: &String| {
            name.len() <= NAME_BYTES_MAX && ServerName::try_from(name.as_str()).is_ok()
        };
        if names.is_empty()
            || names.len() > HttpsCertRequest::NAMES_MAX
            || !names.iter().all(is_name)
        {
            return Err(IdentityError::InvalidNames(names.clone()));
        }
        let mut params = certificates::params(&names[0])?;
        params.distinguished_name.push(DnType::OrganizationName, "solder");
        let start_s = now_s.saturating_sub(BACKDATE_S);
        let at = |seconds| date_time_ymd(1970, 1, 1) + Duration::from_secs(seconds);
        (params.not_before, params.not_after) =
            (at(start_s), at(start_s + VALIDITY_DAYS * DAY_S - 1));
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        let names = names.iter().cloned().chain([BOARD_NAME.to_owned()]).collect();
        Ok(Bytes::from(signer.issue(params, names, public_key)?.der().as_ref()))
    }
}

/// A board's HTTPS key and certificate, and the CA that signs the certificate.
pub struct HttpsIdentity {
    dir: KeyDir,
    key: KeyPair,
    ca: CertificateDer<'static>,
    certificate: Option<CertificateDer<'static>>,
}

impl HttpsIdentity {
    /// Reads the files, and creates a key if there is none. `dir` must contain a CA certificate.
    pub fn open(dir: &Path) -> Result<HttpsIdentity, IdentityError> {
        let dir = KeyDir::new(dir);
        let ca = match HttpsAuthority::read(&dir)? {
            Some(https) => Some(https.ca),
            None => dir.read_certificate(CA_CERTIFICATE)?,
        };
        let ca = ca.ok_or(IdentityError::NoCa)?;
        // The key and certificate can be recreated, so a damaged file is treated as missing.
        let key =
            dir.read_key(KEY_FILE).ok().flatten().map_or_else(|| dir.generate_key(KEY_FILE), Ok)?;
        let certificate = dir.read_certificate(CERTIFICATE_FILE).ok().flatten();
        let certificate = certificate.filter(|der| certificates::matches_key(der, &key));
        Ok(HttpsIdentity { dir, key, ca, certificate })
    }

    pub fn request(&self, names: Vec<String>, now_s: u64) -> HttpsCertRequest {
        HttpsCertRequest { public_key: certificates::public_key(&self.key).into(), names, now_s }
    }

    /// Whether the certificate covers all these names, is currently valid and not due for renewal,
    /// and was signed by the current CA.
    pub fn is_current_for(&self, names: &[String], now_s: u64) -> bool {
        let Some(certificate) = &self.certificate else { return false };
        let Some(validity) = Validity::parse(certificate) else { return false };
        let is_fresh = validity.not_before_s <= now_s
            && now_s.saturating_add(RENEW_BEFORE_S) <= validity.not_after_s;
        let has_names = names.iter().all(|name| certificates::has_name(certificate, name));
        is_fresh && has_names && self.is_signed_by_ca(certificate)
    }

    /// Whether the certificate would be current, except that it begins after `now_s`. Most likely
    /// the clock is behind.
    pub fn is_ahead_of_clock(&self, names: &[String], now_s: u64) -> bool {
        let validity =
            self.certificate.as_ref().and_then(|certificate| Validity::parse(certificate));
        validity.is_some_and(|validity| {
            now_s < validity.not_before_s && self.is_current_for(names, validity.not_before_s)
        })
    }

    /// Whether the certificate has an authority key identifier.
    pub fn has_authority_key_id(&self) -> bool {
        self.certificate.as_ref().is_some_and(|certificate| authority_key_id(certificate).is_some())
    }

    fn is_signed_by_ca(&self, certificate: &CertificateDer<'_>) -> bool {
        verifier::check_server(&self.ca, certificate, BOARD_NAME).is_ok()
    }

    /// Verifies and stores a certificate (DER) for this key.
    pub fn install_certificate(&mut self, certificate: &[u8]) -> Result<(), IdentityError> {
        let certificate = CertificateDer::from(certificate.to_vec());
        if !certificates::matches_key(&certificate, &self.key)
            || !self.is_signed_by_ca(&certificate)
        {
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
    /// client can compare it with the fingerprint in its URL.
    pub fn chain_and_key(&self) -> Option<(Vec<CertificateDer<'static>>, PrivateKeyDer<'static>)> {
        let key = PrivatePkcs8KeyDer::from(self.key.serialized_der().to_vec());
        Some((vec![self.certificate.clone()?, self.ca.clone()], key.into()))
    }
}

#[cfg(test)]
mod tests {
    use solder_base::tls::subject_key_id;
    use solder_base::types::NodeId;

    use super::*;

    const NOW_S: u64 = 1_800_000_000;

    fn names(all: &[&str]) -> Vec<String> {
        all.iter().map(ToString::to_string).collect()
    }

    #[test]
    fn a_listeners_certificate() {
        let dir = tempfile::TempDir::new().expect("room");
        let mut board = TlsIdentity::open_or_create(dir.path()).expect("room");
        board.found_cluster().expect("room");
        let here = names(&["kitchen", "kitchen.local", "10.0.0.5", "fd00::5"]);
        let mut listener = HttpsIdentity::open(dir.path()).expect("it has a CA");
        assert!(listener.chain_and_key().is_none() && !listener.is_current_for(&here, NOW_S));
        let certificate = board
            .issue_https_certificate(&listener.request(here.clone(), NOW_S))
            .expect("it has the CA key");
        listener.install_certificate(&certificate).expect("it fits");
        let listener = HttpsIdentity::open(dir.path()).expect("it was kept");
        assert!(listener.has_authority_key_id());
        let ca_key = subject_key_id(&listener.ca).expect("a CA's certificate has it");
        assert_eq!(authority_key_id(&certificate), Some(ca_key));
        assert!(
            listener.is_current_for(&here, NOW_S)
                && listener.is_current_for(&here[..2], NOW_S + 500 * DAY_S)
        );
        assert!(
            !listener.is_current_for(&here, NOW_S + 600 * DAY_S),
            "it is to be renewed in time"
        );
        assert!(
            !listener.is_current_for(&here, NOW_S - 2 * DAY_S),
            "the clock was ahead when it was made"
        );
        assert!(!listener.is_current_for(&names(&["10.0.0.6"]), NOW_S), "the board has moved");
        let validity = Validity::parse(&certificate).expect("a certificate");
        assert!(validity.not_after_s - validity.not_before_s < VALIDITY_DAYS * DAY_S);
        let shown = CertificateDer::from(certificate.to_vec());
        assert!(
            certificates::verify(&listener.ca, &shown, &listener.request(here, 0).public_key)
                .is_err(),
            "it is no member's"
        );
        let member = board
            .issue_certificate(&listener.request(names(&["a"]), 0).public_key, NodeId(1))
            .expect("it is a key");
        assert_eq!(authority_key_id(&member), Some(ca_key));
        let mut again = HttpsIdentity::open(dir.path()).expect("it is there");
        assert!(
            again.install_certificate(&member).is_err(),
            "a member certificate is not for clients"
        );
    }

    #[test]
    fn what_is_not_certified() {
        let dir = tempfile::TempDir::new().expect("room");
        let mut board = TlsIdentity::open_or_create(dir.path()).expect("room");
        board.found_cluster().expect("room");
        let listener = HttpsIdentity::open(dir.path()).expect("it has a CA");
        for bad in [vec![], names(&["*.example"]), names(&["a b"]), names(&["a"; 33])] {
            assert!(
                board.issue_https_certificate(&listener.request(bad.clone(), NOW_S)).is_err(),
                "{bad:?}"
            );
        }
        let request =
            HttpsCertRequest { public_key: b"no key".into(), names: names(&["a"]), now_s: NOW_S };
        assert!(board.issue_https_certificate(&request).is_err());
    }
}
