//! What the board that founds a cluster must remember until the others can join: a file beside its keys, kept from before the
//! cluster exists until the cluster's own data holds it.

use std::{fs, path::Path};

use serde::{Deserialize, Serialize};

use crate::{
    member::{Formation, Hardware, file, unless_missing},
    peer::BoardTls,
    types::{from_hex, hex},
};

const FILE: &str = "formation.toml";

/// What boards must prove that join while the cluster forms.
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
    /// `None`: this board founds no cluster. Errors, here and below, are one line that names the file.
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

    /// Called once the cluster's data holds it. A file that cannot be removed is removed at the next start.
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
