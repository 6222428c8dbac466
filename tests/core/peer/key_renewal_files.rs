//! The files of a key renewal.
//!
//! A renewal writes `next.key` and `next.crt`, and then renames them to `member.key` and
//! `member.crt`. The first rename commits it. `member.crt` holds the member's certificate, followed
//! by one handover certificate for each earlier key.
//!
//! A renewal replaces a member's TLS key. In a handover certificate, the old key signs the new key,
//! so that peers that only know the old key accept the new key. `ClusterKeys` provides the
//! cluster's CA, and `keys.member_dir(2)` is the key directory of member 2.

use std::fs;
use std::path::{Path, PathBuf};

use solder_base::types::Bytes;
use solder_peer::{IdentityError, TlsIdentity};
use tempfile::{TempDir, tempdir};
use test_support::files::copy_dir;
use test_support::golden;

use super::fixture::{ClusterKeys, open_identity};

/// The state of a key directory after a crash during a renewal.
#[derive(Debug)]
struct CrashPoint {
    /// The file that holds the new key.
    new_key: &'static str,
    /// The file that holds the new certificates, if they were written.
    new_certificates: Option<&'static str>,
}

const CRASH_POINTS: [CrashPoint; 4] = [
    CrashPoint { new_key: "next.key", new_certificates: None },
    CrashPoint { new_key: "next.key", new_certificates: Some("next.crt") },
    CrashPoint { new_key: "member.key", new_certificates: Some("next.crt") },
    CrashPoint { new_key: "member.key", new_certificates: Some("member.crt") },
];

impl CrashPoint {
    fn is_committed(&self) -> bool {
        self.new_key == "member.key"
    }
}

/// The key directory of member 2 before and after a complete renewal.
struct Renewal {
    keys: ClusterKeys,
    before: PathBuf,
    after: PathBuf,
}

impl Renewal {
    fn new() -> Renewal {
        let keys = ClusterKeys::new();
        let before = keys.member_dir(2);
        let after = keys.path("renewed");
        copy_dir(&before, &after);
        keys.renew_key(&after, 2);
        Renewal { keys, before, after }
    }

    /// Builds the directory that a crash leaves behind, including half-written temporary files.
    fn crashed_at(&self, point: &CrashPoint) -> TempDir {
        let dir = tempdir().unwrap();
        copy_dir(&self.before, dir.path());
        fs::copy(self.after.join("member.key"), dir.path().join(point.new_key)).unwrap();
        if let Some(name) = point.new_certificates {
            fs::copy(self.after.join("member.crt"), dir.path().join(name)).unwrap();
        }
        for name in ["next.key.new", "next.crt.new"] {
            fs::write(dir.path().join(name), "-----BEGIN").unwrap();
        }
        dir
    }

    /// Returns the directory whose key and certificates must be in effect after the crash.
    fn expected_dir(&self, point: &CrashPoint) -> &Path {
        if point.is_committed() { &self.after } else { &self.before }
    }
}

fn key_hash(dir: &Path) -> Bytes {
    open_identity(dir).key_hash()
}

fn read_chain(dir: &Path) -> String {
    fs::read_to_string(dir.join("member.crt")).unwrap()
}

fn chain_length(dir: &Path) -> usize {
    read_chain(dir).matches("BEGIN").count()
}

#[test]
fn crash_leaves_either_the_old_key_or_the_new_key() {
    let renewal = Renewal::new();
    for point in &CRASH_POINTS {
        let crashed = renewal.crashed_at(point);
        let dir = crashed.path();
        let expected = renewal.expected_dir(point);

        assert_eq!(key_hash(dir), key_hash(expected), "{point:?}");
        assert!(open_identity(dir).has_certificate(), "{point:?}");

        // Recovery runs twice, because it can be interrupted too.
        for _ in 0..2 {
            TlsIdentity::recover_renewal(dir).unwrap();
            assert_eq!(key_hash(dir), key_hash(expected), "{point:?}");
            assert!(!dir.join("next.key").exists() && !dir.join("next.crt").exists(), "{point:?}");
        }
        assert_eq!(read_chain(dir), read_chain(expected), "{point:?}");
    }
}

#[test]
fn next_renewal_succeeds_after_a_crash() {
    let renewal = Renewal::new();
    for point in &CRASH_POINTS {
        let crashed = renewal.crashed_at(point);

        let (mut identity, new_key) = TlsIdentity::begin_renewal(crashed.path()).unwrap();
        assert_eq!(identity.key_hash(), key_hash(renewal.expected_dir(point)), "{point:?}");
        let certificate = renewal.keys.certify(&new_key.public_key(), 2);
        identity.finish_renewal(new_key, &certificate).unwrap();

        let handovers = if point.is_committed() { 2 } else { 1 };
        assert_eq!(chain_length(crashed.path()), 1 + handovers, "{point:?}");
    }
}

/// Tries to renew the key of member 2 with the certificate that `certify` returns for the new
/// public key. Checks that the old key stays, and returns the error message.
fn failed_renewal(keys: &ClusterKeys, certify: impl FnOnce(&[u8]) -> Bytes) -> String {
    let old_key = keys.identity(2).key_hash();
    let (mut identity, new_key) = TlsIdentity::begin_renewal(&keys.member_dir(2)).unwrap();
    let certificate = certify(&new_key.public_key());

    let error = identity.finish_renewal(new_key, &certificate).unwrap_err();

    assert_eq!(identity.key_hash(), old_key);
    assert_eq!(keys.identity(2).key_hash(), old_key);
    error.to_string()
}

#[test]
fn invalid_certificate_leaves_the_old_key() {
    let keys = ClusterKeys::new();

    let error = failed_renewal(&keys, |new_key| ClusterKeys::new().certify(new_key, 2));
    golden::assert_message("another CA", &error);

    let error = failed_renewal(&keys, |_| keys.certify(&keys.identity(3).public_key(), 2));
    golden::assert_message("another key", &error);

    let error = failed_renewal(&keys, |_| Bytes::from(b"x"));
    golden::assert_message("not a certificate", &error);
}

#[test]
fn renewal_needs_an_existing_key() {
    let dir = tempdir().unwrap();

    let result = TlsIdentity::begin_renewal(&dir.path().join("missing"));

    assert!(matches!(result, Err(IdentityError::NoKeyToRenew)));
}

/// Peers follow at most 16 handovers, so older ones are useless.
#[test]
fn keeps_only_the_last_sixteen_handovers() {
    let keys = ClusterKeys::new();
    let dir = keys.member_dir(2);

    for _ in 0..20 {
        keys.renew_key(&dir, 2);
    }

    assert_eq!(chain_length(&dir), 1 + 16);
    let chain_bytes = read_chain(&dir).len();
    assert!(chain_bytes < 16 << 10, "{chain_bytes} bytes");
}
