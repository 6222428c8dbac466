//! Reloads certificate and key files when they change, and warns before certificates expire. If a
//! changed file is unusable, Solder logs one warning and keeps the old value.
//!
//! These functions block on file I/O, so call them only on threads that can wait for a slow SD
//! card.

use std::error::Error;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use rustls::pki_types::CertificateDer;

use super::{Clock, Validity};

const DAY_S: u64 = 86_400;

/// When to warn about expiry: 30 days, 7 days and one day before, and once the certificate has
/// expired.
const WARN_BEFORE_S: [u64; 4] = [30 * DAY_S, 7 * DAY_S, DAY_S, 0];

/// The earliest certificate expiry in seconds since 1970, and the file that holds that certificate.
pub type Expiry = Option<(u64, PathBuf)>;

/// The metadata that shows whether a file was modified or replaced.
#[derive(Clone, Debug, PartialEq, Eq)]
struct FileStamp {
    modified: Option<SystemTime>,
    bytes: u64,
    inode: u64,
}

impl FileStamp {
    fn read(path: &Path) -> Option<FileStamp> {
        let metadata = fs::metadata(path).ok()?;
        Some(FileStamp {
            modified: metadata.modified().ok(),
            bytes: metadata.len(),
            inode: metadata.ino(),
        })
    }
}

/// Rebuilds the value. Its error is only logged.
type Loader<T> = Box<dyn Fn() -> Result<(T, Expiry), Box<dyn Error>> + Send>;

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
    /// Builds the initial value with `load`. `current` calls `load` again if one of `paths` has
    /// changed. Nothing watches the files in between.
    pub fn load<E: Error + 'static>(
        description: &'static str,
        paths: Vec<PathBuf>,
        clock: Clock,
        load: impl Fn() -> Result<(T, Expiry), E> + Send + 'static,
    ) -> Result<Reloadable<T>, E> {
        let stamps = stamps(&paths);
        let (value, expiry) = load()?;

        let load: Loader<T> = Box::new(move || Ok(load()?));
        let mut reloadable =
            Self { description, paths, load, clock, value, stamps, expiry, warnings_logged: 0 };
        reloadable.warn_about_expiry();
        Ok(reloadable)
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
                self.value = value;
                self.expiry = expiry;
                self.warnings_logged = 0;

                log::info!("reloaded the {description}: {}", self.paths[0].display());
                self.warn_about_expiry();
            }
            Err(error) => {
                log::warn!("cannot reload the {description}, keeping the old ones: {error}")
            }
        }
    }

    /// Warns about expiry once for each step of `WARN_BEFORE_S`. Does nothing while the clock shows
    /// a date before this release, which must be wrong.
    pub fn warn_about_expiry(&mut self) {
        let Some(now) = self.clock.plausible_time() else { return };
        let Some((expiry_s, file)) = &self.expiry else { return };

        let left_s = expiry_s.saturating_sub(now.as_secs());
        let warnings_due = WARN_BEFORE_S.iter().filter(|&&before_s| left_s <= before_s).count();
        if warnings_due <= self.warnings_logged {
            return;
        }
        self.warnings_logged = warnings_due;

        let file = file.display();
        if left_s == 0 {
            log::error!(
                "a certificate in {file} has expired, so the other side will reject it. \
                 Replace the certificate, or set this board's clock if it is wrong"
            );
        } else {
            log::warn!("a certificate in {file} expires in {} days: replace it", left_s / DAY_S);
        }
    }
}

fn stamps(paths: &[PathBuf]) -> Vec<Option<FileStamp>> {
    paths.iter().map(|path| FileStamp::read(path)).collect()
}

/// Returns the expiry time of each certificate, paired with `path`.
pub fn expiries(
    path: &Path,
    chain: &[CertificateDer<'_>],
) -> impl Iterator<Item = (u64, PathBuf)> + use<> {
    let mut expiries = Vec::new();
    for der in chain {
        if let Some(validity) = Validity::parse(der) {
            expiries.push((validity.not_after_s, path.to_owned()));
        }
    }
    expiries.into_iter()
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};
    use std::time::{Duration, UNIX_EPOCH};

    use tempfile::TempDir;

    use super::*;
    use crate::tls::{TlsFileError, read_certificates};

    static NOW_S: AtomicU64 = AtomicU64::new(0);

    fn now() -> SystemTime {
        UNIX_EPOCH + Duration::from_secs(NOW_S.load(Ordering::Relaxed))
    }

    /// 2060-01-01.
    const END_S: u64 = 2_840_140_800;

    fn write_certificate(path: &Path, expiry_year: i32) {
        let mut params = rcgen::CertificateParams::new(["board".to_owned()]).expect("a name");
        params.not_after = rcgen::date_time_ymd(expiry_year, 1, 1);
        let key_pair = rcgen::KeyPair::generate().expect("a key");
        let certificate = params.self_signed(&key_pair).expect("a certificate");

        fs::write(path, certificate.pem()).expect("free space");

        // Two writes within one tick of the kernel's clock would get the same modification time.
        let modified = UNIX_EPOCH + Duration::from_secs(u64::from(expiry_year.unsigned_abs()));
        fs::File::open(path).and_then(|file| file.set_modified(modified)).expect("a new time");
    }

    fn watched(path: &Path, clock: Clock) -> Reloadable<usize> {
        let file = path.to_owned();
        let load = move || -> Result<_, TlsFileError> {
            let chain = read_certificates(&file)?;
            Ok((chain[0].len(), expiries(&file, &chain).min()))
        };
        Reloadable::load("certificates", vec![path.to_owned()], clock, load).expect("a good file")
    }

    #[test]
    fn each_expiry_step_warns_once_and_only_by_a_plausible_clock() {
        let dir = TempDir::new().expect("a temporary directory");
        let path = dir.path().join("cert");
        write_certificate(&path, 2060);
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

        write_certificate(&path, 2070);
        watched.current();
        assert_eq!(watched.warnings_logged, 0, "the new file ends later");
    }

    #[test]
    fn an_unusable_file_is_read_once() {
        let dir = TempDir::new().expect("a temporary directory");
        let path = dir.path().join("cert");
        write_certificate(&path, 2060);
        let mut watched = watched(&path, Clock(SystemTime::now));
        let first = watched.current();

        fs::write(&path, "half a certifi").expect("free space");
        assert_eq!(watched.current(), first);
        let stamps = watched.stamps.clone();
        assert_eq!(watched.current(), first);
        assert_eq!(watched.stamps, stamps, "the unusable file is remembered");

        fs::remove_file(&path).expect("it was there");
        assert_eq!(watched.current(), first);

        write_certificate(&path, 2061);
        watched.current();
        assert_eq!(
            watched.expiry.as_ref().map(|(expiry_s, _)| *expiry_s),
            Some(END_S + 366 * DAY_S)
        );
    }
}
