//! Reads and writes the PEM files in a board's key directory. Writes are atomic, so a power cut
//! leaves either the old file or the new one.

use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::{Path, PathBuf};

use rcgen::KeyPair;
use rustls::pki_types::pem::{self, PemObject};
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer};
use solder_base::system::{if_exists, rename_durably, sync_directory, write_atomic};
use solder_base::tls::pem;

use super::certificates;
use super::error::{IdentityError, KeyDirError, KeyError};

/// Keys and certificates take a few hundred bytes, so a larger file must be the wrong file.
pub(super) const FILE_BYTES_MAX: u64 = 64 << 10;

/// Only the owner may access the directory, because it holds private keys.
const DIR_MODE: u32 = 0o700;

/// The certificates of one PEM file, in order.
pub(super) type Chain = Vec<CertificateDer<'static>>;

/// The directory that holds a board's keys and certificates.
pub(super) struct KeyDir {
    root: PathBuf,
}

impl KeyDir {
    pub(super) fn new(path: &Path) -> KeyDir {
        KeyDir { root: path.to_owned() }
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.root.join(name)
    }

    pub(super) fn exists(&self, name: &str) -> bool {
        self.path(name).exists()
    }

    /// Adds the directory's path and recovery advice to an error.
    pub(super) fn damaged(&self, error: KeyDirError) -> IdentityError {
        IdentityError::Damaged { dir: self.root.clone(), error: Box::new(error) }
    }

    /// Creates the directory, readable only by this user.
    pub(super) fn create(&self) -> Result<(), IdentityError> {
        create_private_dir(&self.root)
            .map_err(|error| IdentityError::Create { path: self.root.clone(), error })
    }

    /// Returns the first certificate in a file, or `None` if the file does not exist.
    pub(super) fn read_certificate(
        &self,
        name: &'static str,
    ) -> Result<Option<CertificateDer<'static>>, IdentityError> {
        let Some(chain) = self.read_certificates(name)? else { return Ok(None) };
        Ok(chain.into_iter().next())
    }

    /// Returns the certificates in a file, or `None` if the file does not exist. A file without
    /// certificates is an error.
    pub(super) fn read_certificates(
        &self,
        name: &'static str,
    ) -> Result<Option<Chain>, IdentityError> {
        let Some(pem) = self.read(name)? else { return Ok(None) };

        match CertificateDer::pem_slice_iter(&pem).collect::<Result<Chain, _>>() {
            Ok(chain) if chain.is_empty() => Err(self.damaged(KeyDirError::NoCertificate { name })),
            Ok(chain) => Ok(Some(chain)),
            Err(error) => Err(self.damaged(KeyDirError::InvalidCertificate { name, error })),
        }
    }

    pub(super) fn read_key(&self, name: &'static str) -> Result<Option<KeyPair>, IdentityError> {
        let Some(pem) = self.read(name)? else { return Ok(None) };

        let key = parse_key(PrivatePkcs8KeyDer::from_pem_slice(&pem))
            .map_err(|error| self.damaged(KeyDirError::InvalidKey { name, error }))?;
        Ok(Some(key))
    }

    /// Returns `None` if the file does not exist.
    fn read(&self, name: &'static str) -> Result<Option<Vec<u8>>, IdentityError> {
        let path = self.path(name);
        let unreadable = |error| IdentityError::Read { path: path.clone(), error };

        let Some(metadata) = if_exists(fs::metadata(&path)).map_err(unreadable)? else {
            return Ok(None);
        };
        if metadata.len() > FILE_BYTES_MAX {
            return Err(self.damaged(KeyDirError::TooLarge { name, bytes: metadata.len() }));
        }

        fs::read(&path).map(Some).map_err(unreadable)
    }

    pub(super) fn write_certificate(&self, name: &str, der: &[u8]) -> Result<(), IdentityError> {
        self.write_certificates(name, &[der])
    }

    pub(super) fn write_certificates(
        &self,
        name: &str,
        ders: &[&[u8]],
    ) -> Result<(), IdentityError> {
        let pem: String = ders.iter().map(|der| pem("CERTIFICATE", der)).collect();
        self.write(name, &pem)
    }

    pub(super) fn write_key(&self, name: &str, key: &KeyPair) -> Result<(), IdentityError> {
        self.write(name, &pem("PRIVATE KEY", key.serialized_der()))
    }

    /// Generates a key and stores it in the file `name`.
    pub(super) fn generate_key(&self, name: &str) -> Result<KeyPair, IdentityError> {
        let key = certificates::generate_key()?;
        self.write_key(name, &key)?;
        Ok(key)
    }

    fn write(&self, name: &str, pem: &str) -> Result<(), IdentityError> {
        let path = self.path(name);
        write_atomic(&path, pem).map_err(|error| IdentityError::Write { path, error })
    }

    /// Replaces the file `to`.
    pub(super) fn rename(&self, name: &str, to: &str) -> Result<(), IdentityError> {
        let from = self.path(name);
        let to = self.path(to);
        rename_durably(&from, &to).map_err(|error| IdentityError::Rename { from, to, error })
    }

    /// Removes a file durably. A missing file is not an error.
    pub(super) fn remove(&self, name: &str) -> Result<(), IdentityError> {
        let path = self.path(name);
        let removed = fs::remove_file(&path).and_then(|()| sync_directory(&self.root));
        if_exists(removed).map_err(|error| IdentityError::Remove { path, error })?;
        Ok(())
    }
}

fn create_private_dir(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(DIR_MODE).create(path)?;
    // The directory may have existed already, with another mode.
    fs::set_permissions(path, fs::Permissions::from_mode(DIR_MODE))?;

    let parent = path.parent().unwrap_or(Path::new("/"));
    sync_directory(parent)
}

/// Converts the result of decoding a PEM section to a key pair.
pub(super) fn parse_key(
    decoded: Result<PrivatePkcs8KeyDer<'_>, pem::Error>,
) -> Result<KeyPair, KeyError> {
    Ok(certificates::read_key(decoded?.secret_pkcs8_der())?)
}
