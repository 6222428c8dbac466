//! Creates TLS certificates for the members of a test cluster.

use std::fs;
use std::path::Path;

use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair};

/// Creates a CA and one certificate for all `hosts` in `dir`. Returns the `--peer-*` flags that
/// name the files.
///
/// All members can share the certificate. A peer checks only that it is valid for the host that the
/// peer has dialled, and that the trusted CA has signed it.
pub fn create_certificates(dir: &Path, hosts: Vec<String>) -> Vec<String> {
    let mut ca_params = CertificateParams::default();
    ca_params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let ca_key = KeyPair::generate().expect("a key");
    let ca = ca_params.self_signed(&ca_key).expect("a certificate");

    let key = KeyPair::generate().expect("a key");
    let params = CertificateParams::new(hosts).expect("valid host names");
    let cert = params.signed_by(&key, &Issuer::new(ca_params, ca_key)).expect("a certificate");

    let mut flags = Vec::new();
    for (name, pem) in
        [("cert", cert.pem()), ("key", key.serialize_pem()), ("trusted-ca", ca.pem())]
    {
        let path = dir.join(format!("{name}.pem"));
        fs::write(&path, pem).expect("a writable directory");
        flags.push(format!("--peer-{name}-file={}", path.display()));
    }
    flags
}
