//! Persists the discovery token and secret on the board that founds a cluster, so that other boards can join after it
//! restarts. The file is next to the board's keys. It is written before the cluster exists, and deleted once the token
//! is in the store.

use std::{fs, path::Path};

use serde::{Deserialize, Serialize};
use solder_base::types::{from_hex, hex};

use crate::{
    member::{Formation, Hardware, file, unless_missing},
    peer::BoardTls,
};

const FILE: &str = "formation.toml";

/// The parameters of a cluster that is being founded, and the secret that joining boards must prove they know.
#[derive(Clone, PartialEq, Eq)]
pub struct Founding {
    pub formation: Formation,
    pub secret: [u8; 16],
}

#[derive(Serialize, Deserialize)]
struct Written {
    token: String,
    secret: String,
    size: u32,
}

impl Founding {
    /// Returns `None` if this board is not founding a cluster. All errors of this type are one line that names the
    /// file.
    pub fn read(
        folder: &Path,
        tls: &BoardTls,
        hardware: &Hardware,
        port: u16,
    ) -> Result<Option<Founding>, String> {
        let Some(text) = file::read(folder, FILE)? else { return Ok(None) };
        let damaged = || {
            format!(
                "{} is damaged: this board was about to found a cluster; clear its data directory and begin with a new token",
                folder.join(FILE).display()
            )
        };
        let Written { token, secret, size } = toml::from_str(&text).map_err(|_| damaged())?;
        let secret = from_hex(&secret).ok_or_else(damaged)?;
        let formation = Formation { token, size, key: tls.key_hash(), board: hardware.mark(port) };
        Ok(Some(Founding { formation, secret }))
    }

    pub(super) fn keep(&self, folder: &Path) -> Result<(), String> {
        let Formation { token, size, .. } = &self.formation;
        file::keep(folder, FILE, &Written { token: token.clone(), secret: hex(self.secret), size: *size })
    }

    /// Deletes the file once the token is in the store. If that fails, the next start tries again.
    pub fn forget(folder: &Path) {
        if let Err(error) = unless_missing(fs::remove_file(folder.join(FILE))) {
            log::warn!("{} cannot be removed: {error}", folder.join(FILE).display());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn founding_is_kept_until_forgotten() {
        let dir = tempfile::TempDir::new().expect("a temporary directory");
        let folder = dir.path().join("tls");
        let tls = BoardTls::make(&folder).expect("room");
        let hardware = Hardware::here();
        let read = || Founding::read(&folder, &tls, &hardware, 2380);
        assert!(read().expect("nothing wrong").is_none());
        let formation =
            Formation { token: "t".into(), size: 3, key: tls.key_hash(), board: hardware.mark(2380) };
        let founding = Founding { formation, secret: [7; 16] };
        founding.keep(&folder).expect("room");
        assert!(read().expect("nothing wrong").is_some_and(|kept| kept == founding));
        fs::write(folder.join(FILE), "token = 1").expect("room");
        assert!(read().err().expect("it is damaged").contains("is damaged"));
        Founding::forget(&folder);
        Founding::forget(&folder);
        assert!(read().expect("nothing wrong").is_none());
    }
}
