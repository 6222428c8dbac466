//! Makes TLS certificates for the boards of a test.

use std::fs;
use std::path::Path;

use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair};

/// Makes one certificate for hosts with these addresses, and gives the flags that name its files.
/// All members can share it: a peer checks only that the certificate is valid for the host that it
/// dials, and that the CA it knows has signed it.
pub fn certify(dir: &Path, hosts: Vec<String>) -> Vec<String> {
    let mut authority = CertificateParams::default();
    authority.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let key = KeyPair::generate().expect("a key");
    let ca = authority.self_signed(&key).expect("a certificate").pem();
    let issuer = Issuer::new(authority, key);
    let key = KeyPair::generate().expect("a key");
    let own = CertificateParams::new(hosts)
        .expect("hosts")
        .signed_by(&key, &issuer)
        .expect("a certificate");
    let files = [("cert", own.pem()), ("key", key.serialize_pem()), ("trusted-ca", ca)];
    let write = |(what, text): (&str, String)| {
        let path = dir.join(format!("{what}.pem"));
        fs::write(&path, text).expect("room");
        format!("--peer-{what}-file={}", path.display())
    };
    files.into_iter().map(write).collect()
}
