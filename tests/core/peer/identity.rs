//! `TlsIdentity`, which manages a board's key directory.
//!
//! Every board creates `member.key`. The founder of a cluster then creates `ca.key`, `ca.crt` and
//! `member.crt`, in this order. A joining board receives the two certificates, and receives
//! `ca.key` when it becomes a voter.
//!
//! The founder is the cluster's first member, and the CA is the cluster's own certificate
//! authority. `ClusterKeys::new` founds a cluster with member 1 as its founder.
//! `keys.member_dir(N)` and `keys.identity(N)` give the directory of member N, and create it with a
//! key and both certificates on first use. The expected error messages are in `identity.golden`.

use std::fs;
use std::sync::Arc;
use std::time::Duration;

use rcgen::{KeyPair, PublicKeyData, SignatureAlgorithm};
use rustls::RootCertStore;
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::ServerCertVerifier;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::WebPkiClientVerifier;
use solder_base::tls::crypto_provider;
use solder_base::types::NodeId;
use solder_peer::{IdentityError, TlsIdentity, Validity};
use tempfile::tempdir;
use test_support::files::{file_names, permissions};
use test_support::golden;

use super::fixture::{ClusterKeys, open_identity};

const FOUNDER_FILES: [&str; 4] = ["ca.crt", "ca.key", "member.crt", "member.key"];

#[test]
fn new_board_has_only_a_key() {
    let parent = tempdir().unwrap();
    let dir = parent.path().join("data/tls");
    assert!(TlsIdentity::open(&dir).unwrap().is_none());

    let identity = TlsIdentity::open_or_create(&dir).unwrap();

    assert!(!identity.has_certificate());
    assert!(!identity.has_ca_key());
    assert_eq!(identity.ca_fingerprint(), None);
    assert_eq!(identity.key_hash().len(), 32, "a SHA-256 hash");
    assert_eq!(identity.public_key().len(), 91, "a P-256 key in DER");
    assert_eq!(TlsIdentity::open_or_create(&dir).unwrap().key_hash(), identity.key_hash());
    let error = identity.issue_certificate(&identity.public_key(), NodeId(2)).unwrap_err();
    golden::assert_message("issuing a certificate", &error.to_string());
}

#[test]
fn founder_creates_its_files_once_and_keeps_them_private() {
    let parent = tempdir().unwrap();
    let dir = parent.path().join("data/tls");
    let mut founder = TlsIdentity::open_or_create(&dir).unwrap();
    founder.found_cluster().unwrap();
    let fingerprint = founder.ca_fingerprint();
    let certificate = fs::read(dir.join("member.crt")).unwrap();

    // Founding again changes nothing, before or after a restart.
    founder.found_cluster().unwrap();
    let mut reopened = open_identity(&dir);
    reopened.found_cluster().unwrap();

    assert_eq!(reopened.ca_fingerprint(), fingerprint);
    assert_eq!(reopened.key_hash(), founder.key_hash());
    assert_eq!(fs::read(dir.join("member.crt")).unwrap(), certificate);
    assert!(reopened.has_certificate() && reopened.has_ca_key());

    assert_eq!(file_names(&dir), FOUNDER_FILES);
    assert_eq!(permissions(&dir), 0o700);
    for name in FOUNDER_FILES {
        assert_eq!(permissions(&dir.join(name)), 0o600, "{name}");
    }
}

#[test]
fn founding_resumes_after_a_crash_at_each_step() {
    const WRITE_ORDER: [&str; 3] = ["ca.key", "ca.crt", "member.crt"];
    for files_written in 0..=WRITE_ORDER.len() {
        // Delete the later files of a complete founder, and leave the next one half written.
        let keys = ClusterKeys::new();
        let dir = keys.member_dir(1);
        for name in &WRITE_ORDER[files_written..] {
            fs::remove_file(dir.join(name)).unwrap();
        }
        let next = WRITE_ORDER.get(files_written).unwrap_or(&"member.crt");
        fs::write(dir.join(format!("{next}.new")), "-----BEGIN").unwrap();

        let mut resumed = open_identity(&dir);
        // The CA key only counts once the CA certificate exists too.
        assert_eq!(resumed.has_ca_key(), files_written >= 2, "{files_written} files");
        resumed.found_cluster().unwrap();

        let kept_ca_key = resumed.ca_key() == keys.founder.ca_key();
        let kept_ca_certificate = resumed.ca_fingerprint() == keys.founder.ca_fingerprint();
        assert_eq!(kept_ca_key, files_written >= 1, "{files_written} files");
        assert_eq!(kept_ca_certificate, files_written >= 2, "{files_written} files");
        assert!(open_identity(&dir).has_certificate());
    }
}

#[test]
fn joining_board_stores_only_a_valid_certificate_for_its_key() {
    let keys = ClusterKeys::new();
    let dir = keys.path("joining");
    let mut identity = TlsIdentity::open_or_create(&dir).unwrap();
    let ca = keys.ca();
    let valid = keys.certify(&identity.public_key(), 2);
    let for_other_key = keys.certify(&keys.founder.public_key(), 2);
    let from_other_ca = ClusterKeys::new().certify(&identity.public_key(), 2);

    let cases: [(&str, &[u8], &[u8]); 4] = [
        ("another key", &ca, &for_other_key),
        ("another CA", &ca, &from_other_ca),
        ("invalid certificate", &ca, b"x"),
        ("invalid CA", b"x", &valid),
    ];
    for (case, ca, certificate) in cases {
        let error = identity.install_certificates(ca, certificate).unwrap_err();
        golden::assert_message(case, &error.to_string());
    }
    assert_eq!(file_names(&dir), ["member.key"]);

    identity.install_certificates(&ca, &valid).unwrap();
    let reopened = open_identity(&dir);
    assert_eq!(reopened.ca_fingerprint(), Some(keys.ca_fingerprint()));
    assert!(reopened.has_certificate());
    assert!(!reopened.has_ca_key());
}

#[test]
fn joined_board_cannot_found_a_cluster() {
    let keys = ClusterKeys::new();

    let error = keys.identity(2).found_cluster().unwrap_err();

    assert!(matches!(error, IdentityError::ForeignCa { .. }), "{error}");
}

#[test]
fn joining_another_cluster_replaces_the_old_ca() {
    let old_keys = ClusterKeys::new();
    let new_keys = ClusterKeys::new();

    // Member 1 is the founder, which must also delete its CA key.
    for id in [2, 1] {
        let mut identity = old_keys.identity(id);
        let certificate = new_keys.certify(&identity.public_key(), 2);
        identity.install_certificates(&new_keys.ca(), &certificate).unwrap();

        let reopened = old_keys.identity(id);
        assert_eq!(reopened.ca_fingerprint(), Some(new_keys.ca_fingerprint()));
        assert!(!reopened.has_ca_key());
    }
}

#[test]
fn stores_only_the_key_of_its_own_ca() {
    let keys = ClusterKeys::new();
    let foreign_key = ClusterKeys::new().founder.ca_key().unwrap();
    let mut voter = keys.identity(2);
    assert_eq!(voter.ca_key(), None);

    let error = voter.install_ca_key(&foreign_key).unwrap_err();
    golden::assert_message("another CA", &error.to_string());
    let error = voter.install_ca_key(b"x").unwrap_err();
    golden::assert_message("not a key", &error.to_string());
    assert!(!voter.has_ca_key());
    assert!(!keys.member_dir(2).join("ca.key").exists());

    // Without a CA certificate, there is nothing to check a key against.
    let mut new_board = TlsIdentity::open_or_create(&keys.path("new")).unwrap();
    assert!(new_board.install_ca_key(&foreign_key).is_err());
}

#[test]
fn voter_with_the_ca_key_can_certify_a_new_board() {
    let keys = ClusterKeys::new();
    keys.identity(2).install_ca_key(&keys.founder.ca_key().unwrap()).unwrap();
    let voter = keys.identity(2);
    let mut new_board = TlsIdentity::open_or_create(&keys.path("new")).unwrap();

    let certificate = voter.issue_certificate(&new_board.public_key(), NodeId(3)).unwrap();

    new_board.install_certificates(&voter.ca().unwrap(), &certificate).unwrap();
    assert_eq!(new_board.ca_fingerprint(), Some(keys.ca_fingerprint()));
}

/// Checks the certificates with the standard verifiers of rustls.
#[test]
fn certificates_are_valid_at_any_time_but_only_for_member_names() {
    const END_OF_YEAR_9999_S: u64 = 253_402_300_799;
    let keys = ClusterKeys::new();
    let ca = CertificateDer::from(keys.ca().to_vec());
    let member = CertificateDer::from_pem_file(keys.member_dir(2).join("member.crt")).unwrap();
    // The certificates never expire, because many boards have no real-time clock.
    let forever = Validity { not_before_s: 0, not_after_s: END_OF_YEAR_9999_S };
    assert_eq!(Validity::parse(&ca), Some(forever));
    assert_eq!(Validity::parse(&member), Some(forever));

    for year in [1970, 2026, 2090, 9970] {
        let verifier = StandardVerifier::new(&ca, year);
        assert!(verifier.accepts_client(&member), "{year}");
        // A member's certificate has a name that all members share, and a name with its own ID. It
        // has no IP address.
        assert!(verifier.accepts_server(&member, "member.solder.internal"), "{year}");
        assert!(verifier.accepts_server(&member, "2.member.solder.internal"), "{year}");
        assert!(!verifier.accepts_server(&member, "3.member.solder.internal"), "{year}");
        assert!(!verifier.accepts_server(&member, "127.0.0.1"), "{year}");
        assert!(!verifier.accepts_server(&ca, "member.solder.internal"), "{year}");
    }
}

/// Verifies certificates against one CA at a fixed time.
struct StandardVerifier {
    roots: Arc<RootCertStore>,
    now: UnixTime,
}

impl StandardVerifier {
    fn new(ca: &CertificateDer<'_>, year: u64) -> StandardVerifier {
        let mut roots = RootCertStore::empty();
        roots.add(ca.clone()).unwrap();
        let now = UnixTime::since_unix_epoch(Duration::from_secs((year - 1970) * 365 * 86_400));
        StandardVerifier { roots: Arc::new(roots), now }
    }

    fn accepts_server(&self, certificate: &CertificateDer<'_>, host: &str) -> bool {
        let provider = Arc::new(crypto_provider());
        let builder = WebPkiServerVerifier::builder_with_provider(self.roots.clone(), provider);
        let name = ServerName::try_from(host).unwrap();
        builder.build().unwrap().verify_server_cert(certificate, &[], &name, &[], self.now).is_ok()
    }

    fn accepts_client(&self, certificate: &CertificateDer<'_>) -> bool {
        let provider = Arc::new(crypto_provider());
        let builder = WebPkiClientVerifier::builder_with_provider(self.roots.clone(), provider);
        builder.build().unwrap().verify_client_cert(certificate, &[], self.now).is_ok()
    }
}

#[test]
fn two_certificates_for_one_key_differ() {
    let keys = ClusterKeys::new();
    let public_key = keys.identity(2).public_key();

    assert_ne!(keys.certify(&public_key, 2), keys.certify(&public_key, 2));
}

fn generate_public_key(algorithm: &'static SignatureAlgorithm) -> Vec<u8> {
    KeyPair::generate_for(algorithm).unwrap().subject_public_key_info()
}

#[test]
fn certifies_only_p256_and_ed25519_keys() {
    let keys = ClusterKeys::new();
    let certify = |public_key: &[u8]| keys.founder.issue_certificate(public_key, NodeId(2));

    certify(&generate_public_key(&rcgen::PKCS_ED25519)).unwrap();
    certify(&generate_public_key(&rcgen::PKCS_ECDSA_P256_SHA256)).unwrap();
    let error = certify(&generate_public_key(&rcgen::PKCS_ECDSA_P384_SHA384)).unwrap_err();
    golden::assert_message("P-384", &error.to_string());

    let valid = keys.founder.public_key();
    for length in 0..valid.len() {
        assert!(certify(&valid[..length]).is_err(), "truncated to {length} bytes");
    }
    let with_trailing_byte = [&valid[..], &[0]].concat();
    assert!(certify(&with_trailing_byte).is_err());
}
