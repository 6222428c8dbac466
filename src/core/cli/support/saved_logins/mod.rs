//! The files with this user's logins: one login for each cluster and token name.
//!
//! ```text
//!   ~/.config/solder/   0700
//!     logins.toml       0600   all logins with their CAs, the most recently selected first
//!     login.toml        0600   the selected login, which commands use by default
//!     ca.crt            0644   the selected login's CA certificate, for curl and other programs
//! ```
//!
//! Most commands read only `login.toml`, so that file overrides its copy in `logins.toml`. A change
//! locks the directory and writes `logins.toml` first. Neither a crash nor a concurrent command can
//! then lose a login.

mod migrate;

use std::fs::{self, DirBuilder, File, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use solder_base::input;
use solder_base::system::{if_exists, rename_durably, with_suffix, write_atomic};
use solder_base::tls::pem;
use solder_client::rpc::MemberListResponse;

use super::login::Login;
use crate::{CliError, CliResult, ErrorCode};

const ALL_FILE: &str = "logins.toml";
const SELECTED_FILE: &str = "login.toml";
const CA_FILE: &str = "ca.crt";

const FILE_HEADER: &str =
    "# Made by `solder login`. Keep this file secret: anyone with a copy can use the cluster.\n";

/// The contents of `logins.toml`.
#[derive(Default, Serialize, Deserialize)]
struct LoginList {
    #[serde(default)]
    logins: Vec<Entry>,
}

#[derive(Clone, Serialize, Deserialize)]
struct Entry {
    #[serde(flatten)]
    login: Login,
    /// The CA certificate as PEM.
    #[serde(skip_serializing_if = "Option::is_none")]
    ca: Option<String>,
}

/// All logins of this user.
pub(crate) struct SavedLogins {
    entries: Vec<Entry>,
    /// Whether the first entry is selected. None is selected if `login.toml` is missing.
    has_selected: bool,
}

impl SavedLogins {
    /// Returns the login that `name` selects, or else the selected login, if there is one.
    pub(crate) fn login_for_command(name: Option<&str>) -> CliResult<Option<Login>> {
        if let Some(name) = name {
            return SavedLogins::load()?.get(name).map(Some);
        }

        let Ok(dir) = config_dir() else { return Ok(None) };
        match read_toml(&dir.join(SELECTED_FILE)) {
            // The file belongs to another user, for example after `su`. Ignore it.
            Err(FileError::Io(_, error)) if error.kind() == io::ErrorKind::PermissionDenied => {
                Ok(None)
            }
            login => Ok(login?),
        }
    }

    pub(crate) fn load() -> CliResult<SavedLogins> {
        let dir = config_dir()?;
        let list: LoginList = read_toml(&dir.join(ALL_FILE))?.unwrap_or_default();
        let mut saved = SavedLogins { entries: list.logins, has_selected: false };

        if let Some(login) = read_toml::<Login>(&dir.join(SELECTED_FILE))? {
            let ca = migrate::read_ca(&dir, &login);
            saved.select(login, ca.as_deref());
        }
        Ok(saved)
    }

    /// Loads the logins, applies `change` and saves them, all under a lock.
    pub(crate) fn update<T>(change: impl FnOnce(&mut SavedLogins) -> CliResult<T>) -> CliResult<T> {
        let dir = config_dir()?;
        let _lock = lock(&dir).map_err(|error| CliError::file(&dir, &error))?;
        back_up_if_damaged::<LoginList>(&dir.join(ALL_FILE))?;
        back_up_if_damaged::<Login>(&dir.join(SELECTED_FILE))?;

        let mut saved = SavedLogins::load()?;
        let had_selected = saved.has_selected;
        let result = change(&mut saved)?;

        saved.save_list(&dir)?;
        if had_selected || saved.has_selected {
            saved.save_selected(&dir)?;
        }
        Ok(result)
    }

    /// The path of the selected login's CA certificate.
    pub(crate) fn ca_path() -> CliResult<PathBuf> {
        Ok(config_dir()?.join(CA_FILE))
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = &Login> {
        self.entries.iter().map(|entry| &entry.login)
    }

    pub(crate) fn selected(&self) -> Option<&Login> {
        self.all().next().filter(|_| self.has_selected)
    }

    /// Looks for a login by a name that the user has typed. Fails if several logins match.
    pub(crate) fn find(&self, name: &str) -> CliResult<Option<Login>> {
        let name = input::unquote(name);
        let mut matches: Vec<&Login> = self.all().filter(|login| login.matches(name)).collect();

        // Letter case matters only if it tells logins apart.
        let has_exact_name = |login: &&Login| name.starts_with(login.name());
        if matches.iter().any(has_exact_name) {
            matches.retain(has_exact_name);
        }

        if matches.len() > 1 {
            let choices: Vec<String> = matches.iter().map(ToString::to_string).collect();
            return Err(CliError::usage(format!(
                "several logins match {name}. Give NAME@CLUSTER or NAME@ADDRESS:\n  {}",
                choices.join("\n  ")
            )));
        }
        Ok(matches.pop().cloned())
    }

    /// Like `find`, but the login must exist.
    pub(crate) fn get(&self, name: &str) -> CliResult<Login> {
        // The message omits the name, in case the user has pasted a token instead.
        self.find(name)?.ok_or_else(|| {
            CliError::other("there is no login with that name. See `solder login --list`")
                .with_code(ErrorCode::NotFound)
        })
    }

    /// Saves and selects a login, in place of any login with its cluster and name. `ca` is in DER.
    /// Returns false if the same token was already selected.
    pub(crate) fn select(&mut self, login: Login, ca: Option<&[u8]>) -> bool {
        let was_selected = self.selected().is_some_and(|old| old.has_token_of(&login));

        let old = self.entries.iter().find(|entry| login.replaces(&entry.login));
        let ca = ca.map(|der| pem("CERTIFICATE", der)).or_else(|| old?.ca.clone());
        self.entries.retain(|entry| !login.replaces(&entry.login));

        self.entries.insert(0, Entry { login, ca });
        self.has_selected = true;
        !was_selected
    }

    /// Deletes a login. If it was selected, the login that was selected before it takes over.
    pub(crate) fn remove(&mut self, login: &Login) {
        self.entries.retain(|entry| !entry.login.has_token_of(login));
        self.has_selected &= !self.entries.is_empty();
    }

    /// Applies a member list that was fetched with `used`. The cluster's other logins get the list
    /// too, so that a rarely used login does not keep trusting a removed board.
    pub(crate) fn learn_members(&mut self, used: &Login, list: &MemberListResponse) {
        for Entry { login, .. } in &mut self.entries {
            if login == used || login.trusts_boards_of(used) {
                *login = login.clone().with_members(list);
            }
        }
    }

    /// Replaces the boards of the login with this token, unless that login has been deleted.
    pub(crate) fn replace_boards(&mut self, updated: &Login) {
        for Entry { login, .. } in &mut self.entries {
            if login.has_token_of(updated) {
                *login = updated.clone();
            }
        }
    }

    fn save_list(&self, dir: &Path) -> CliResult {
        let list = LoginList { logins: self.entries.clone() };
        let text = (!list.logins.is_empty()).then(|| to_toml(&list));
        set_content(&dir.join(ALL_FILE), text.as_deref())
    }

    fn save_selected(&self, dir: &Path) -> CliResult {
        let ca_path = dir.join(CA_FILE);
        set_content(&ca_path, self.entries.first().and_then(|entry| entry.ca.as_deref()))?;
        if_exists(fs::set_permissions(&ca_path, Permissions::from_mode(0o644)))
            .map_err(|error| CliError::file(&ca_path, &error))?;

        set_content(&dir.join(SELECTED_FILE), self.selected().map(to_toml).as_deref())
    }
}

enum FileError {
    Io(PathBuf, io::Error),
    Damaged(PathBuf, String),
}

impl From<FileError> for CliError {
    fn from(error: FileError) -> CliError {
        match error {
            FileError::Io(path, error) => CliError::file(&path, &error),
            FileError::Damaged(path, reason) => CliError::other(format!(
                "cannot use {}: {reason}. Fix the file, or run `solder login` again",
                path.display()
            )),
        }
    }
}

/// Returns `None` if the file does not exist.
fn read_toml<T: DeserializeOwned>(path: &Path) -> Result<Option<T>, FileError> {
    let bytes = if_exists(fs::read(path)).map_err(|error| FileError::Io(path.into(), error))?;
    let parsed = bytes.map(|bytes| toml::from_str(&String::from_utf8_lossy(&bytes))).transpose();
    parsed.map_err(|error| FileError::Damaged(path.into(), error.message().trim().to_owned()))
}

/// Renames a file that is not a valid `T`. It may still hold the only copy of a secret.
fn back_up_if_damaged<T: DeserializeOwned>(path: &Path) -> CliResult {
    if let Err(FileError::Damaged(_, reason)) = read_toml::<T>(path) {
        let backup = with_suffix(path, &format!(".damaged-{:08x}", fastrand::u32(..)));
        rename_durably(path, &backup).map_err(|error| CliError::file(path, &error))?;
        errln!("Warning: moved a damaged file to {}: {reason}", backup.display());
    }
    Ok(())
}

fn to_toml(value: &impl Serialize) -> String {
    format!("{FILE_HEADER}{}", toml::to_string(value).expect("logins serialize to TOML"))
}

/// Writes a file unless it already has this text. `None` deletes the file.
fn set_content(path: &Path, text: Option<&str>) -> CliResult {
    let done = match text {
        Some(text) if fs::read_to_string(path).is_ok_and(|old| old == text) => Ok(()),
        Some(text) => write_atomic(path, text),
        None => if_exists(fs::remove_file(path)).map(drop),
    };
    done.map_err(|error| CliError::file(path, &error))
}

/// Creates the directory, and locks it until the result is dropped.
fn lock(dir: &Path) -> io::Result<File> {
    DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
    let file = File::open(dir)?;
    // Some network file systems have no locks.
    let _ = file.lock();
    Ok(file)
}

/// `$XDG_CONFIG_HOME/solder`, usually `~/.config/solder`.
fn config_dir() -> CliResult<PathBuf> {
    let configured = std::env::var_os("XDG_CONFIG_HOME").map(PathBuf::from);
    let base = configured.filter(|path| path.is_absolute());
    let base = base.or_else(|| Some(input::home()?.join(".config"))).ok_or_else(|| {
        CliError::other("this user has no home directory for logins. Set HOME or XDG_CONFIG_HOME")
    })?;
    Ok(base.join("solder"))
}
