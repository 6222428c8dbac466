//! Lets a local client prove that it can write to this board's data directory, which only root and
//! the service can. This proof allows resetting a lost root password, and saving a full backup.
//!
//! ```text
//!   client   writes 32 random hex digits to DATA/console, and sends them with its request
//!   member   compares them and deletes the file, so the digits are valid for one request
//! ```

use std::fs::{self, File, OpenOptions};
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use solder_base::blocking::unblock;
use solder_base::secret::random_secret;
use solder_base::system::{act_as_owner, if_exists};
use solder_base::types::hex;

use super::Access;

const FILE: &str = "console";

const PROOF_BYTES: usize = 32;

/// The `Authorization` header scheme that carries the digits.
pub const SCHEME: &str = "Console";

impl Access {
    /// Returns whether `digits` match the file in the data directory. On a match, the file is
    /// deleted.
    pub async fn verify_console_proof(&self, digits: &[u8]) -> bool {
        let path = self.engine.options().data_dir.join(FILE);
        let digits = digits.to_vec();
        unblock(move || consume_proof(&path, &digits)).await.unwrap_or(false)
    }
}

/// Deletes the file at `path` if it contains exactly `digits`. Returns whether it did.
fn consume_proof(path: &Path, digits: &[u8]) -> io::Result<bool> {
    // One extra byte reveals a file that is too long.
    let mut stored = Vec::new();
    File::open(path)?.take(PROOF_BYTES as u64 + 1).read_to_end(&mut stored)?;
    if stored.len() != PROOF_BYTES || stored != digits {
        return Ok(false);
    }

    fs::remove_file(path)?;
    Ok(true)
}

/// Writes new digits to a file that only the data directory's owner can read, and returns them.
/// Fails if this user lacks permission.
pub fn prove(data_dir: &Path) -> io::Result<String> {
    let _owner = act_as_owner(data_dir)?;
    let path = data_dir.join(FILE);

    // A leftover file may have different permissions.
    if_exists(fs::remove_file(&path))?;

    let digits = hex(random_secret());
    let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&path)?;
    file.write_all(digits.as_bytes())?;
    Ok(digits)
}

/// Removes the digits if no member has used them.
pub fn withdraw(data_dir: &Path) {
    let _ = fs::remove_file(data_dir.join(FILE));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_digits_are_new_each_time() {
        let dir = tempfile::TempDir::new().expect("a temporary directory");

        let first = prove(dir.path()).expect("the directory is writable");
        let second = prove(dir.path()).expect("the directory is writable");

        assert_eq!(first.len(), PROOF_BYTES);
        assert_ne!(first, second);
        assert_eq!(fs::read_to_string(dir.path().join(FILE)).expect("the file exists"), second);

        withdraw(dir.path());
        assert!(!dir.path().join(FILE).exists());
    }
}
