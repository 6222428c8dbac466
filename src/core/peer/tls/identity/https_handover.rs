//! Lets a restored board prove to clients that it succeeds the board that made the backup.
//!
//! `solder login` trusts the boards' HTTPS keys instead of the CA, because a removed voter still
//! has the CA key. So a backup includes its board's HTTPS key, which signs a handover (see
//! `handover`) to a new key during the restore.
//!
//! The restored board never serves with the old key, because someone else may have the old SD card.
//! A client stops trusting the old key as soon as it has read the new member list.

use std::path::Path;

use rcgen::KeyPair;

use super::files::{Chain, decode_chain, decode_key, encode_chain, encode_key};
use super::handover::{sign_handover, valid_prefix};
use super::https::KEY_FILE;
use super::{IdentityError, KeyDir, certificates, key_hash};

const HANDOVERS_FILE: &str = "client-handovers.crt";

/// How many restores a client may miss. Every client receives the handovers, including
/// microcontrollers with little memory.
const RESTORES_MAX: usize = 3;

/// A board's HTTPS key in a backup, with the handovers that lead to it.
pub(super) struct SavedHttpsKey {
    key: KeyPair,
    handovers: Chain,
}

impl SavedHttpsKey {
    /// Returns `None` if the board has no usable HTTPS key.
    pub(super) fn read(dir: &KeyDir) -> Result<Option<SavedHttpsKey>, IdentityError> {
        let Some(key) = dir.read_key(KEY_FILE)? else { return Ok(None) };
        Ok(Some(SavedHttpsKey { handovers: read_handovers(dir, &key), key }))
    }

    pub(super) fn to_pem(&self) -> String {
        encode_key(&self.key) + &encode_chain(&self.handovers)
    }

    pub(super) fn from_pem(pem: &[u8]) -> Option<SavedHttpsKey> {
        Some(SavedHttpsKey { key: decode_key(pem)?, handovers: decode_chain(pem).collect() })
    }

    /// Creates a new HTTPS key in `dir`, as the successor of this key.
    pub(super) fn hand_over(&self, dir: &Path) -> Result<(), IdentityError> {
        let dir = KeyDir::new(dir);
        dir.create()?;

        let next = dir.generate_key(KEY_FILE)?;
        let newest = sign_handover(&self.key, &key_hash(&certificates::public_key(&next)))?;

        let handovers = [&newest].into_iter().chain(&self.handovers).take(RESTORES_MAX);
        dir.write(HANDOVERS_FILE, &encode_chain(handovers))
    }
}

/// Returns the intact handovers that lead to `key`. HTTPS also works without them, so a file that
/// cannot be read is not an error.
pub(super) fn read_handovers(dir: &KeyDir, key: &KeyPair) -> Chain {
    let stored = dir.read_certificates(HANDOVERS_FILE).unwrap_or_default();
    valid_prefix(&certificates::public_key(key), stored.into_iter())
}
