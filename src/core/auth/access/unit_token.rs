//! Lets a systemd service on this board, such as `solder-render@site`, work without a user.
//!
//! Each time the service starts, it makes up a *unit token* with only the rights that it needs:
//!
//! ```text
//!   service   writes RUNTIME_DIR/units/UNIT:     {"hash":"9f86..","scope":{..}}
//!             sends with every request:          Authorization: Unit UNIT SECRET
//!   member    compares the secret with the hash, and grants the scope
//! ```
//!
//! Only root and the server's user can write the file, and both can read the database anyway. The
//! secret stays in the service's memory, so the programs that it runs do not inherit it.
//!
//! The token involves no request and no other board. A service can therefore start before its
//! server, and needs no restart when the server restarts or authentication is switched. While
//! authentication is disabled, servers of all versions ignore the header.

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::{env, io};

use serde::{Deserialize, Serialize};
use solder_base::blocking::unblock;
use solder_base::secret::{Secret, random_secret};
use solder_base::system::{act_as_owner, write_atomic};
use solder_base::types::hex;

use super::Access;
use crate::credentials::{Credential, Rights, Scope};

const DIRECTORY: &str = "units";

/// The start of the `Authorization` header.
pub const SCHEME: &str = "Unit ";

#[derive(Deserialize, Serialize)]
struct TokenFile {
    hash: String,
    scope: Scope,
}

/// The tokens that have been verified, by name. There is at most one for each file.
#[derive(Default)]
pub(super) struct UnitTokens(BTreeMap<String, VerifiedToken>);

struct VerifiedToken {
    presented: Credential,
    /// Stands for the token inside the server. No client knows its secret, so the token cannot be
    /// used as an ordinary access token, which would be valid from anywhere.
    internal: Credential,
    rights: Rights,
}

impl UnitTokens {
    pub(super) fn rights(&self, internal: &Credential) -> Option<&Rights> {
        let token = self.0.get(&internal.name)?;
        (token.internal == *internal).then_some(&token.rights)
    }

    fn internal_credential(&self, presented: &Credential) -> Option<Credential> {
        let token = self.0.get(&presented.name)?;
        let is_same = token.presented.secret.hash() == presented.secret.hash();
        is_same.then(|| token.internal.clone())
    }
}

impl Access {
    /// Verifies what follows `SCHEME` in a header, and returns a credential for `Access::grant`.
    /// The caller must check that the client is root or the server's user on this board.
    pub async fn verify_unit_token(&self, text: &[u8]) -> Option<Credential> {
        let (unit, secret) = str::from_utf8(text).ok()?.split_once(' ')?;
        // The name of an access token has no space.
        let presented = Credential::from_parts(format!("of {unit}"), secret)?;
        if let Some(internal) = self.unit_tokens.borrow().internal_credential(&presented) {
            return Some(internal);
        }

        let path = token_path(Path::new(&env::var_os("RUNTIME_DIRECTORY")?), unit)?;
        let json = unblock(move || fs::read(path)).await.ok()?;
        let file: TokenFile = serde_json::from_slice(&json).ok()?;
        if file.hash != hex(presented.secret.hash()) {
            return None;
        }
        let rights = file.scope.try_into().ok()?;

        // A concurrent request may have verified the token, and must stay valid.
        let mut tokens = self.unit_tokens.borrow_mut();
        if let Some(internal) = tokens.internal_credential(&presented) {
            return Some(internal);
        }

        let name = presented.name.clone();
        let internal = Credential { name: name.clone(), secret: Secret::new(random_secret()) };
        tokens.0.insert(name, VerifiedToken { presented, internal: internal.clone(), rights });
        Some(internal)
    }
}

/// Replaces the token of `unit`, and returns the `Authorization` header. `runtime_dir` is the
/// server's, and need not exist yet. Fails if this user lacks permission.
pub fn issue(runtime_dir: &Path, unit: &str, scope: Scope) -> io::Result<String> {
    let path = token_path(runtime_dir, unit).ok_or(io::ErrorKind::InvalidFilename)?;
    let secret = Secret::new(random_secret());
    let json = serde_json::to_string(&TokenFile { hash: hex(secret.hash()), scope })?;

    let _owner = act_as_owner(runtime_dir)?;
    DirBuilder::new().recursive(true).mode(0o700).create(runtime_dir.join(DIRECTORY))?;
    write_atomic(&path, &json)?;
    Ok(format!("{SCHEME}{unit} {}", secret.expose_hex()))
}

fn token_path(runtime_dir: &Path, unit: &str) -> Option<PathBuf> {
    let is_service_name = unit.ends_with(".service") && !unit.contains('/');
    is_service_name.then(|| runtime_dir.join(DIRECTORY).join(unit))
}
