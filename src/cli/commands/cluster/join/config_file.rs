//! Edits the service's config file for `solder join`. Validates each change by loading it as the
//! service would.

use std::fs::{self, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, fchown};
use std::path::{Path, PathBuf};

use rustix::fs::{Access, access};
use solder_base::system::{create_private, if_exists, rename_durably};
use solder_node::join::JoinUrl;
use solder_server::config::{self, Settings};

use crate::support::systemd::Unit;
use crate::support::systemd::settings::ENVIRONMENT_FILE;
use crate::{CliError, CliResult};

pub(super) struct ConfigFile<'a> {
    unit: &'a Unit,
    path: PathBuf,
    /// `None`: there was no file.
    original: Option<Vec<u8>>,
}

impl ConfigFile<'_> {
    /// Reads the config file. Also fails if this user may not replace the file.
    pub(super) fn open(unit: &Unit) -> CliResult<ConfigFile<'_>> {
        let path = unit.config_dir().join("solder.toml");
        // If the path is a symlink, replace its target.
        let path = path.canonicalize().unwrap_or(path);

        let is_writable = |path: &Path| access(path, Access::WRITE_OK).is_ok();
        let nearest_directory = path.ancestors().skip(1).find(|directory| directory.exists());
        if !nearest_directory.is_some_and(is_writable) {
            return Err(CliError::other(format!(
                "only root can change {}. Run `sudo solder join`",
                path.display()
            )));
        }

        let original = if_exists(fs::read(&path))
            .map_err(|error| CliError::other(format!("cannot read {}: {error}", path.display())))?;
        Ok(ConfigFile { unit, path, original })
    }

    /// Sets `discovery` to the join URL, and `replace` to the name of the member that this board
    /// replaces, if any. Returns the settings that the server will load. Leaves the file unchanged
    /// if the server could not start with the result.
    pub(super) fn write_discovery(
        &self,
        url: &str,
        parsed: &JoinUrl,
        replaces: Option<&str>,
    ) -> CliResult<Settings> {
        let original = self.original.as_deref().unwrap_or_default();
        let is_url = |settings: &Settings| settings.cluster.discovery.as_ref() == Some(parsed);
        let (text, mut settings) = self.write_setting(original, "discovery", url, is_url)?;

        // This also clears a `replace` setting left over from an earlier join.
        let is_name = |settings: &Settings| settings.cluster.replaces.as_deref() == replaces;
        if !is_name(&settings) {
            let name = replaces.unwrap_or_default();
            (_, settings) = self.write_setting(text.as_bytes(), "replace", name, is_name)?;
        }

        self.commit()?;
        Ok(settings)
    }

    /// Writes the temporary file with `key` set to `value`. Returns its text and the settings that
    /// it results in. Fails unless `is_set` finds the value in those settings.
    fn write_setting(
        &self,
        original: &[u8],
        key: &str,
        value: &str,
        is_set: impl Fn(&Settings) -> bool,
    ) -> CliResult<(String, Settings)> {
        let text = config::with_setting(original, key, value)
            .map_err(|error| CliError::other(format!("{}: {error}", self.path.display())))?;
        self.write_temp(text.as_bytes())?;

        let temp = self.temp_path();
        let message = match self.unit.settings(Some(&temp)) {
            Ok(settings) if is_set(&settings) => return Ok((text, settings)),
            Ok(_) => format!(
                "SOLDER_{} in {ENVIRONMENT_FILE} overrides the config file. Remove the variable",
                key.to_ascii_uppercase()
            ),
            // The user must correct the real file, so name it instead of the temporary file.
            Err(error) => {
                error.to_string().replace(&*temp.to_string_lossy(), &self.path.to_string_lossy())
            }
        };

        let _ = fs::remove_file(&temp);
        Err(CliError::other(message))
    }

    pub(super) fn restore(&self) -> CliResult {
        match &self.original {
            Some(text) => self.write_temp(text).and_then(|()| self.commit()),
            None => fs::remove_file(&self.path).map_err(|error| self.write_error(&error)),
        }
    }

    fn temp_path(&self) -> PathBuf {
        self.path.with_extension("toml.new")
    }

    /// Writes the temporary file. Only root and the service can read it, because the URL contains a
    /// secret. `system::write_atomic` cannot set the group, and would rename the file before it is
    /// validated.
    fn write_temp(&self, text: &[u8]) -> CliResult {
        let group = self.unit.group().ok_or_else(|| {
            CliError::other(
                "cannot find the service's group, which needs to read the config file. Run `sudo \
                 systemctl start solder` once, then try again",
            )
        })?;

        let write = || {
            fs::create_dir_all(self.path.parent().unwrap_or(Path::new("/")))?;
            let mut file = create_private(&self.temp_path())?;
            let owner = fs::metadata(&self.path).map_or(0, |file| file.uid());
            fchown(&file, Some(owner), Some(group))?;
            file.set_permissions(Permissions::from_mode(0o640))?;
            file.write_all(text)?;
            file.sync_all()
        };
        write().map_err(|error| self.write_error(&error))
    }

    fn commit(&self) -> CliResult {
        rename_durably(&self.temp_path(), &self.path).map_err(|error| self.write_error(&error))
    }

    fn write_error(&self, error: &io::Error) -> CliError {
        CliError::other(format!("cannot write {}: {error}", self.path.display()))
    }
}
