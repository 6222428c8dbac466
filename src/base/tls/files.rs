//! Loads certificate and key files, and reloads them when they change. If a changed file is
//! unusable, Solder logs one warning and keeps the old value.
//!
//! These functions block on file I/O, so call them only on threads that can wait for a slow SD
//! card.

use std::fs::{self, Metadata};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use rustls::pki_types::pem::{PemObject, SectionKind, from_buf};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use super::{Clock, Validity};
use crate::input;

/// Certificates and keys take a few KB, so a larger file must be the wrong file.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// When to warn about expiry: 30 days, 7 days and one day before, and once the certificate has
/// expired.
const WARN_BEFORE_S: [u64; 4] = [30 * 86_400, 7 * 86_400, 86_400, 0];

/// The earliest certificate expiry in seconds since 1970, and the file that holds that certificate.
pub type Expiry = Option<(u64, PathBuf)>;

/// A file's modification time, size and inode, which show whether it was modified or replaced.
type FileStamp = (Option<SystemTime>, u64, u64);

type Loader<T> = Box<dyn Fn() -> Result<(T, Expiry), String> + Send>;

/// A value that is built from files, and rebuilt when they change.
pub struct Reloadable<T> {
    /// What the files are, for the log, such as "certificates of peers".
    description: &'static str,
    paths: Vec<PathBuf>,
    load: Loader<T>,
    clock: Clock,
    value: T,
    /// The state of the files when they were last read, usable or not.
    stamps: Vec<Option<FileStamp>>,
    expiry: Expiry,
    /// How many steps of `WARN_BEFORE_S` have had their warning.
    warnings_logged: usize,
}

impl<T: Clone> Reloadable<T> {
    /// Builds the initial value. The error is one line that names the file and the problem.
    pub fn load(
        description: &'static str,
        paths: Vec<PathBuf>,
        clock: Clock,
        load: impl Fn() -> Result<(T, Expiry), String> + Send + 'static,
    ) -> Result<Reloadable<T>, String> {
        let stamps = stamps(&paths);
        let (value, expiry) = load()?;
        let load = Box::new(load);
        let mut this =
            Self { description, paths, load, clock, value, stamps, expiry, warnings_logged: 0 };
        this.warn_about_expiry();
        Ok(this)
    }

    /// The value from the current files, or from the last ones that could be used.
    pub fn current(&mut self) -> T {
        // Read the metadata first, so that a change during the reload is noticed next time.
        let stamps = stamps(&self.paths);
        if stamps != self.stamps {
            self.stamps = stamps;
            self.reload();
        }
        self.value.clone()
    }

    fn reload(&mut self) {
        let description = self.description;
        match (self.load)() {
            Ok((value, expiry)) => {
                (self.value, self.expiry, self.warnings_logged) = (value, expiry, 0);
                log::info!("reloaded the {description}: {}", self.paths[0].display());
                self.warn_about_expiry();
            }
            Err(error) => {
                log::warn!("cannot reload the {description}, keeping the old ones: {error}")
            }
        }
    }

    /// Warns about expiry once for each step of `WARN_BEFORE_S`. Does nothing while the clock is
    /// implausible.
    pub fn warn_about_expiry(&mut self) {
        let (Some(now), Some((expiry_s, file))) = (self.clock.plausible_time(), &self.expiry)
        else {
            return;
        };
        let left_s = expiry_s.saturating_sub(now.as_secs());
        let reached = WARN_BEFORE_S.iter().filter(|before| left_s <= **before).count();
        if reached <= self.warnings_logged {
            return;
        }
        self.warnings_logged = reached;
        let file = file.display();
        match left_s {
            0 => log::error!(
                "a certificate in {file} has expired, so the other side will reject it. Replace the \
                 certificate, or set this board's clock if it is wrong"
            ),
            _ => log::warn!(
                "a certificate in {file} expires in {} days: replace it",
                left_s / 86_400
            ),
        }
    }
}

fn stamps(paths: &[PathBuf]) -> Vec<Option<FileStamp>> {
    let stamp = |metadata: Metadata| (metadata.modified().ok(), metadata.len(), metadata.ino());
    paths.iter().map(|path| fs::metadata(path).ok().map(stamp)).collect()
}

/// Reads the first private or public key in a PEM file, and returns its kind and DER.
pub fn read_signing_key(path: &Path) -> Result<(SectionKind, Vec<u8>), String> {
    use SectionKind::{EcPrivateKey, PrivateKey, PublicKey, RsaPrivateKey};
    let text = read(path)?;
    let mut rest = &text[..];
    while let Ok(Some((kind, der))) = from_buf(&mut rest) {
        if matches!(kind, PublicKey | PrivateKey | RsaPrivateKey | EcPrivateKey) {
            return Ok((kind, der));
        }
    }
    Err(format!("{} contains no PEM key", path.display()))
}

/// Returns the expiry time of each certificate, paired with `path`.
pub fn expiries(
    path: &Path,
    chain: &[CertificateDer<'_>],
) -> impl Iterator<Item = (u64, PathBuf)> + use<> {
    let end = |der: &CertificateDer<'_>| {
        Validity::parse(der).map(|validity| (validity.not_after_s, path.to_owned()))
    };
    chain.iter().filter_map(end).collect::<Vec<_>>().into_iter()
}

/// The certificates of a file, at least one: in PEM, or a single one in DER.
pub fn read_certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, String> {
    let (bytes, shown) = (read(path)?, path.display());
    let chain: Vec<_> = if is_der(&bytes) {
        Validity::parse(&bytes).map(|_| CertificateDer::from(bytes)).into_iter().collect()
    } else {
        let parsed: Result<_, _> = CertificateDer::pem_slice_iter(&bytes).collect();
        parsed.map_err(|error| format!("cannot read a certificate from {shown}: {error}"))?
    };
    if chain.is_empty() {
        return Err(format!("there is no certificate in {shown}"));
    }
    Ok(chain)
}

/// The private key of a file, in PEM or DER.
pub fn read_private_key(path: &Path) -> Result<PrivateKeyDer<'static>, String> {
    let bytes = read(path)?;
    let shown = path.display();
    let contains = |mark: &str| bytes.windows(mark.len()).any(|part| part == mark.as_bytes());
    if ["BEGIN ENCRYPTED PRIVATE KEY", "Proc-Type: 4,ENCRYPTED"].into_iter().any(contains) {
        return Err(format!(
            "the key in {shown} has a password, which an unattended server cannot ask for. Remove the \
             password with `openssl pkey -in {shown} -out NEW`"
        ));
    }
    if is_der(&bytes) {
        return PrivateKeyDer::try_from(bytes).map_err(|_| {
            format!("cannot read a private key from {shown}. If the key has a password, remove the password")
        });
    }
    PrivateKeyDer::from_pem_slice(&bytes)
        .map_err(|error| format!("cannot read a private key from {shown}: {error}"))
}

/// Whether the bytes start with a long DER sequence. No text starts that way.
fn is_der(bytes: &[u8]) -> bool {
    bytes.first() == Some(&0x30) && bytes.get(1).is_some_and(|length| *length >= 0x80)
}

/// Whether the bytes are PKCS#12, which is a sequence that starts with the integer 3.
fn is_pfx(bytes: &[u8]) -> bool {
    let length_bytes = bytes.get(1).map_or(0, |first| usize::from(first & 0x7f));
    is_der(bytes)
        && bytes.get(2 + length_bytes..).is_some_and(|inner| inner.starts_with(&[2, 1, 3]))
}

fn read(path: &Path) -> Result<Vec<u8>, String> {
    let shown = path.display();
    let explain = |error: std::io::Error| format!("{shown} cannot be read: {error}");
    let bytes = fs::metadata(path).map_err(explain)?.len();
    if bytes > FILE_BYTES_MAX {
        return Err(format!("{shown} is too large for a certificate or key ({bytes} bytes)"));
    }
    let bytes = fs::read(path).map_err(explain)?;
    if is_pfx(&bytes) {
        return Err(format!(
            "{shown} is a PKCS#12 file (.pfx or .p12). Convert it to PEM with `openssl pkcs12 -in {shown} \
             -noenc -out NEW`"
        ));
    }
    // A byte-order mark of UTF-16: convert the text to UTF-8 for the PEM parser.
    if bytes.starts_with(&[0xff, 0xfe]) || bytes.starts_with(&[0xfe, 0xff]) {
        input::decode_text(&bytes)
            .map(String::into_bytes)
            .map_err(|error| format!("{shown}: {error}"))
    } else {
        Ok(bytes)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};
    use std::time::{Duration, UNIX_EPOCH};

    use tempfile::TempDir;

    use super::*;

    static NOW_S: AtomicU64 = AtomicU64::new(0);

    fn now() -> SystemTime {
        UNIX_EPOCH + Duration::from_secs(NOW_S.load(Ordering::Relaxed))
    }

    /// 2060-01-01.
    const END_S: u64 = 2_840_140_800;

    const DAY_S: u64 = 86_400;

    fn write(path: &Path, end_of_year: i32) {
        let mut params = rcgen::CertificateParams::new(["board".to_owned()]).expect("a name");
        params.not_after = rcgen::date_time_ymd(end_of_year, 1, 1);
        let key_pair = rcgen::KeyPair::generate().expect("a key");
        fs::write(path, params.self_signed(&key_pair).expect("a certificate").pem()).expect("room");
    }

    fn watched(path: &Path, clock: Clock) -> Reloadable<usize> {
        let file = path.to_owned();
        let load = move || {
            let all = read_certificates(&file)?;
            Ok((all[0].len(), expiries(&file, &all).min()))
        };
        Reloadable::load("certificates", vec![path.to_owned()], clock, load).expect("a good file")
    }

    #[test]
    fn each_expiry_step_warns_once_and_only_by_a_plausible_clock() {
        let dir = TempDir::new().expect("room");
        let path = dir.path().join("cert");
        write(&path, 2060);
        let mut watched = watched(&path, Clock(now));
        let mut steps = Vec::new();
        for now_s in [
            5,
            END_S - 31 * DAY_S,
            END_S - 30 * DAY_S,
            END_S - 29 * DAY_S,
            END_S - 6 * DAY_S,
            END_S - DAY_S / 2,
            5,
            END_S + 1,
        ] {
            NOW_S.store(now_s, Ordering::Relaxed);
            watched.warn_about_expiry();
            steps.push(watched.warnings_logged);
        }
        assert_eq!(steps, [0, 0, 1, 1, 2, 3, 3, 4]);
        write(&path, 2070);
        watched.current();
        assert_eq!(watched.warnings_logged, 0, "the new file ends later");
    }

    /// Covers the formats in which other systems save them.
    #[test]
    fn certificates_and_keys_in_other_forms() {
        let dir = TempDir::new().expect("room");
        let path = dir.path().join("file");
        let save = |bytes: &[u8]| fs::write(&path, bytes).expect("room");
        let key_pair = rcgen::KeyPair::generate().expect("a key");
        let params = rcgen::CertificateParams::new(["board".to_owned()]).expect("a name");
        let certificate = params.self_signed(&key_pair).expect("a certificate");
        let windows: Vec<u8> = "\u{feff}"
            .encode_utf16()
            .chain(certificate.pem().encode_utf16())
            .flat_map(u16::to_le_bytes)
            .collect();
        for bytes in [certificate.pem().as_bytes(), &windows, certificate.der()] {
            save(bytes);
            assert_eq!(read_certificates(&path), Ok(vec![certificate.der().clone()]));
        }
        for bytes in [key_pair.serialize_pem().as_bytes(), key_pair.serialized_der()] {
            save(bytes);
            assert_eq!(
                super::read_private_key(&path).expect("a key").secret_der(),
                key_pair.serialized_der()
            );
        }
        save(b"-----BEGIN ENCRYPTED PRIVATE KEY-----\nMII=\n-----END ENCRYPTED PRIVATE KEY-----\n");
        assert!(
            super::read_private_key(&path).is_err_and(|error| error.contains("has a password"))
        );
        save(&[0x30, 0x82, 0x09, 0xc1, 0x02, 0x01, 0x03, 0x30]);
        let errors = [read_certificates(&path).map(drop), super::read_private_key(&path).map(drop)];
        assert!(
            errors.iter().all(|error| error.as_ref().is_err_and(|error| error.contains("PKCS#12"))),
            "{errors:?}"
        );
        save(key_pair.serialized_der());
        assert!(
            read_certificates(&path)
                .is_err_and(|error| error.contains("there is no certificate in"))
        );
    }

    #[test]
    fn an_unusable_file_is_read_once() {
        let dir = TempDir::new().expect("room");
        let path = dir.path().join("cert");
        write(&path, 2060);
        let mut watched = watched(&path, Clock(SystemTime::now));
        let first = watched.current();
        fs::write(&path, "half a certifi").expect("room");
        assert_eq!(watched.current(), first);
        let stamps = watched.stamps.clone();
        assert_eq!((watched.current(), &watched.stamps), (first, &stamps), "the bad one is known");
        fs::remove_file(&path).expect("it was there");
        assert_eq!(watched.current(), first);
        write(&path, 2061);
        watched.current();
        assert_eq!(
            watched.expiry.as_ref().map(|(expiry_s, _)| *expiry_s),
            Some(END_S + 366 * DAY_S)
        );
    }
}
