//! The key and certificate with which a board serves HTTPS clients. They are separate from those for peers.
//!
//! ```text
//! data-dir/tls    client.key, client.crt      signed by the same CA, for this board's names and addresses,
//!                                             valid for at most 825 days
//! ```
//!
//! - The certificate is for server authentication only. It cannot be used to connect to a peer or as a client
//!   certificate.
//! - Browsers and curl check names and dates. Solder's own client checks the CA and the name that all boards share
//!   (`tls::BOARD`).
//! - Strict clients, such as Python 3.13, require an authority key identifier (RFC 5280, 4.2.1.1). Version 0.1 omits
//!   it, and may sign the certificate. So a certificate without it stays in use until a better one is available.
//! - A board whose clock is not set uses its release date as the current date. It renews the certificate once the clock
//!   is correct.

use std::{path::Path, time::Duration};

use rcgen::{DnType, ExtendedKeyUsagePurpose, KeyPair, date_time_ymd};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer, ServerName};
use solder_base::{
    tls::{BOARD, Validity, authority_key_id},
    types::Bytes,
};

use super::{BoardTls, CA_CERTIFICATE, Folder, HttpsSigner, certificates};
use crate::peer::{protocol::ListenerRequest, tls::verifier};

const KEY: &str = "client.key";
const CERTIFICATE: &str = "client.crt";

/// Apple's devices accept no certificate that is valid for longer.
const DAYS: u64 = 825;

const DAY_S: u64 = 86_400;

/// A new certificate is backdated by a day to allow for clock skew.
const BEFORE_S: u64 = DAY_S;

/// A certificate is renewed when less than this time is left, so that it is still valid after a board was offline for
/// months.
const RENEW_BEFORE_S: u64 = 275 * DAY_S;

/// Limits on the number and length of names. No real board exceeds them.
const NAMES_MAX: usize = 32;
const NAME_BYTES_MAX: usize = 253;

impl BoardTls {
    /// Makes a certificate (DER) for a listener. Needs the CA key.
    pub fn certify_listener(&self, request: &ListenerRequest) -> Result<Bytes, String> {
        let signer = self.https_signer().ok_or("this board does not have the CA key: only voters have it")?;
        let ListenerRequest { public_key, names, now_s } = request;
        let is_name =
            |name: &String| name.len() <= NAME_BYTES_MAX && ServerName::try_from(name.as_str()).is_ok();
        if names.is_empty() || names.len() > NAMES_MAX || !names.iter().all(is_name) {
            return Err(format!("a certificate was asked for names that are none: {names:?}"));
        }
        let mut params = certificates::params(&names[0])?;
        params.distinguished_name.push(DnType::OrganizationName, "solder");
        let begins_s = now_s.saturating_sub(BEFORE_S);
        let at = |seconds| date_time_ymd(1970, 1, 1) + Duration::from_secs(seconds);
        (params.not_before, params.not_after) = (at(begins_s), at(begins_s + DAYS * DAY_S - 1));
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        let names = names.iter().cloned().chain([BOARD.to_owned()]).collect();
        Ok(Bytes::from(signer.issue(params, names, public_key)?.der().as_ref()))
    }
}

/// A board's HTTPS key and certificate, and the CA that signs the certificate.
pub struct ListenerTls {
    folder: Folder,
    key: KeyPair,
    ca: CertificateDer<'static>,
    certificate: Option<CertificateDer<'static>>,
}

impl ListenerTls {
    /// Reads the files, and creates a key if there is none. `folder` must contain a CA certificate.
    pub fn open(folder: &Path) -> Result<ListenerTls, String> {
        let folder = Folder::new(folder);
        let ca = match HttpsSigner::read(&folder)? {
            Some(https) => Some(https.ca),
            None => folder.certificate(CA_CERTIFICATE)?,
        };
        let ca = ca.ok_or("this board has no CA certificate")?;
        // The key and certificate can be recreated, so a damaged file is treated as missing.
        let key = folder.key(KEY).ok().flatten().map_or_else(|| folder.generate_key(KEY), Ok)?;
        let certificate = folder.certificate(CERTIFICATE).ok().flatten();
        let certificate = certificate.filter(|der| certificates::is_for(der, &key));
        Ok(ListenerTls { folder, key, ca, certificate })
    }

    pub fn request(&self, names: Vec<String>, now_s: u64) -> ListenerRequest {
        ListenerRequest { public_key: certificates::public_key(&self.key).into(), names, now_s }
    }

    /// Whether the certificate covers all these names, is currently valid and not due for renewal, and was signed by
    /// the current CA.
    pub fn is_good_for(&self, names: &[String], now_s: u64) -> bool {
        let Some(certificate) = &self.certificate else { return false };
        let Some(validity) = Validity::of(certificate) else { return false };
        let is_in_time =
            validity.not_before_s <= now_s && now_s.saturating_add(RENEW_BEFORE_S) <= validity.not_after_s;
        let has_names = names.iter().all(|name| certificates::has_name(certificate, name));
        is_in_time && has_names && self.is_signed(certificate)
    }

    /// Whether the certificate has an authority key identifier.
    pub fn names_ca(&self) -> bool {
        self.certificate.as_ref().is_some_and(|certificate| authority_key_id(certificate).is_some())
    }

    fn is_signed(&self, certificate: &CertificateDer<'_>) -> bool {
        verifier::check_server(&self.ca, certificate, BOARD).is_ok()
    }

    /// Verifies and stores a certificate (DER) for this key.
    pub fn keep(&mut self, certificate: &[u8]) -> Result<(), String> {
        let certificate = CertificateDer::from(certificate.to_vec());
        if !certificates::is_for(&certificate, &self.key) || !self.is_signed(&certificate) {
            return Err(
                "the certificate for https that this board was given is for another key or of another CA"
                    .into(),
            );
        }
        self.folder.keep_certificate(CERTIFICATE, &certificate)?;
        self.certificate = Some(certificate);
        Ok(())
    }

    /// SHA-256 of the public key, which stays when the certificate is renewed.
    pub fn key_hash(&self) -> Bytes {
        super::hash(&certificates::public_key(&self.key))
    }

    /// Returns the listener's chain and key. The chain includes the CA certificate, so that a client can compare it
    /// with the fingerprint in its URL.
    pub fn shown(&self) -> Option<(Vec<CertificateDer<'static>>, PrivateKeyDer<'static>)> {
        let key = PrivatePkcs8KeyDer::from(self.key.serialized_der().to_vec());
        Some((vec![self.certificate.clone()?, self.ca.clone()], key.into()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use solder_base::{tls::subject_key_id, types::NodeId};

    const NOW_S: u64 = 1_800_000_000;

    fn names(all: &[&str]) -> Vec<String> {
        all.iter().map(ToString::to_string).collect()
    }

    #[test]
    fn a_listeners_certificate() {
        let dir = tempfile::TempDir::new().expect("room");
        let mut board = BoardTls::make(dir.path()).expect("room");
        board.found().expect("room");
        let here = names(&["kitchen", "kitchen.local", "10.0.0.5", "fd00::5"]);
        let mut listener = ListenerTls::open(dir.path()).expect("it has a CA");
        assert!(listener.shown().is_none() && !listener.is_good_for(&here, NOW_S));
        let certificate =
            board.certify_listener(&listener.request(here.clone(), NOW_S)).expect("it has the CA key");
        listener.keep(&certificate).expect("it fits");
        let listener = ListenerTls::open(dir.path()).expect("it was kept");
        assert!(listener.names_ca());
        let ca_key = subject_key_id(&listener.ca).expect("a CA's certificate has it");
        assert_eq!(authority_key_id(&certificate), Some(ca_key));
        assert!(listener.is_good_for(&here, NOW_S) && listener.is_good_for(&here[..2], NOW_S + 500 * DAY_S));
        assert!(!listener.is_good_for(&here, NOW_S + 600 * DAY_S), "it is to be renewed in time");
        assert!(!listener.is_good_for(&here, NOW_S - 2 * DAY_S), "the clock was ahead when it was made");
        assert!(!listener.is_good_for(&names(&["10.0.0.6"]), NOW_S), "the board has moved");
        let validity = Validity::of(&certificate).expect("a certificate");
        assert!(validity.not_after_s - validity.not_before_s < DAYS * DAY_S);
        let shown = CertificateDer::from(certificate.to_vec());
        assert!(
            certificates::check(&listener.ca, &shown, &listener.request(here, 0).public_key).is_err(),
            "it is no member's"
        );
        let member =
            board.certify(&listener.request(names(&["a"]), 0).public_key, NodeId(1)).expect("it is a key");
        assert_eq!(authority_key_id(&member), Some(ca_key));
        let mut again = ListenerTls::open(dir.path()).expect("it is there");
        assert!(again.keep(&member).is_err(), "a member's certificate is none for clients");
    }

    #[test]
    fn what_is_not_certified() {
        let dir = tempfile::TempDir::new().expect("room");
        let mut board = BoardTls::make(dir.path()).expect("room");
        board.found().expect("room");
        let listener = ListenerTls::open(dir.path()).expect("it has a CA");
        for bad in [vec![], names(&["*.example"]), names(&["a b"]), names(&["a"; 33])] {
            assert!(board.certify_listener(&listener.request(bad.clone(), NOW_S)).is_err(), "{bad:?}");
        }
        let request = ListenerRequest { public_key: b"no key".into(), names: names(&["a"]), now_s: NOW_S };
        assert!(board.certify_listener(&request).is_err());
    }
}
