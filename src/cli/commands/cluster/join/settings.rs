//! Edits the service's config file for `solder join`. Validates each change by loading it as the service would.

use std::{
    fs::{self, OpenOptions, Permissions},
    io::{self, ErrorKind, Write as _},
    os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _, fchown},
    path::{Path, PathBuf},
};

use rustix::fs::{Access, access};
use solder_base::system::rename;
use solder_node::join::JoinUrl;
use solder_server::config::{self, Settings};

use crate::{
    Failure,
    support::unit::{Unit, settings::ENVIRONMENT},
};

pub(super) struct SettingsFile<'a> {
    unit: &'a Unit,
    path: PathBuf,
    /// `None`: there was no file.
    before: Option<Vec<u8>>,
}

impl SettingsFile<'_> {
    /// Reads the config file. Also fails if this user may not replace the file.
    pub(super) fn open(unit: &Unit) -> Result<SettingsFile<'_>, Failure> {
        let path = unit.config_dir().join("solder.toml");
        // If the path is a symlink, replace its target.
        let path = path.canonicalize().unwrap_or(path);
        let may_write = |path: &Path| access(path, Access::WRITE_OK).is_ok();
        if !path.ancestors().skip(1).find(|folder| folder.exists()).is_some_and(may_write) {
            return Err(format!("{} is for root to change: run `sudo solder join`", path.display()).into());
        }
        let before = match fs::read(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => None,
            read => Some(read.map_err(|error| format!("cannot read {}: {error}", path.display()))?),
        };
        Ok(SettingsFile { unit, path, before })
    }

    /// Sets `discovery` and `replace`, and returns the settings that the server will load. Leaves the file unchanged if
    /// the server could not start with the result.
    pub(super) fn write_discovery(
        &self,
        url: &str,
        parsed: &JoinUrl,
        replaces: Option<&str>,
    ) -> Result<Settings, Failure> {
        let before = self.before.as_deref().unwrap_or_default();
        let is_url = |settings: &Settings| settings.discovery.as_ref() == Some(parsed);
        let (text, mut settings) = self.write_setting(before, "discovery", url, is_url)?;
        // This also clears a `replace` setting left over from an earlier join.
        let is_name = |settings: &Settings| settings.replaces.as_deref() == replaces;
        if !is_name(&settings) {
            let name = replaces.unwrap_or_default();
            (_, settings) = self.write_setting(text.as_bytes(), "replace", name, is_name)?;
        }
        self.replace().map(|()| settings)
    }

    /// Writes the temporary file with `key` set to `value`. Returns its text and the settings that it results in.
    fn write_setting(
        &self,
        before: &[u8],
        key: &str,
        value: &str,
        is_set: impl Fn(&Settings) -> bool,
    ) -> Result<(String, Settings), Failure> {
        let of_file = |error: String| Failure::error(format!("{}: {error}", self.path.display()));
        let text = config::with_setting(before, key, value).map_err(of_file)?;
        self.write_new(text.as_bytes())?;
        let new = self.new_path();
        let settings = self.unit.settings(Some(&new)).and_then(|settings| {
            let name = key.to_ascii_uppercase();
            let overridden = format!(
                "SOLDER_{name} in {ENVIRONMENT} is used instead of the settings file: remove it there"
            );
            if is_set(&settings) { Ok(settings) } else { Err(overridden) }
        });
        settings.map(|settings| (text, settings)).map_err(|error| {
            let _ = fs::remove_file(&new);
            let named = |path: &Path| path.display().to_string();
            Failure::error(error.replace(&named(&new), &named(&self.path)))
        })
    }

    pub(super) fn restore(&self) -> Result<(), Failure> {
        match &self.before {
            Some(text) => self.write_new(text).and_then(|()| self.replace()),
            None => fs::remove_file(&self.path).map_err(|error| self.failed(&error)),
        }
    }

    fn new_path(&self) -> PathBuf {
        self.path.with_extension("toml.new")
    }

    /// Writes the temporary file. Only root and the service can read it, because the URL contains a secret.
    /// `system::write_whole` cannot set the group, and would rename the file before it is validated.
    fn write_new(&self, text: &[u8]) -> Result<(), Failure> {
        let group = self.unit.group().ok_or(
            "the group that the service runs as is unknown, so it could not read its settings: \
                 start it once with `sudo systemctl start solder`, then run this again",
        )?;
        let write = || {
            fs::create_dir_all(self.path.parent().unwrap_or(Path::new("/")))?;
            let new = self.new_path();
            let mut file =
                OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(new)?;
            let owner = fs::metadata(&self.path).map_or(0, |file| file.uid());
            fchown(&file, Some(owner), Some(group))?;
            file.set_permissions(Permissions::from_mode(0o640))?;
            file.write_all(text)?;
            file.sync_all()
        };
        write().map_err(|error| self.failed(&error))
    }

    fn replace(&self) -> Result<(), Failure> {
        rename(&self.new_path(), &self.path).map_err(|error| self.failed(&error))
    }

    fn failed(&self, error: &io::Error) -> Failure {
        Failure::error(format!("cannot write {}: {error}", self.path.display()))
    }
}
