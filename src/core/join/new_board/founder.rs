//! Persists the discovery token and secret on the board that founds a cluster, so that other boards
//! can join after it restarts. The file is next to the board's keys. It is written before the
//! cluster exists, and deleted once the token is in the store.

use std::path::Path;

use serde::{Deserialize, Serialize};
use solder_base::secret::Secret;
use solder_base::types::{from_hex, limits};
use solder_datadir::board::record::{CheckedFile, FileError};
use solder_datadir::board::{Formation, Hardware};
use solder_peer::TlsIdentity;

use super::error::JoinFileError;

const FILE: &str = "formation.toml";

/// The parameters of a cluster that is being founded, and the secret that joining boards must prove
/// they know.
#[derive(Clone, PartialEq, Eq)]
pub struct FounderState {
    pub formation: Formation,
    pub secret: Secret<[u8; 16]>,
}

#[derive(Serialize, Deserialize)]
struct FormationFile {
    token: String,
    secret: String,
    size: u32,
    #[serde(default = "default_ttl_s")]
    ttl_s: i64,
}

fn default_ttl_s() -> i64 {
    limits::DISCOVERY_TTL_S
}

impl FounderState {
    /// Returns `None` if this board is not founding a cluster.
    pub fn read(
        dir: &Path,
        identity: &TlsIdentity,
        hardware: &Hardware,
        port: u16,
    ) -> Result<Option<FounderState>, JoinFileError> {
        let damaged = || JoinFileError::DamagedFormation { path: dir.join(FILE) };
        let saved = CheckedFile::at(dir.join(FILE)).load_toml().map_err(|error| match error {
            FileError::Damaged { .. } => damaged(),
            error => error.into(),
        })?;
        let Some(FormationFile { token, secret, size, ttl_s }) = saved else { return Ok(None) };
        let secret = from_hex(&secret).map(Secret::new).ok_or_else(damaged)?;

        let formation = Formation {
            token,
            size,
            ttl_s,
            key: identity.key_hash(),
            hardware_id: hardware.fingerprint(port),
        };
        Ok(Some(FounderState { formation, secret }))
    }

    pub(super) fn save(&self, dir: &Path) -> Result<(), JoinFileError> {
        let Formation { token, size, ttl_s, .. } = &self.formation;
        let content = FormationFile {
            token: token.clone(),
            secret: self.secret.expose_hex(),
            size: *size,
            ttl_s: *ttl_s,
        };
        Ok(CheckedFile::at(dir.join(FILE)).store_toml(&content)?)
    }

    /// Deletes the file once the token is in the store. If that fails, the next start tries again.
    pub fn remove(dir: &Path) {
        if let Err(error) = CheckedFile::at(dir.join(FILE)).remove() {
            log::warn!("{error}");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_state_persists_until_it_is_removed() {
        let dir = tempfile::TempDir::new().expect("a temporary directory");
        let folder = dir.path().join("tls");
        let identity = TlsIdentity::open_or_create(&folder).expect("free space");
        let hardware = Hardware::detect();
        let read = || FounderState::read(&folder, &identity, &hardware, 2380);
        assert!(read().expect("a missing file is no error").is_none());

        let formation = Formation {
            token: "t".into(),
            size: 3,
            ttl_s: 60,
            key: identity.key_hash(),
            hardware_id: hardware.fingerprint(2380),
        };
        let state = FounderState { formation, secret: Secret::new([7; 16]) };
        state.save(&folder).expect("free space");
        assert!(read().expect("a valid file").is_some_and(|saved| saved == state));

        std::fs::write(folder.join(FILE), "token = 1").expect("free space");
        assert!(matches!(read(), Err(JoinFileError::DamagedFormation { .. })));

        FounderState::remove(&folder);
        FounderState::remove(&folder);
        assert!(read().expect("a missing file is no error").is_none());
    }
}
