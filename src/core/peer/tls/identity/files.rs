//! Reads and writes the PEM files in a board's key directory. Writes are atomic, so a power cut
//! leaves either the old file or the new one.

use std::fs::{self, DirBuilder, File};
use std::io::{self, Read as _};
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::{Path, PathBuf};

use rcgen::KeyPair;
use rustix::fs::{Advice, fadvise};
use rustix::io::Errno;
use rustls::pki_types::pem::{self, PemObject};
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer};
use solder_base::system::{if_exists, rename_durably, sync_directory, write_atomic};
use solder_base::tls::pem;

use super::error::{IdentityError, KeyError};
use super::{MEMBER_KEY, certificates};

/// Keys and certificates take a few hundred bytes, so a larger file must be the wrong file.
pub(super) const FILE_BYTES_MAX: u64 = 64 << 10;

/// Only the owner may access the directory, because it holds private keys.
const DIR_MODE: u32 = 0o700;

/// The certificates of one PEM file, in order.
pub(super) type Chain = Vec<CertificateDer<'static>>;

/// The directory that holds a board's keys and certificates.
#[derive(Clone)]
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

    pub(super) fn damaged(&self, name: &str) -> IdentityError {
        IdentityError::Damaged { path: self.path(name) }
    }

    pub(super) fn lost_key(&self) -> IdentityError {
        IdentityError::LostKey { path: self.path(MEMBER_KEY) }
    }

    /// Creates the directory, readable only by this user.
    pub(super) fn create(&self) -> Result<(), IdentityError> {
        create_private_dir(&self.root)
            .map_err(|error| IdentityError::Create { path: self.root.clone(), error })
    }

    /// Returns the first certificate in a file, or `None` if the file is missing or malformed.
    pub(super) fn read_certificate(
        &self,
        name: &str,
    ) -> Result<Option<CertificateDer<'static>>, IdentityError> {
        Ok(self.read_certificates(name)?.into_iter().next())
    }

    pub(super) fn read_certificates(&self, name: &str) -> Result<Chain, IdentityError> {
        Ok(decode_chain(&self.read(name)?.unwrap_or_default()).collect())
    }

    /// Returns `None` if the file is missing or malformed.
    pub(super) fn read_key(&self, name: &str) -> Result<Option<KeyPair>, IdentityError> {
        Ok(self.read(name)?.and_then(|pem| decode_key(&pem)))
    }

    fn read(&self, name: &str) -> Result<Option<Vec<u8>>, IdentityError> {
        let path = self.path(name);
        read_opened(File::open(&path)).map_err(|error| IdentityError::Read { path, error })
    }

    pub(super) fn read_uncached(&self, name: &str) -> Result<Option<Vec<u8>>, IdentityError> {
        let path = self.path(name);
        read_uncached(&path).map_err(|error| IdentityError::Read { path, error })
    }

    pub(super) fn write_certificate(
        &self,
        name: &str,
        certificate: &CertificateDer<'static>,
    ) -> Result<(), IdentityError> {
        self.write(name, &encode_chain([certificate]))
    }

    pub(super) fn write_key(&self, name: &str, key: &KeyPair) -> Result<(), IdentityError> {
        self.write(name, &encode_key(key))
    }

    /// Generates a key and stores it in the file `name`.
    pub(super) fn generate_key(&self, name: &str) -> Result<KeyPair, IdentityError> {
        let key = certificates::generate_key()?;
        self.write_key(name, &key)?;
        Ok(key)
    }

    pub(super) fn write(&self, name: &str, pem: &str) -> Result<(), IdentityError> {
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

/// Reads a small file from the disk instead of the page cache. Returns `None` if it does not exist.
/// A file that the disk cannot read counts as empty, and so as damaged.
pub fn read_uncached(path: &Path) -> io::Result<Option<Vec<u8>>> {
    read_opened(File::open(path).inspect(|file| {
        // If the file system rejects this, the cached copy is all that can be checked.
        let _ = fadvise(file, 0, None, Advice::DontNeed);
    }))
}

fn read_opened(file: io::Result<File>) -> io::Result<Option<Vec<u8>>> {
    let mut bytes = Vec::new();
    let result = file.and_then(|file| file.take(FILE_BYTES_MAX).read_to_end(&mut bytes));

    // File systems report a failed checksum and a corrupt inode with the last two errors.
    match result.as_ref().err().and_then(Errno::from_io_error) {
        Some(Errno::IO | Errno::BADMSG | Errno::UCLEAN) => Ok(Some(Vec::new())),
        _ => if_exists(result.map(|_| bytes)),
    }
}

fn create_private_dir(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(DIR_MODE).create(path)?;
    // The directory may have existed already, with another mode.
    fs::set_permissions(path, fs::Permissions::from_mode(DIR_MODE))?;

    let parent = path.parent().unwrap_or(Path::new("/"));
    sync_directory(parent)
}

pub(super) fn encode_chain<'a>(
    chain: impl IntoIterator<Item = &'a CertificateDer<'static>>,
) -> String {
    chain.into_iter().map(|der| pem("CERTIFICATE", der)).collect()
}

/// Returns the certificates before the first malformed section.
pub(super) fn decode_chain(pem: &[u8]) -> impl Iterator<Item = CertificateDer<'static>> {
    CertificateDer::pem_slice_iter(pem).map_while(Result::ok)
}

pub(super) fn encode_key(key: &KeyPair) -> String {
    pem("PRIVATE KEY", key.serialized_der())
}

pub(super) fn decode_key(pem: &[u8]) -> Option<KeyPair> {
    parse_key(PrivatePkcs8KeyDer::from_pem_slice(pem)).ok()
}

/// Converts the result of decoding a PEM section to a key pair.
pub(super) fn parse_key(
    decoded: Result<PrivatePkcs8KeyDer<'_>, pem::Error>,
) -> Result<KeyPair, KeyError> {
    Ok(certificates::read_key(decoded?.secret_pkcs8_der())?)
}
