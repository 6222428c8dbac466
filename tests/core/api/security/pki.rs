//! A temporary directory with a certificate authority (CA), which issues and revokes the
//! certificates of a test.

use std::fs;
use std::path::{Path, PathBuf};

use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationList,
    CertificateRevocationListParams, DnType, IsCa, Issuer, KeyIdMethod, KeyPair, RevokedCertParams,
    SerialNumber, date_time_ymd,
};
use solder_base::tls::{ClientCertificate, read_certificates, read_private_key};
use tempfile::TempDir;
use test_support::Server;

/// A certificate with its key, which can sign other certificates.
pub(super) type Signer = Issuer<'static, KeyPair>;

/// The certificate for NAME is in `NAME.crt`, and its key in `NAME.key`. The CA's name is `ca`.
pub(super) struct Pki {
    dir: TempDir,
    ca: Signer,
}

/// Describes a certificate whose common name, host name and serial number are all `name`.
pub(super) fn leaf_params(name: &str) -> CertificateParams {
    let mut params = CertificateParams::new([name.to_owned()]).unwrap();
    params.distinguished_name.push(DnType::CommonName, name);
    params.serial_number = Some(SerialNumber::from_slice(name.as_bytes()));
    params
}

/// Like [`leaf_params`], for a certificate that is marked as a CA.
pub(super) fn ca_params(name: &str) -> CertificateParams {
    let mut params = leaf_params(name);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params
}

/// Writes a new key and certificate. Without `signer`, the certificate is self-signed.
fn create(dir: &Path, name: &str, params: CertificateParams, signer: Option<&Signer>) -> Signer {
    let key = KeyPair::generate().unwrap();
    let certificate = match signer {
        Some(signer) => params.signed_by(&key, signer),
        None => params.self_signed(&key),
    };

    fs::write(dir.join(format!("{name}.crt")), certificate.unwrap().pem()).unwrap();
    fs::write(dir.join(format!("{name}.key")), key.serialize_pem()).unwrap();
    Issuer::new(params, key)
}

impl Pki {
    /// Creates the directory and the CA.
    pub(super) fn new() -> Pki {
        let dir = TempDir::new().unwrap();
        let ca = create(dir.path(), "ca", ca_params("ca"), None);
        Pki { dir, ca }
    }

    /// Like [`Pki::new`], and also issues a certificate for each name.
    pub(super) fn with_certificates(names: &[&str]) -> Pki {
        let pki = Pki::new();
        for name in names {
            pki.issue(name, leaf_params(name));
        }
        pki
    }

    /// Creates a certificate that the CA has signed.
    pub(super) fn issue(&self, name: &str, params: CertificateParams) {
        create(self.dir.path(), name, params, Some(&self.ca));
    }

    /// Creates a self-signed certificate.
    pub(super) fn self_sign(&self, name: &str, params: CertificateParams) -> Signer {
        create(self.dir.path(), name, params, None)
    }

    /// Creates a certificate that `signer` has signed instead of the CA.
    pub(super) fn sign_with(&self, signer: &Signer, name: &str, params: CertificateParams) {
        create(self.dir.path(), name, params, Some(signer));
    }

    /// Returns a list that revokes these certificates, by the serial numbers that `leaf_params`
    /// derives from their names. Its `next_update` has passed, which servers must tolerate.
    pub(super) fn revocation_list(&self, names: &[&str]) -> CertificateRevocationList {
        let revoked = names.iter().map(|name| RevokedCertParams {
            serial_number: SerialNumber::from_slice(name.as_bytes()),
            revocation_time: date_time_ymd(2020, 1, 1),
            reason_code: None,
            invalidity_date: None,
        });

        let params = CertificateRevocationListParams {
            this_update: date_time_ymd(2020, 1, 1),
            next_update: date_time_ymd(2021, 1, 1),
            crl_number: 1.into(),
            issuing_distribution_point: None,
            revoked_certs: revoked.collect(),
            key_identifier_method: KeyIdMethod::Sha256,
        };
        params.signed_by(&self.ca).unwrap()
    }

    pub(super) fn dir(&self) -> &Path {
        self.dir.path()
    }

    pub(super) fn path(&self, file: &str) -> PathBuf {
        self.dir.path().join(file)
    }

    pub(super) fn write(&self, file: &str, content: impl AsRef<[u8]>) {
        fs::write(self.path(file), content).unwrap();
    }

    /// Loads a certificate and its key for a TLS client.
    pub(super) fn identity(&self, name: &str) -> ClientCertificate {
        let chain = read_certificates(&self.path(&format!("{name}.crt"))).unwrap();
        let key = read_private_key(&self.path(&format!("{name}.key"))).unwrap();
        (chain, key)
    }

    /// Splits flags at spaces, and replaces `DIR` with this directory.
    pub(super) fn flags(&self, line: &str) -> Vec<String> {
        let dir = self.dir.path().to_str().unwrap();
        line.split_whitespace().map(|flag| flag.replace("DIR", dir)).collect()
    }

    /// Starts a server with these [`flags`](Pki::flags). Its address accepts HTTP and HTTPS.
    pub(super) fn start_server(&self, line: &str) -> Server {
        Server::new().args(self.flags(line)).started()
    }

    /// Returns the error message of a server that must fail to start with these flags.
    pub(super) fn startup_error(&self, line: &str) -> String {
        let mut server = Server::new().args(self.flags(line));
        server.try_start().expect_err(line);

        let log = server.log();
        let start = log.find("Error: ").unwrap_or_else(|| panic!("{line}: no error in:\n{log}"));
        log[start..].to_owned()
    }
}
