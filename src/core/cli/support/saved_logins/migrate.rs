//! Reads the older form of a saved login, which has only `login.toml` and `ca.crt`.
//!
//! Such a login has no entry in `logins.toml`, so `ca.crt` has the only copy of its CA. The next
//! change to the logins writes the entry.

use std::path::Path;

use solder_base::tls::{read_certificates, sha256};

use super::{CA_FILE, Login};

/// Returns the login's CA certificate in DER, if `ca.crt` has it.
pub(super) fn read_ca(dir: &Path, login: &Login) -> Option<Vec<u8>> {
    let certificates = read_certificates(&dir.join(CA_FILE)).ok()?;
    let ca = certificates.iter().find(|der| sha256(der) == login.url().pin)?;
    Some(ca.to_vec())
}
