//! Reads certificates and private keys, in PEM or DER.
//!
//! These functions block on file I/O, so call them only on threads that can wait for a slow SD
//! card.

use std::path::{Path, PathBuf};
use std::{fmt, fs, io};

use rustls::pki_types::pem::{self, PemObject};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use super::{Validity, roots};
use crate::input::{self, TextError};

/// Certificates and keys take a few KB, so a larger file must be the wrong file.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// The first byte of a certificate or a key in DER.
const SEQUENCE: u8 = 0x30;

/// If the first byte of a length in DER has this bit, its other bits count the bytes after it.
const LONG_LENGTH: u8 = 0x80;

/// The integer 3 in DER, which is the version of PKCS#12.
const PKCS12_VERSION: [u8; 3] = [2, 1, 3];

/// Why a certificate or key could not be read from a file.
#[derive(Debug)]
pub enum TlsFileError {
    Io { path: PathBuf, source: io::Error },
    TooLarge { path: PathBuf, bytes: u64 },
    Encoding { path: PathBuf, source: TextError },
    Pkcs12 { path: PathBuf },
    NoCertificate { path: PathBuf },
    BadCertificate { path: PathBuf, source: pem::Error },
    BadRevocationList { path: PathBuf },
    NoPublicKey { path: PathBuf },
    BadPemKey { path: PathBuf, source: pem::Error },
    BadDerKey { path: PathBuf },
    EncryptedKey { path: PathBuf },
    NoSystemBundle,
}

impl fmt::Display for TlsFileError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            TlsFileError::Io { path, source } => {
                write!(f, "{} cannot be read: {source}", path.display())
            }
            TlsFileError::TooLarge { path, bytes } => write!(
                f,
                "{} is too large for a certificate or key ({bytes} bytes)",
                path.display()
            ),
            TlsFileError::Encoding { path, source } => write!(f, "{}: {source}", path.display()),
            TlsFileError::Pkcs12 { path } => write!(
                f,
                "{path} is a PKCS#12 file (.pfx or .p12). Convert it to PEM with `openssl pkcs12 \
                 -in {path} -noenc -out NEW`",
                path = path.display()
            ),
            TlsFileError::NoCertificate { path } => {
                write!(f, "there is no certificate in {}", path.display())
            }
            TlsFileError::BadCertificate { path, source } => {
                write!(f, "cannot read a certificate from {}: {source}", path.display())
            }
            TlsFileError::BadRevocationList { path } => write!(
                f,
                "{} is not a valid certificate revocation list. Create one with `openssl ca \
                 -gencrl`",
                path.display()
            ),
            TlsFileError::NoPublicKey { path } => {
                write!(f, "{} contains no public key or certificate in PEM format", path.display())
            }
            TlsFileError::BadPemKey { path, source } => {
                write!(f, "cannot read a private key from {}: {source}", path.display())
            }
            TlsFileError::BadDerKey { path } => write!(
                f,
                "cannot read a private key from {}. If the key has a password, remove the \
                 password",
                path.display()
            ),
            TlsFileError::EncryptedKey { path } => write!(
                f,
                "the key in {path} has a password, which an unattended server cannot ask for. \
                 Remove the password with `openssl pkey -in {path} -out NEW`",
                path = path.display()
            ),
            TlsFileError::NoSystemBundle => f.write_str(
                "this system has no CA certificates: install the package ca-certificates",
            ),
        }
    }
}

impl std::error::Error for TlsFileError {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        match self {
            TlsFileError::Io { source, .. } => Some(source),
            TlsFileError::Encoding { source, .. } => Some(source),
            TlsFileError::BadCertificate { source, .. } => Some(source),
            TlsFileError::BadPemKey { source, .. } => Some(source),
            _ => None,
        }
    }
}

/// The certificates of a file, at least one: in PEM, or a single one in DER.
pub fn read_certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsFileError> {
    let bytes = read_der_or_pem(path)?;
    let chain: Vec<_> = if is_der(&bytes) {
        let der = CertificateDer::from(bytes);
        if is_certificate(&der) { vec![der] } else { Vec::new() }
    } else {
        let parsed: Result<_, _> = CertificateDer::pem_slice_iter(&bytes).collect();
        parsed.map_err(|source| TlsFileError::BadCertificate { path: path.into(), source })?
    };

    if chain.is_empty() {
        return Err(TlsFileError::NoCertificate { path: path.into() });
    }
    Ok(chain)
}

/// The private key of a file, in PEM or DER.
pub fn read_private_key(path: &Path) -> Result<PrivateKeyDer<'static>, TlsFileError> {
    let bytes = read_der_or_pem(path)?;

    let contains = |mark: &str| bytes.windows(mark.len()).any(|part| part == mark.as_bytes());
    if contains("BEGIN ENCRYPTED PRIVATE KEY") || contains("Proc-Type: 4,ENCRYPTED") {
        return Err(TlsFileError::EncryptedKey { path: path.into() });
    }

    if is_der(&bytes) {
        PrivateKeyDer::try_from(bytes).map_err(|_| TlsFileError::BadDerKey { path: path.into() })
    } else {
        PrivateKeyDer::from_pem_slice(&bytes)
            .map_err(|source| TlsFileError::BadPemKey { path: path.into(), source })
    }
}

/// Whether the bytes start with a long DER sequence. No text starts that way.
pub fn is_der(bytes: &[u8]) -> bool {
    matches!(bytes, [SEQUENCE, length, ..] if length & LONG_LENGTH != 0)
}

/// Tells a certificate from other DER, such as a key. rustls ignores the dates of a root, so it
/// can also use a certificate whose dates cannot be parsed.
fn is_certificate(der: &CertificateDer<'static>) -> bool {
    Validity::parse(der).is_some() || roots([der.clone()]).is_ok()
}

/// Whether the bytes are PKCS#12, which is a sequence that starts with its version.
fn is_pkcs12(bytes: &[u8]) -> bool {
    if !is_der(bytes) {
        return false;
    }

    // Skip the tag, the first byte of the length, and the rest of the length.
    let content_start = 2 + usize::from(bytes[1] & !LONG_LENGTH);
    bytes.get(content_start..).is_some_and(|content| content.starts_with(&PKCS12_VERSION))
}

/// Reads a file as DER or as UTF-8 text.
pub fn read_der_or_pem(path: &Path) -> Result<Vec<u8>, TlsFileError> {
    let io_error = |source| TlsFileError::Io { path: path.into(), source };

    let bytes = fs::metadata(path).map_err(io_error)?.len();
    if bytes > FILE_BYTES_MAX {
        return Err(TlsFileError::TooLarge { path: path.into(), bytes });
    }

    let bytes = fs::read(path).map_err(io_error)?;
    if is_pkcs12(&bytes) {
        return Err(TlsFileError::Pkcs12 { path: path.into() });
    }

    // The PEM parser would not recognize a first line that starts with a byte-order mark.
    if let Some(text) = bytes.strip_prefix("\u{feff}".as_bytes()) {
        return Ok(text.to_vec());
    }

    // A byte-order mark of UTF-16: convert the text to UTF-8 for the PEM parser.
    if bytes.starts_with(&[0xff, 0xfe]) || bytes.starts_with(&[0xfe, 0xff]) {
        input::decode_text(&bytes)
            .map(String::into_bytes)
            .map_err(|source| TlsFileError::Encoding { path: path.into(), source })
    } else {
        Ok(bytes)
    }
}

#[cfg(test)]
mod tests {
    use tempfile::TempDir;

    use super::*;

    /// Covers the formats in which other systems save them.
    #[test]
    fn reads_pem_and_der_and_identifies_unsupported_formats() {
        let dir = TempDir::new().expect("a temporary directory");
        let path = dir.path().join("file");
        let save = |bytes: &[u8]| fs::write(&path, bytes).expect("free space");

        let key_pair = rcgen::KeyPair::generate().expect("a key");
        let params = rcgen::CertificateParams::new(["board".to_owned()]).expect("a name");
        let certificate = params.self_signed(&key_pair).expect("a certificate");
        let with_bom = format!("\u{feff}{}", certificate.pem());
        let windows: Vec<u8> = with_bom.encode_utf16().flat_map(u16::to_le_bytes).collect();

        for bytes in
            [certificate.pem().as_bytes(), with_bom.as_bytes(), &windows, certificate.der()]
        {
            save(bytes);
            let chain = read_certificates(&path).expect("a certificate");
            assert_eq!(chain, [certificate.der().clone()]);
        }

        for bytes in [key_pair.serialize_pem().as_bytes(), key_pair.serialized_der()] {
            save(bytes);
            let key = read_private_key(&path).expect("a key");
            assert_eq!(key.secret_der(), key_pair.serialized_der());
        }

        save(b"-----BEGIN ENCRYPTED PRIVATE KEY-----\nMII=\n-----END ENCRYPTED PRIVATE KEY-----\n");
        assert!(matches!(read_private_key(&path), Err(TlsFileError::EncryptedKey { .. })));

        save(&[0x30, 0x82, 0x09, 0xc1, 0x02, 0x01, 0x03, 0x30]);
        assert!(matches!(read_certificates(&path), Err(TlsFileError::Pkcs12 { .. })));
        assert!(matches!(read_private_key(&path), Err(TlsFileError::Pkcs12 { .. })));

        save(key_pair.serialized_der());
        assert!(matches!(read_certificates(&path), Err(TlsFileError::NoCertificate { .. })));
    }
}
