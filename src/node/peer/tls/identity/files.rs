//! Reads and writes the PEM files in a board's key directory. Writes are atomic, so a power cut leaves either the old
//! file or the new one.

use std::{
    fs::{self, DirBuilder},
    io,
    os::unix::fs::{DirBuilderExt, PermissionsExt},
    path::{Path, PathBuf},
};

use rcgen::KeyPair;
use rustls::pki_types::{
    CertificateDer, PrivatePkcs8KeyDer,
    pem::{self, PemObject},
};
use solder_base::{
    system::{rename, sync_directory, write_whole},
    tls::pem,
};

use super::certificates;

/// Keys and certificates take a few hundred bytes, so a larger file must be the wrong file.
pub(super) const FILE_BYTES_MAX: u64 = 64 << 10;

/// The directory that holds a board's keys and certificates.
pub(super) struct Folder(PathBuf);

impl Folder {
    pub(super) fn new(path: &Path) -> Folder {
        Folder(path.to_owned())
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.0.join(name)
    }

    pub(super) fn has(&self, name: &str) -> bool {
        self.path(name).exists()
    }

    /// Adds the directory's path and recovery advice to an error.
    pub(super) fn advise(&self, wrong: String) -> String {
        format!(
            "{} cannot be used: {wrong}: put back a copy of the folder, or, to have this board join anew, remove the whole \
             data directory",
            self.0.display()
        )
    }

    /// Creates the folder, readable for this user alone.
    pub(super) fn create(&self) -> Result<(), String> {
        let made = DirBuilder::new().recursive(true).mode(0o700).create(&self.0);
        made.and_then(|()| fs::set_permissions(&self.0, fs::Permissions::from_mode(0o700)))
            .and_then(|()| sync_directory(self.0.parent().unwrap_or(Path::new("/"))))
            .map_err(|error| format!("{} cannot be made: {error}", self.0.display()))
    }

    pub(super) fn certificate(&self, name: &str) -> Result<Option<CertificateDer<'static>>, String> {
        Ok(self.certificates(name)?.and_then(|all| all.into_iter().next()))
    }

    /// The certificates of a file, at least one.
    pub(super) fn certificates(&self, name: &str) -> Result<Option<Vec<CertificateDer<'static>>>, String> {
        let Some(pem) = self.read(name)? else { return Ok(None) };
        let read: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&pem).collect();
        let trouble = match read {
            Ok(all) if all.is_empty() => "there is none".to_owned(),
            Ok(all) => return Ok(Some(all)),
            Err(error) => error.to_string(),
        };
        Err(self.advise(format!("no certificate can be read from {name}: {trouble}")))
    }

    pub(super) fn key(&self, name: &str) -> Result<Option<KeyPair>, String> {
        let Some(pem) = self.read(name)? else { return Ok(None) };
        let key = parse_key(PrivatePkcs8KeyDer::from_pem_slice(&pem));
        key.map(Some).map_err(|error| self.advise(format!("no key can be read from {name}: {error}")))
    }

    /// `None`: there is no such file.
    fn read(&self, name: &str) -> Result<Option<Vec<u8>>, String> {
        let path = self.path(name);
        let metadata = match fs::metadata(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            metadata => metadata.map_err(|error| format!("{} cannot be read: {error}", path.display()))?,
        };
        if metadata.len() > FILE_BYTES_MAX {
            return Err(self.advise(format!("{name} has {} bytes: it is another file", metadata.len())));
        }
        fs::read(&path).map(Some).map_err(|error| format!("{} cannot be read: {error}", path.display()))
    }

    pub(super) fn keep_certificate(&self, name: &str, der: &[u8]) -> Result<(), String> {
        self.keep_certificates(name, &[der])
    }

    pub(super) fn keep_certificates(&self, name: &str, ders: &[&[u8]]) -> Result<(), String> {
        let pem: String = ders.iter().map(|der| pem("CERTIFICATE", der)).collect();
        self.keep(name, &pem)
    }

    pub(super) fn keep_key(&self, name: &str, key: &KeyPair) -> Result<(), String> {
        self.keep(name, &pem("PRIVATE KEY", key.serialized_der()))
    }

    /// Generates a key and stores it in the file `name`.
    pub(super) fn generate_key(&self, name: &str) -> Result<KeyPair, String> {
        let key = certificates::new_key()?;
        self.keep_key(name, &key)?;
        Ok(key)
    }

    fn keep(&self, name: &str, pem: &str) -> Result<(), String> {
        let path = self.path(name);
        write_whole(&path, pem).map_err(|error| format!("{} cannot be written: {error}", path.display()))
    }

    /// Replaces the file `to`.
    pub(super) fn rename(&self, name: &str, to: &str) -> Result<(), String> {
        let (path, new) = (self.path(to), self.path(name));
        rename(&new, &path)
            .map_err(|error| format!("{} cannot become {}: {error}", new.display(), path.display()))
    }

    pub(super) fn remove(&self, name: &str) -> Result<(), String> {
        let path = self.path(name);
        let removed = match fs::remove_file(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            removed => removed.and_then(|()| sync_directory(&self.0)),
        };
        removed.map_err(|error| format!("{} cannot be removed: {error}", path.display()))
    }
}

/// Converts the result of decoding a PEM section to a key pair.
pub(super) fn parse_key(decoded: Result<PrivatePkcs8KeyDer<'_>, pem::Error>) -> Result<KeyPair, String> {
    certificates::read_key(decoded.map_err(|error| error.to_string())?.secret_pkcs8_der())
}
